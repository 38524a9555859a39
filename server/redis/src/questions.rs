//! The questions that a node asks all others, and their answers. The nodes may be of different versions.

use bytes::Bytes;
use drey_service::live::records::SlowCall;
use prost::{Enumeration, Message};

/// A question to each node.
#[derive(Message)]
pub(crate) struct Question {
    #[prost(enumeration = "Topic", tag = "1")]
    pub topic: i32,
    /// The caller's bucket.
    #[prost(bytes = "bytes", tag = "2")]
    pub bucket: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub strings: Vec<Bytes>,
    /// The caller, unless it is an administrator.
    #[prost(fixed64, optional, tag = "4")]
    pub owner: Option<u64>,
    #[prost(fixed64, repeated, tag = "5")]
    pub waiters: Vec<u64>,
    #[prost(message, optional, tag = "6")]
    pub beat: Option<Beat>,
    /// A cursor of `owner`.
    #[prost(fixed64, tag = "7")]
    pub cursor: u64,
    #[prost(message, optional, tag = "8")]
    pub clients: Option<ClientFilter>,
    /// The buckets whose calls the caller may see.
    #[prost(string, repeated, tag = "9")]
    pub visible: Vec<String>,
    /// The answers to the caller's last question for the latest calls.
    #[prost(message, repeated, tag = "10")]
    pub positions: Vec<Position>,
}

/// The conditions of `CLIENT LIST` and `CLIENT KILL`. A client must meet all.
#[derive(Clone, Message)]
pub(crate) struct ClientFilter {
    #[prost(uint64, optional, tag = "1")]
    pub id: Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub skipped_id: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub address: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub user: Option<Bytes>,
    #[prost(bool, optional, tag = "5")]
    pub is_subscriber: Option<bool>,
    #[prost(uint64, tag = "6")]
    pub age_s_min: u64,
}

/// The number of the next call of a node's process.
#[derive(Clone, Copy, Message)]
pub(crate) struct Position {
    #[prost(fixed64, tag = "1")]
    pub process: u64,
    #[prost(uint64, tag = "2")]
    pub next: u64,
}

#[derive(Clone, Copy, Debug, Enumeration)]
pub(crate) enum Topic {
    /// Delivers pairs of channel and message. Counts the receivers of each.
    Publish = 0,
    /// Counts the subscribers of each channel.
    Subscribers = 1,
    /// Names the channels with subscribers, optionally those that match a pattern. Counts the nodes
    /// on which that would take too long.
    Channels = 2,
    /// Names the patterns with subscribers.
    Patterns = 3,
    /// Stops slow scripts, and counts them.
    Kill = 4,
    /// Wakes blocked clients.
    Wake = 5,
    /// Exchanges what the nodes know about the named one.
    Beat = 6,
    /// Names the key after which a cursor continues.
    Cursor = 7,
    /// Like `Publish`, `Subscribers` and `Channels`, for sharded channels.
    ShardPublish = 8,
    ShardSubscribers = 9,
    ShardChannels = 10,
    /// Describes clients, each in a line.
    Clients = 11,
    /// Disconnects clients, and counts them.
    KillClients = 12,
    /// Returns the newest of the slow calls.
    SlowCalls = 13,
    ForgetSlowCalls = 14,
    /// Returns the calls since a position, and the next one.
    LatestCalls = 15,
}

#[derive(Message)]
pub(crate) struct Answer {
    #[prost(uint32, repeated, tag = "1")]
    pub counts: Vec<u32>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub names: Vec<Bytes>,
    #[prost(message, optional, tag = "3")]
    pub beat: Option<Beat>,
    #[prost(message, repeated, tag = "4")]
    pub calls: Vec<SlowCall>,
    #[prost(message, repeated, tag = "5")]
    pub positions: Vec<Position>,
}

/// A node, with the addresses at which clients reach it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Place {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub address: String,
    #[prost(string, optional, tag = "3")]
    pub cluster_address: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub sentinel_address: Option<String>,
    /// Such a node may be far away, so it is the last choice.
    #[prost(bool, tag = "5")]
    pub is_read_replica: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub(crate) enum Health {
    /// It starts, stops or leaves, or has lost the majority.
    Unfit = 0,
    /// Its groups elect leaders. It keeps its clients, but gets no others.
    Electing = 1,
    Ready = 2,
}

/// What a node tells the others about itself and the named node.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Beat {
    #[prost(message, optional, tag = "1")]
    pub own: Option<Place>,
    #[prost(enumeration = "Health", tag = "2")]
    pub health: i32,
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    #[prost(message, optional, tag = "4")]
    pub named: Option<Place>,
    /// For how long neither the sender nor those that it hears have heard the named node.
    #[prost(uint64, tag = "5")]
    pub silent_ms: u64,
}
