//! The trait that the `raft` crate requires of its messages, whose types prost generates.
//!
//! `raft` also supports messages that rust-protobuf generates, and uses that crate's trait for
//! both. That crate takes 25 s of CPU time to build, and only three of its methods are
//! needed. So this crate takes its place.

use std::{error, fmt};

/// Encodes and decodes a message. `server/proto/generator` writes the implementations.
pub trait Message {
    /// Returns the size of the encoding, in bytes.
    fn compute_size(&self) -> u32;

    /// Returns the encoding.
    fn write_to_bytes(&self) -> Result<Vec<u8>, ProtobufError>;

    /// Decodes the fields in `bytes`, and merges them into the message.
    fn merge_from_bytes(&mut self, bytes: &[u8]) -> Result<(), ProtobufError>;
}

/// Why bytes are not a message.
#[derive(Debug)]
pub struct ProtobufError(pub String);

impl fmt::Display for ProtobufError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl error::Error for ProtobufError {}
