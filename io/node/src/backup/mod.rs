//! Backups: the buckets of a cluster as an archive ([`drey_core::archive`]), and back.
//!
//! A node writes and reads archives while it serves. Files, compression and checksums get a thread
//! of their own, so that they do not delay the executors.

mod identities;
mod input;
mod repeat;
mod restore;
mod save;
mod shipping;
mod snapshots;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use drey_core::Error;

use crate::node::handle::NodeHandle;
use crate::threads;
use crate::threads::mailbox::{self, Reply};

pub use identities::{RestoredIdentities, WithIdentities};
pub use restore::{RestoreOptions, RestoreReport, Restored, Upload};
pub use save::Backup;
pub use shipping::{LedGroup, Shipped};
pub use snapshots::Snapshot;
pub(crate) use snapshots::remove_unfinished;

/// The maximum number of archives that a node reads and writes at the same time.
const ARCHIVES_MAX: usize = 4;

/// The time limit of one read or write.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Counts the archives that a node reads and writes.
#[derive(Debug, Default)]
pub(crate) struct Archives {
    places: Arc<()>,
}

impl Archives {
    /// Counts another archive until the result is dropped.
    fn begin(&self) -> Result<Arc<()>, Error> {
        let place = Arc::clone(&self.places);
        match Arc::strong_count(&place) - 1 {
            0..=ARCHIVES_MAX => Ok(place),
            _ => Err(Error::Overloaded(format!(
                "this node already reads or writes {ARCHIVES_MAX} archives, the maximum: try again when one is complete"
            ))),
        }
    }
}

/// Runs `work` on a thread of its own.
fn spawn<T: Send + 'static>(
    node: &NodeHandle,
    work: impl FnOnce(&NodeHandle) -> Result<T, Error> + Send + 'static,
) -> Result<Reply<Result<T, Error>>, Error> {
    let place = node.shared.archives.begin()?;
    let node = node.with_timeout(TIMEOUT);
    let (sender, reply) = mailbox::reply();
    let run = move || {
        let outcome = work(&node);
        drop(place);
        drop(sender.send(outcome));
    };
    let spawned = threads::spawn("drey-archive", run);
    spawned.map_err(|error| Error::NotReady(format!("cannot start a thread: {error}")))?;
    Ok(reply)
}

/// The error of an operation whose thread ended without an answer.
fn stopped<E>(_: E) -> Error {
    Error::NotReady("the node is stopping".to_owned())
}
