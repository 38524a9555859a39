//! Continuous backups: the logs of the groups as objects in a store, and the way back.
//!
//! The log has every change, and the state machine is deterministic. So a group's leader ships a **base**,
//! which is a snapshot, and **segments** of committed entries. A restore loads a base, and applies entries.
//!
//! Each segment continues exactly where an earlier one ends. A new leader may know of an older end than its
//! predecessor has reached, so segments can overlap. That is harmless, because committed entries are the same
//! at every leader. A leader that cannot continue begins a new **timeline**, with a new base: its log no longer
//! has the next entry, or it has another one there, as after a disk was rolled back. So within a timeline, a
//! hole always means that an object is missing.
//!
//! - `names` has the names of the objects. They say enough to plan a restore from a list.
//! - `segment` has the bytes of a segment. A part of a base is a chunk of a snapshot.
//! - `progress` is what the members tell each other about a group, and save beside the objects.
//! - `shipper` has the steps of a leader.
//! - `inventory` knows which objects a group has, `plan` which a restore needs, and `retention` which can go.
//! - `replay` applies objects to a store, and reads that as an archive.
//!
//! The caller brings the threads, the clock, the [`Objects`] and their encryption.

mod inventory;
mod names;
mod plan;
mod progress;
mod replay;
mod retention;
mod segment;
mod shipper;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use bytes::Bytes;
use thiserror::Error;

pub use inventory::Inventory;
pub use names::GroupFolder;
pub use plan::{Plan, Span, Unreachable};
pub use progress::{PROGRESS_NAME, Progress, Reach, SavedProgress};
pub use replay::{Replay, ReplayError, Until, is_base_before};
pub use shipper::{Base, Leader, Shipper, Tail};

use crate::codec::codec;
use crate::machine::entry::Stamp;
use crate::types::{LogIndex, Term};

/// A place in a group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The index of an entry.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The wall time of the last entry with a stamp, up to this one. 0: there is none.
    pub time_ms: u64,
}

codec! { struct LogIndex { 0 } }
codec! { struct Position { index, term, time_ms } }

/// Returns the wall time of a stamp. It is never too early, so a restore has no write from after its time.
pub(crate) fn wall_time_ms(stamp: Stamp) -> u64 {
    stamp.clock_ms.saturating_add_signed(stamp.walls_ahead_ms)
}

/// The objects of one cluster. A name is a path with slashes. An object appears whole or not at all.
pub trait Objects {
    /// Writes an object. After an error, it may exist, or appear later.
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError>;

    /// Reads an object, and verifies it.
    fn get(&self, name: &str) -> Result<Bytes, ObjectError>;

    /// Returns the names of all objects below a folder, in any order. It has all that were written before.
    fn list(&self, folder: &str) -> Result<Vec<String>, ObjectError>;

    /// Deletes objects. It is no error if one does not exist.
    fn delete(&self, names: &[String]) -> Result<(), ObjectError>;
}

/// Why a call of [`Objects`] has failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ObjectError {
    /// There is no object of this name.
    #[error("the object {0} is missing")]
    Missing(String),
    /// The object differs from what was written.
    #[error("the object {name} is damaged: {why}")]
    Damaged {
        /// Its name.
        name: String,
        /// What is wrong.
        why: String,
    },
    /// Any other reason, in words for an operator.
    #[error("{0}")]
    Failed(String),
}
