//! Opens fjall's files. fjall would take some kinds of damage for an empty store, so they are
//! checked first.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use drey_core::store::StoreError;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode};

use super::error::failed;
use super::pace::Pace;
use super::tree::Tree;
use super::{LsmOptions, journal};
use crate::store::create::make_if_absent;

/// All data of a node is in one keyspace, because each further one costs files, memory and 26 ms.
const KEYSPACE: &str = "drey";
/// The directory in which fjall keeps a directory for each keyspace.
const KEYSPACES: &str = "keyspaces";
/// The number of keyspaces: fjall's own, and this one.
const KEYSPACE_COUNT: usize = 2;
/// A file in the directory of each keyspace. fjall treats a keyspace without it as unfinished, and
/// deletes it. It names the present version of the tree.
const KEYSPACE_MARKER: &str = "current";

/// Opens the tree in `directory`. Creates it if the directory is missing or empty.
pub(super) fn tree(directory: &Path, options: LsmOptions) -> Result<Tree, StoreError> {
    let failed = |error: fjall::Error| failed(error).at(directory.display());
    let pace = Arc::new(Pace::default());
    // fjall cannot open a store that it has only created in part.
    make_if_absent(directory, |unfinished| {
        database(unfinished, options, &pace)?.0.persist(PersistMode::SyncAll)?;
        // fjall syncs this directory before it contains the keyspaces.
        Ok(File::open(unfinished.join(KEYSPACES))?.sync_all()?)
    })
    .map_err(failed)?;
    check_keyspaces(directory)?;
    let lost = journal::cut_broken_tail(directory).map_err(|error| match error.kind() {
        // It names the file.
        ErrorKind::InvalidData => StoreError::Damaged(error.to_string()),
        _ => failed(error.into()),
    })?;
    if lost > 0 {
        tracing::warn!(directory = %directory.display(), bytes = lost,
            "removed an unfinished batch from the store's journal");
    }
    empty_journals(directory, options, &pace).map_err(failed)?;
    let (database, keyspace) = database(directory, options, &pace).map_err(failed)?;
    pace.follow(&keyspace);
    Ok(Tree::new(database, keyspace, pace))
}

/// Refuses a store with a missing or incomplete keyspace. fjall would delete an incomplete one, and
/// replace a missing one by an empty one. Makes the state that it finds durable.
fn check_keyspaces(directory: &Path) -> Result<(), StoreError> {
    let failed = |error: io::Error| failed(error).at(directory.display());
    let keyspaces: Vec<_> =
        fs::read_dir(directory.join(KEYSPACES)).map_err(failed)?.collect::<Result<_, _>>().map_err(failed)?;
    for keyspace in &keyspaces {
        let marker = keyspace.path().join(KEYSPACE_MARKER);
        if !marker.try_exists().map_err(failed)? {
            return Err(StoreError::Damaged(format!("{} is missing", marker.display())));
        }
        // A killed process may have replaced the marker without a sync. A persist would not sync
        // it either, because it only writes the buffer.
        File::open(keyspace.path()).and_then(|keyspace| keyspace.sync_all()).map_err(failed)?;
    }
    if keyspaces.len() < KEYSPACE_COUNT {
        return Err(StoreError::Damaged(format!("{}: a keyspace is missing", directory.display())));
    }
    Ok(())
}

/// Moves the data that an earlier version left in journals into tables.
fn empty_journals(directory: &Path, options: LsmOptions, pace: &Arc<Pace>) -> fjall::Result<()> {
    if !journal::are_empty(directory)? {
        let (database, keyspace) = database(directory, options, pace)?;
        keyspace.tree.flush_active_memtable(0)?;
        drop((keyspace, database));
        journal::clear(directory)?;
    }
    Ok(())
}

fn database(directory: &Path, options: LsmOptions, pace: &Arc<Pace>) -> fjall::Result<(Database, Keyspace)> {
    let pace = Arc::clone(pace);
    let database = Database::builder(directory)
        .cache_size(options.cache_bytes)
        .max_cached_files(Some(options.open_files))
        .with_compaction_filter_factories(Arc::new(move |_| Some(pace.of_merges())))
        // drey's own threads flush and merge.
        .worker_threads_unchecked(0)
        .open()?;
    let keyspace = database.keyspace(KEYSPACE, keyspace_options)?;
    Ok((database, keyspace))
}

/// Returns the options of a new keyspace. An existing one keeps its own.
fn keyspace_options() -> KeyspaceCreateOptions {
    // Without partitions, a get in a large store reads the whole filter and index of each table.
    KeyspaceCreateOptions::default()
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
}
