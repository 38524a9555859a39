//! The damaged store of a node, which the node keeps until its new store has all data.
//!
//! Several members may detect damage within the same minutes. It is possible then that no member
//! has all data, and that the damaged stores are the last copies. `drey recover` reads them.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use drey_core::placement::all_groups;
use drey_core::{GroupId, LogIndex};

use super::disk_space;
use crate::config::MIN_FREE_DISK;
use crate::metrics::usage;
use crate::threads;

/// The directory of the damaged store in the data directory.
const DIRECTORY: &str = "store.damaged";
/// The name of that directory while it is deleted. If the process is killed, the next start deletes
/// the rest.
const REMOVED: &str = "store.removed";
/// A copy of the data directory from before the node rejoined a region that was promoted by force.
const BEFORE_PROMOTION: &str = "before-promotion";

/// Returns the path of the damaged store.
pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY)
}

/// Keeps the store as the damaged one. Deletes it if the disk has no space for a second store, or
/// if it is a mount point, which cannot be moved.
pub(crate) fn set_aside(data_dir: &Path) -> io::Result<()> {
    let (store, kept) = (data_dir.join("store"), path(data_dir));
    // If there already is a damaged store, the new one was not complete yet, and has less data.
    if !store.exists() || kept.exists() || !has_space(&store) || is_store_mounted(data_dir) {
        return crate::store::remove_store(&store);
    }
    fs::rename(store, kept)
}

/// Keeps all files of a stopped node as a data directory that `drey recover` reads, for as long as the store that is set aside.
/// The promoted member may otherwise have the only copy. Keeps nothing if the disk has no space for a second store.
#[cfg(feature = "join")]
pub(crate) fn keep_before_promotion(data_dir: &Path, log_files: &[PathBuf]) -> io::Result<()> {
    let (store, kept) = (data_dir.join("store"), data_dir.join(BEFORE_PROMOTION));
    remove(&kept)?;
    if !store.exists() || !has_space(&store) || is_store_mounted(data_dir) {
        return Ok(());
    }
    let mut files = fs::read_dir(data_dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| *path == store || path.extension().is_some_and(|extension| extension == "json"));
    link_into(&kept, &files)?;
    link_into(&kept.join("log"), log_files)
}

/// Gives a new directory hard links to these files and trees, or copies of those on another file system.
#[cfg(feature = "join")]
fn link_into(directory: &Path, paths: &[PathBuf]) -> io::Result<()> {
    fs::create_dir(directory)?;
    for path in paths {
        let link = directory.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            link_into(&link, &fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?)?;
        } else if fs::hard_link(path, &link).is_err() {
            fs::copy(path, &link)?;
            fs::File::open(&link)?.sync_all()?;
        }
    }
    fs::File::open(directory)?.sync_all()
}

/// Deletes the store and the damaged one, because the node leaves the cluster that they belong to.
#[cfg(feature = "join")]
pub(crate) fn discard(data_dir: &Path) -> io::Result<()> {
    crate::store::remove_store(&data_dir.join("store"))?;
    remove(&data_dir.join(BEFORE_PROMOTION)).and_then(|()| remove(&path(data_dir)))
}

/// Returns whether the store has a file system of its own.
pub(crate) fn is_store_mounted(data_dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|directory| directory.dev());
    matches!((device(data_dir), device(&data_dir.join("store"))), (Ok(outer), Ok(inner)) if outer != inner)
}

fn has_space(store: &Path) -> bool {
    let needed = usage::disk_bytes(store).saturating_add(MIN_FREE_DISK);
    disk_space::free_bytes(store).is_none_or(|free| free > needed)
}

/// Deletes a directory if it exists.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The damaged store of a running node.
#[derive(Debug)]
pub(crate) struct DamagedStore {
    data_dir: PathBuf,
    /// The groups whose data the new store does not have yet.
    missing: Mutex<BTreeSet<GroupId>>,
}

impl DamagedStore {
    /// Returns the damaged store, if there is one. A node calls this when it starts.
    pub(crate) fn find(data_dir: &Path, groups: u32) -> Option<DamagedStore> {
        // After an error, the next start tries again.
        let _ = remove(&data_dir.join(REMOVED));
        let missing = Mutex::new(all_groups(groups).collect());
        path(data_dir).exists().then(|| DamagedStore { data_dir: data_dir.to_owned(), missing })
    }

    /// Records the data that the new store has on disk: for each group the last entry, or 0 without
    /// data. Deletes the damaged store when no group is missing.
    pub(crate) fn persisted(&self, applied: &[(GroupId, LogIndex)]) {
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        let was_incomplete = !missing.is_empty();
        for (group, _) in applied.iter().filter(|(_, index)| index.0 > 0) {
            missing.remove(group);
        }
        let removed = self.data_dir.join(REMOVED);
        if !was_incomplete || !missing.is_empty() {
            return;
        }
        // Usually there is no such directory. If there is, it goes with the damaged store.
        let _ = fs::rename(self.data_dir.join(BEFORE_PROMOTION), path(&self.data_dir).join(BEFORE_PROMOTION));
        if fs::rename(path(&self.data_dir), &removed).is_ok() {
            tracing::info!("the new store has all data: deleting the previous one");
            // This can take seconds. If the thread cannot start, the next start deletes the
            // directory.
            drop(threads::spawn("drey-remove", move || drop(remove(&removed))));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_first_damaged_store_is_kept_until_no_group_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path();
        for content in ["first", "second"] {
            fs::create_dir(data_dir.join("store")).unwrap();
            fs::write(data_dir.join("store/version"), content).unwrap();
            set_aside(data_dir).unwrap();
            assert!(!data_dir.join("store").exists());
            assert_eq!(fs::read(path(data_dir).join("version")).unwrap(), b"first");
        }
        let kept = DamagedStore::find(data_dir, 2).unwrap();
        kept.persisted(&[(GroupId(0), LogIndex(7)), (GroupId(2), LogIndex(0))]);
        kept.persisted(&[(GroupId(1), LogIndex(1))]);
        assert!(path(data_dir).exists(), "group 2 is missing");
        kept.persisted(&[(GroupId(0), LogIndex(7)), (GroupId(2), LogIndex(3))]);
        assert!(!path(data_dir).exists());
        assert!(DamagedStore::find(data_dir, 2).is_none());
    }

    #[test]
    fn other_files_stay_when_a_store_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name| directory.path().join(name);
        ["store", "new", DIRECTORY].into_iter().for_each(|name| fs::create_dir(at(name)).unwrap());
        for name in ["store/version", "store/notes", "new/version"] {
            fs::write(at(name), name).unwrap();
        }
        set_aside(directory.path()).unwrap();
        crate::store::move_store(&at("new"), &at("store")).unwrap();
        let contents = ["store/version", "store/notes"].map(|name| fs::read_to_string(at(name)).unwrap());
        assert_eq!(contents, ["new/version", "store/notes"]);
    }

    #[cfg(feature = "join")]
    #[test]
    fn a_node_that_leaves_its_cluster_keeps_no_store() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["store", DIRECTORY] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }
        discard(directory.path()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
