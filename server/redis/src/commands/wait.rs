//! The wait of a blocking command. It travels between nodes, which may be of different versions.

use bytes::Bytes;
use drey_service::collections::Kind;
use prost::Message;

/// What a blocked command waits for.
#[derive(Clone, Message)]
pub(crate) struct Wait {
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
    pub(crate) fn new(keys: &[Bytes], kind: Kind, timeout_ms: u64) -> Wait {
        Wait { keys: keys.to_vec(), kind: kind.name().to_owned(), timeout_ms, last_arguments: Vec::new() }
    }
}
