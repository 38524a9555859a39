//! Deletes the large files that a killed process, or a full disk, has left in a data directory.

use std::path::Path;

use super::damaged_store;
use crate::backup;
use crate::store;

/// The temporary copies of `drey check` and `drey recover`, whose hard links keep the space of old
/// tables; a new store that was not completed; a damaged store that was being deleted.
const DIRECTORIES: [&str; 4] = ["store.copy", "store.damaged.copy", "store.renewed", "store.removed"];

/// Needs no disk space. The caller has locked the directory. An error is left to the start, which
/// meets it again if it matters.
pub(crate) fn remove(data_dir: &Path) {
    for name in DIRECTORIES {
        if let Err(error) = damaged_store::remove(&data_dir.join(name)) {
            tracing::warn!(%error, directory = %data_dir.join(name).display(), "cannot delete a leftover");
        }
    }
    backup::remove_unfinished(data_dir);
    drop(store::remove_leftovers(&data_dir.join("store")));
}
