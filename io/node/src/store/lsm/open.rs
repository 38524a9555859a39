//! Opens a store. fjall creates its files, and converts the journals of earlier versions.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use drey_core::store::StoreError;
use fjall::{Database, KeyspaceCreateOptions, PersistMode};

use super::disk_budget::DiskBudget;
use super::error::{failed, failed_at};
use super::hidden_api::TableFiles;
use super::layout::{self, DATA_TREE, KEYSPACES, LOCK, OPTIONS_TREE, TABLES};
use super::manifest::Manifest;
use super::tree::Tree;
use super::verify::{self, Verify};
use super::{LsmOptions, hidden_api, journal, manifest};
use crate::files::lock::LockedFile;
use crate::files::private_files;
use crate::store::create::{is_absent_or_empty, make_if_absent};

/// All data of a node is in one keyspace, because each further one costs files, memory and 26 ms.
const KEYSPACE: &str = "drey";

/// Opens the tree in `directory`. Creates it if the directory has no store.
pub(super) fn tree(
    directory: &Path,
    options: LsmOptions,
    depth: Verify,
    space: DiskBudget,
) -> Result<Tree, StoreError> {
    // fjall cannot open a store that it has only created in part.
    make_if_absent(directory, create).map_err(|error| failed(error).at(directory.display()))?;
    let mut lock = lock(directory)?;
    if depth == Verify::Needed {
        // If this fails, the verification tells why.
        drop(manifest::mend_flipped_bit(&directory.join(DATA_TREE)));
    }
    verify::store(directory, depth)?;
    if has_journaled_data(directory)? {
        layout::refuse_strays_for_fjall(directory)?;
        for tree in [OPTIONS_TREE, DATA_TREE].map(|tree| directory.join(tree)) {
            verify::tree(&tree, depth).and_then(|()| layout::hide_strays(&tree))?;
        }
        // fjall takes the lock itself.
        drop(lock);
        hidden_api::flush_journals(directory, KEYSPACE).map_err(|error| failed(error).at(directory.display()))?;
        lock = self::lock(directory)?;
        journal::clear(directory).map_err(failed_at(directory))?;
    }
    let path = directory.join(DATA_TREE);
    if !path.join(TABLES).exists() {
        private_files::create_dir_for_engine(&path.join(TABLES)).map_err(failed_at(&path))?;
    }
    layout::remove_leftovers(&path)?;
    layout::hide_strays(&path)?;
    let files = TableFiles::new(std::path::absolute(&path).map_err(failed_at(&path))?, options);
    Tree::open(files, Manifest::read(&path)?, space, lock).map_err(|error| failed(error).at(path.display()))
}

/// Deletes the files of flushes and compactions that did not end. Needs no disk space.
pub(crate) fn remove_leftovers(directory: &Path) -> Result<(), StoreError> {
    let tree = directory.join(DATA_TREE);
    if is_absent_or_empty(directory).map_err(failed_at(directory))? || !tree.exists() {
        return Ok(());
    }
    let _lock = lock(directory)?;
    verify::tree(&tree, Verify::Needed)?;
    layout::remove_leftovers(&tree)
}

fn create(directory: &Path) -> fjall::Result<()> {
    let options = || {
        let partitioned = || fjall::config::PartitioningPolicy::all(true);
        KeyspaceCreateOptions::default()
            .index_block_partitioning_policy(partitioned())
            .filter_block_partitioning_policy(partitioned())
    };
    let database = Database::builder(directory).worker_threads(1).open()?;
    database.keyspace(KEYSPACE, options)?;
    database.persist(PersistMode::SyncAll)?;
    drop(database);
    // Each start would read the 64 MiB of zeros with which a journal begins.
    journal::clear(directory)?;
    // fjall syncs this directory before it contains the keyspaces.
    Ok(File::open(directory.join(KEYSPACES))?.sync_all()?)
}

/// Takes fjall's lock.
fn lock(directory: &Path) -> Result<LockedFile, StoreError> {
    let path = directory.join(LOCK);
    let file = private_files::options().write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(failed_at(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(LockedFile(file)),
        Err(TryLockError::WouldBlock) => Err(StoreError::Failed("it is in use".to_owned()).at(directory.display())),
        Err(TryLockError::Error(error)) => Err(failed_at(&path)(error)),
    }
}

/// Verifies the journals, and returns whether an earlier version has left data in them.
fn has_journaled_data(directory: &Path) -> Result<bool, StoreError> {
    // These errors name the file.
    let lost = journal::cut_broken_tail(directory).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => StoreError::Damaged(error.to_string()),
        _ => failed(error),
    })?;
    if lost > 0 {
        tracing::warn!(directory = %directory.display(), bytes = lost,
            "removed an unfinished batch from the store's journal");
    }
    Ok(!journal::are_empty(directory).map_err(failed)?)
}
