//! The protocols of the systems to measure: their messages, and how to find their leaders.

pub mod drey;
mod etcd;
mod messages;
mod progress;
mod route;

pub use messages::Messages;
pub use progress::Progress;
pub(crate) use route::links_in_use;
pub use route::{knows_leader, leader_of, progress_of};

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    /// drey, through `drey.v1.Kv`.
    Drey,
    /// etcd 3, through `etcdserverpb.KV`.
    Etcd,
}

impl Target {
    /// The system's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Drey => "drey",
            Self::Etcd => "etcd",
        }
    }

    /// Returns the gRPC method that puts a key.
    pub fn put_method(self) -> &'static str {
        match self {
            Self::Drey => drey::PUT,
            Self::Etcd => etcd::PUT,
        }
    }

    /// Returns the gRPC method for linearizable reads of a key.
    pub fn get_method(self) -> &'static str {
        match self {
            Self::Drey => drey::GET,
            Self::Etcd => etcd::RANGE,
        }
    }

    /// Returns the gRPC method for linearizable reads of a range.
    pub(crate) fn range_method(self) -> &'static str {
        match self {
            Self::Drey => drey::SCAN,
            Self::Etcd => etcd::RANGE,
        }
    }
}

/// The choice of endpoints that receive operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Route {
    /// All endpoints in turn, as with a load balancer.
    All,
    /// Only the leader of the bucket, as for a client that knows it. The leader is looked up once,
    /// before the run.
    Leader,
}
