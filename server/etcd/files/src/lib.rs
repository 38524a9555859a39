//! The files of etcd. Only drey's own crates use this, so it can change in any release.
//!
//! A snapshot is etcd's database, followed by its SHA-256. The database is a file of bbolt with these buckets:
//!
//! ```text
//! key    revision u64 | '_' | number within it u64 | ['t' for a delete]    KeyValue
//! lease  id u64                                                            Lease
//! meta   the compacted revision, the last applied entry of the log, and the version of the storage
//! ```
//! Numbers in keys are big-endian.
//!
//! - [`reader`] reads these buckets, and [`writer`] writes them;
//! - [`bolt_reader`] and [`bolt_writer`] have their trees, and [`bolt`] the layout of pages;
//! - [`log`] finds the end of a write-ahead log.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod bolt;
mod bolt_reader;
mod bolt_writer;
pub mod log;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::io;

pub use bolt::begins_database;
pub use reader::{Change, Changes, Database};
pub use writer::SnapshotWriter;

const KEYS: &str = "key";
const LEASES: &str = "lease";
const META: &str = "meta";
const COMPACTION_FINISHED: &str = "finishedCompactRev";
const COMPACTION_SCHEDULED: &str = "scheduledCompactRev";

/// A stored lease.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Lease {
    /// Its id.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Its time to live, in seconds.
    #[prost(int64, tag = "2")]
    pub ttl_s: i64,
    /// What was left of that at a checkpoint, or 0.
    #[prost(int64, tag = "3")]
    pub left_s: i64,
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The system has failed.
    #[error("{0}")]
    Io(io::Error),
    /// The file ends early.
    #[error("it is cut off")]
    Cut,
    /// No etcd writes this.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// It has a version that drey does not know, or is of another program.
    #[error("drey cannot read {0}")]
    Unknown(String),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        if error.kind() == io::ErrorKind::UnexpectedEof { Error::Cut } else { Error::Io(error) }
    }
}

type Result<T> = std::result::Result<T, Error>;
