//! The messages of a [task](crate::tasks), whose program is commands of Redis. They travel between the node of a
//! client and the executor, which may be of another version.

#![allow(missing_docs)]

use std::time::Duration;

use bytes::Bytes;
use drey_core::LogIndex;
use drey_core::collection::Kind;
use drey_core::collection::operation::TaskPosition;
use prost::Message;

use crate::budgets::script_time::{SCRIPT_TIME_DEFAULT, SCRIPT_TIME_MAX};

/// Commands of one client.
#[derive(Message)]
pub struct Program {
    #[prost(message, repeated, tag = "1")]
    pub lines: Vec<Line>,
    #[prost(message, repeated, tag = "2")]
    pub watched: Vec<Watch>,
    /// Otherwise it is a pipeline, of which the executor may run only the first commands.
    #[prost(bool, tag = "3")]
    pub is_transaction: bool,
    #[prost(bool, tag = "4")]
    pub is_resp3: bool,
    /// The errors for commands that read or write, if the client lacks that permission.
    #[prost(string, optional, tag = "5")]
    pub read_denial: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub write_denial: Option<String>,
    /// Scripts are named by their SHA-1. Their sources follow only if the executor lacks one.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub sources: Vec<Bytes>,
    #[prost(uint64, tag = "8")]
    pub reply_bytes_max: u64,
    /// Whether its only command may wait.
    #[prost(bool, tag = "9")]
    pub may_block: bool,
    /// What an earlier attempt of that command has waited for.
    #[prost(message, optional, tag = "10")]
    pub waited: Option<Wait>,
    /// Whether it only finds out if it still must wait.
    #[prost(bool, tag = "11")]
    pub is_poll: bool,
    /// The `--max-script-time` of the client's node. An earlier version sends none, and ignores it.
    #[prost(uint64, optional, tag = "12")]
    pub script_time_limit_ms: Option<u64>,
    /// The `--max-request-size` of that node, if it is less than any write may have.
    #[prost(uint64, optional, tag = "13")]
    pub write_bytes_max: Option<u64>,
    /// With this, no other field counts.
    #[prost(message, optional, boxed, tag = "14")]
    pub advance: Option<Box<Advance>>,
    /// The encoded rights of a client that may use only some keys or commands. No such client exists before format 18.
    #[prost(bytes = "bytes", optional, tag = "15")]
    pub rights: Option<Bytes>,
    /// Whether the report must have the written keys.
    #[prost(bool, tag = "16")]
    pub lists_writes: bool,
    /// Whether it is the first transaction of its connection after a pop.
    #[prost(bool, tag = "17")]
    pub follows_pop: bool,
    /// Whether it only asks for the versions of the watched keys, and for the marks of those that do not exist.
    #[prost(bool, tag = "18")]
    pub begins_watch: bool,
    /// Whether it consists of several transactions, which a bucket with history refuses.
    #[prost(bool, tag = "19")]
    pub is_merged: bool,
    /// Whether the report must have the keys that its scripts read.
    #[prost(bool, tag = "20")]
    pub lists_script_reads: bool,
}

/// A step of an import, with commands of its source.
#[derive(Message)]
pub struct Advance {
    #[prost(fixed64, tag = "1")]
    pub claim: u64,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub progress: Bytes,
    #[prost(message, repeated, tag = "4")]
    pub lines: Vec<Line>,
}

impl Program {
    /// Returns the time limit of each script.
    pub fn script_time_limit(&self) -> Duration {
        self.script_time_limit_ms.map_or(SCRIPT_TIME_DEFAULT, Duration::from_millis).min(SCRIPT_TIME_MAX)
    }
}

/// A command.
#[derive(Clone, Message)]
pub struct Line {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub arguments: Vec<Bytes>,
    /// Its reply, if the client's node has refused it.
    #[prost(string, optional, tag = "3")]
    pub refusal: Option<String>,
    /// The pop whose elements it puts back. An earlier version also runs it after a deletion of the key.
    #[prost(message, optional, boxed, tag = "4")]
    pub undoes: Option<Box<Pop>>,
}

