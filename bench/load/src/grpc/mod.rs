//! A small gRPC client: the `h2` crate, messages framed by hand, and one send per
//! connection and poll.
//!
//! A general client library spends more CPU time on a call than a fast server does, and the load
//! generator runs on the same cores as the servers. This client therefore has no timeouts per call,
//! no compression, no interceptors and no load balancing.

mod access;
mod coalesce;
mod connection;
mod frame;
mod pipeline;
mod same_cluster;
mod status;
mod stream;

pub use access::Access;
pub use connection::{Connection, Link};
pub use frame::write_message;
pub(crate) use same_cluster::ClusterIds;
pub use status::CallError;
pub use stream::Messages;
