//! Continuous backups: the logs of the groups as objects in a store, and the way back.
//!
//! The log has every change, and the state machine is deterministic. So a group's leader ships a **base**,
//! which is a snapshot, and **segments** of committed entries. A restore loads a base, and applies entries.
//!
//! Each segment continues exactly where an earlier one ends. A new leader may know of an older end than its
//! predecessor has reached, so segments can overlap. That is harmless, because committed entries are the same
//! at every replica. A leader whose log lacks the next entry asks the other members to ship it. If none can, it
//! begins a new **timeline**, with a new base. So within a timeline, a hole always means that an object is missing.
//!
//! A cluster that may not be the one that wrote the objects continues in a new **fork**, which is a folder of its
//! own. So each timeline has one writer.
//!
//! - `names` has the names of the objects. They say enough to plan a restore from a list.
//! - `segment` has the bytes of a segment. A part of a base is a chunk of a snapshot.
//! - `progress` says how far a group is, and `coverage` which times all groups reach.
//! - `messages` has what the members tell each other, and `manifest` what they save beside the objects.
//! - `shipper` has the steps of a group's leader, and `publisher` the further ones of the system group's.
//! - `forks` knows which forks a backup has, and which one a restore takes.
//! - `clock_steps` finds a time in a log that was written while a wall clock was wrong.
//! - `inventory` knows which objects a group has, `plan` which a restore needs, and `retention` which can go.
//! - `replay` applies objects to a store, and reads that as an archive.
//!
//! The caller brings the threads, the clock, the [`Objects`] and their encryption.

mod clock_steps;
mod coverage;
mod forks;
mod inventory;
mod manifest;
mod messages;
mod names;
mod plan;
mod progress;
mod publisher;
mod replay;
mod retention;
mod segment;
mod shipper;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use bytes::Bytes;
use thiserror::Error;

pub use clock_steps::{ClockStep, Located};
pub use coverage::Coverage;
pub use forks::{ForkCause, Forks, InFork, Origin, fork_of_folder};
pub use inventory::Inventory;
pub use manifest::Manifest;
pub use messages::{Message, Published, Wanted};
pub use names::{GroupFolder, has_user_data};
pub use plan::{Plan, Span, Unreachable};
pub use progress::{Progress, Reach};
pub use publisher::{Publisher, Writer};
pub use replay::{Replay, ReplayError, Until, is_base_before};
pub use segment::Segment;
pub use shipper::{Base, Leader, Shipped, Shipper, Tail};

/// The objects of one cluster. A name is a path with slashes. An object appears whole or not at all.
pub trait Objects {
    /// Writes an object. After an error, it may exist, or appear later.
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError>;

    /// Like [`Objects::put`], but returns false if the object exists. A store without conditional puts overwrites it.
    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError>;

    /// Reads an object, and verifies it.
    fn get(&self, name: &str) -> Result<Bytes, ObjectError>;

    /// Returns the names of all objects below a folder, in any order. It has all that were written before. It may
    /// omit those whose names within the folder sort before `first`.
    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError>;

    /// Returns the names of the objects and folders directly in a folder, without their paths.
    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError>;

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
    /// The objects may be those of another writer. The cluster must continue in a new fork.
    #[error("the backup must continue in a new fork, because {0}")]
    MustFork(ForkCause),
    /// The store may work later.
    #[error("{0}")]
    Unavailable(String),
    /// Any other reason, in words for an operator.
    #[error("{0}")]
    Failed(String),
}

/// Returns None for an object that is missing or damaged.
fn if_readable<T>(read: Result<T, ObjectError>) -> Result<Option<T>, ObjectError> {
    match read {
        Err(ObjectError::Missing(_) | ObjectError::Damaged { .. }) => Ok(None),
        read => read.map(Some),
    }
}