/// What it takes to undo a pop, apart from its command and its reply.
#[derive(Clone, Message)]
pub struct Pop {
    /// The data version of its bucket.
    #[prost(uint64, tag = "1")]
    pub data_version: u64,
    #[prost(uint64, tag = "2")]
    pub applied: u64,
    #[prost(uint64, tag = "3")]
    pub predecessor: u64,
    #[prost(uint64, tag = "4")]
    pub writes: u64,
    /// The time to live that its key had.
    #[prost(uint64, optional, tag = "5")]
    pub ttl_ms: Option<u64>,
}

impl Pop {
    pub fn new(data_version: drey_core::Version, position: TaskPosition, ttl_ms: Option<u64>) -> Pop {
        let TaskPosition { applied, predecessor, writes } = position;
        Pop { data_version: data_version.0, applied: applied.0, predecessor, writes, ttl_ms }
    }

    pub fn position(&self) -> TaskPosition {
        TaskPosition { applied: LogIndex(self.applied), predecessor: self.predecessor, writes: self.writes }
    }
}

#[derive(Message)]
pub struct Watch {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// What the executor has given a key that does not exist, or 0.
    #[prost(fixed64, tag = "3")]
    pub mark: u64,
}

/// The result of a program. If it has no replies, another field says why.
#[derive(Message)]
pub struct Report {
    #[prost(message, repeated, tag = "1")]
    pub replies: Vec<Reply>,
    #[prost(bool, tag = "2")]
    pub has_watched_changed: bool,
    #[prost(bool, tag = "3")]
    pub lacks_source: bool,
    #[prost(uint64, tag = "4")]
    pub excess_reply_bytes: u64,
    /// Whether a command got a denial.
    #[prost(bool, tag = "5")]
    pub was_denied: bool,
    #[prost(message, optional, tag = "6")]
    pub wait: Option<Wait>,
    /// Whether the excess is that of collections, whose replies may be larger.
    #[prost(bool, tag = "7")]
    pub uses_collections: bool,
    /// The limit that a transaction has met. For nodes that do not know this field, each reply is an error.
    #[prost(string, optional, tag = "8")]
    pub limit: Option<String>,
    /// The lines of an [`Advance`] that had no effect. `limit` has the error of the first.
    #[prost(uint32, repeated, tag = "9")]
    pub refused_lines: Vec<u32>,
    #[prost(bytes = "bytes", repeated, tag = "10")]
    pub written_keys: Vec<Bytes>,
    /// What the rights of the client have denied last.
    #[prost(message, optional, boxed, tag = "11")]
    pub denial: Option<Box<Denial>>,
    /// The answer to [`Program::begins_watch`], without the names of the keys.
    #[prost(message, repeated, tag = "12")]
    pub watched: Vec<Watch>,
    /// The answer to [`Program::lists_script_reads`]. An empty key stands for all keys.
    #[prost(bytes = "bytes", repeated, tag = "13")]
    pub script_reads: Vec<Bytes>,
}

#[derive(Message)]
pub struct Reply {
    /// In the client's version of the protocol.
    #[prost(bytes = "bytes", tag = "1")]
    pub encoded: Bytes,
    /// The pairs of channel and message that a script has published.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub published: Vec<Bytes>,
    /// The same, for sharded channels.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub published_to_shards: Vec<Bytes>,
    /// Set if a pop outside of a transaction has taken elements. An earlier version never sets it.
    #[prost(message, optional, boxed, tag = "4")]
    pub pop: Option<Box<Pop>>,
}

/// What a blocked command waits for.
#[derive(Clone, Message)]
pub struct Wait {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub keys: Vec<Bytes>,
    /// The name of the type that it needs there.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// 0: it waits for ever.
    #[prost(uint64, tag = "3")]
    pub timeout_ms: u64,
    /// These replace as many of its own in later attempts.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub last_arguments: Vec<Bytes>,
}

impl Wait {
    pub fn new(keys: &[Bytes], kind: Kind, timeout_ms: u64) -> Wait {
        Wait { keys: keys.to_vec(), kind: kind.name().to_owned(), timeout_ms, last_arguments: Vec::new() }
    }
}

/// A refusal by the ACL of a user, in the terms of `ACL LOG`.
#[derive(Clone, PartialEq, Message)]
pub struct Denial {
    /// `command`, `key`, `channel` or `auth`.
    #[prost(string, tag = "1")]
    pub reason: String,
    #[prost(string, tag = "2")]
    pub object: String,
    #[prost(string, tag = "3")]
    pub user: String,
}
