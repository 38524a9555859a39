//! Frees the old memtables and tables of the engine `lsm` on a separate thread.
//!
//! When fjall seals a memtable, it also drops the versions of its tree that nobody reads any more.
//! This frees the previous memtable and deletes merged tables, which takes tens of milliseconds.
//! All reads and writes of the node would wait for it. So the store holds the oldest version during
//! the call, and passes this last reference to a thread.

use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use fjall::{AbstractTree, Keyspace};

/// Returns a reference to the memtables and tables of the oldest version of a keyspace.
pub(super) fn oldest_version(keyspace: &Keyspace) -> impl Send + use<> {
    keyspace.tree.get_version_history_lock().get_version_for_snapshot(0)
}

/// Drops values in the background, one at a time.
#[derive(Default)]
pub(super) struct Reclaimer {
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Reclaimer {
    /// Starts to drop a value. Waits for the previous one first, so that garbage cannot pile up.
    pub(super) fn reclaim(&self, garbage: impl Send + 'static) {
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        join(&mut thread);
        let work = || {
            lower_priority();
            drop(garbage);
        };
        // If the thread cannot start, the value is dropped here.
        *thread = thread::Builder::new().name("drey-reclaim".to_owned()).spawn(work).ok();
    }
}

impl Drop for Reclaimer {
    /// Waits for the thread. It deletes files by name, and a new store may use the same names.
    fn drop(&mut self) {
        join(self.thread.get_mut().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Lets other threads run first. Only Linux has a priority for each thread.
fn lower_priority() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(10);
}

fn join(thread: &mut Option<JoinHandle<()>>) {
    // After a panic, some files may be left. fjall deletes them at the next start.
    let _ = thread.take().map(JoinHandle::join);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fjall::{Database, KeyspaceCreateOptions};

    use super::*;

    #[test]
    fn the_reclaimer_frees_the_previous_memtable_instead_of_fjall() {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::builder(directory.path()).worker_threads(1).open().unwrap();
        let keyspace = database.keyspace("test", KeyspaceCreateOptions::default).unwrap();
        let fill_and_flush = || {
            // fjall keeps the versions that are newer than its last write but one.
            (0..3).for_each(|_| keyspace.insert("key", "value").unwrap());
            keyspace.rotate_memtable_and_wait().unwrap();
        };
        let memtable = Arc::downgrade(&keyspace.tree.active_memtable());
        fill_and_flush();
        let oldest = oldest_version(&keyspace);
        fill_and_flush();
        assert!(memtable.strong_count() > 0);

        let reclaimer = Reclaimer::default();
        reclaimer.reclaim(oldest);
        drop(reclaimer);
        assert_eq!(memtable.strong_count(), 0);
    }
}
