//! The jobs that a shard gives to its storage thread, and their results.
//!
//! [`StorageWorker::run`] does one job after the other. `drey-io` calls the worker on threads, and `drey-sim` with
//! delays, both in the order that `scheduler::storage` decides. Both take reads out of that order, so that reads
//! and writes do not wait for each other.
//!
//! - `job` has the jobs and their results.
//! - `worker` does the jobs: applying entries, reads and purges.
//! - `installation` has its jobs that receive and install a snapshot.
//! - `inline` applies entries that need no disk, for a shard that does not want to wait.
//! - `preparation` edits the pages of an entry before it is committed.
//! - `view` is the state that the worker publishes, and `reader` answers reads from it.
//! - `read_batches` lets other shards read that view, as far as it is `in_memory`.
//! - `background` has the jobs whose reads another thread can do.
//! - `watches` answers the reads of watchers, and `waiting` has those that wait for a change.
//! - `scans` has the views of scans that have more than one page.
//! - `snapshot_reader` reads a snapshot in chunks, `staging` writes received chunks, and `chunk`
//!   has their bytes.
//! - `divergent_data` keeps what a replica has and its leader does not.

mod background;
mod changes_budget;
mod chunk;
mod divergent_data;
mod inline;
pub mod inspection;
mod installation;
pub(crate) mod job;
pub mod long_jobs;
mod preparation;
mod progress;
pub mod read_batches;
pub(crate) mod reader;
mod scans;
mod snapshot_reader;
mod staging;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod view;
mod waiting;
mod watches;
mod worker;

use bytes::Bytes;

pub use background::BackgroundRead;
pub(crate) use chunk::{
    RECORD_VALUE_BYTES_MAX, is_chunk_of, last_key_in_chunk, stamp_in_first_chunk, version_in_first_chunk,
};
pub use divergent_data::{DivergentData, visit_divergent_data};
pub use preparation::Preparation;
pub use reader::{FinishedRead, Reader, SlowRead};
pub use worker::StorageWorker;

pub use job::{StorageDone, StorageJob, TicketedRead};
pub use reader::Started;

use drey_types::{LogIndex, NodeId, Term};

/// The position of a group's state, which has all entries up to `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// The index of the last applied entry.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The configuration at that index, as `raft::configuration` encodes it.
    pub configuration: Bytes,
}

/// The transfer that a received snapshot comes from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The sender.
    pub from: NodeId,
    /// The sender's number for the transfer. It uses none twice, not even after a restart.
    pub transfer: u64,
    /// The position of the snapshot.
    pub meta: SnapshotMeta,
}

/// The progress of a snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staged {
    /// Its transfer.
    pub origin: Origin,
    /// The number of the next chunk.
    pub next_chunk: u64,
    /// Whether all chunks were received.
    pub complete: bool,
}
