//! Opens a store. fjall creates its files, and converts the journals of earlier versions. All other
//! work is done by fjall's tree, the crate lsm-tree, so earlier versions can still open the files.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use drey_core::store::StoreError;
use fjall::{Database, KeyspaceCreateOptions, PersistMode};
use lsm_tree::config::{
    BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
};
use lsm_tree::{AnyTree, Cache, CompressionType, Config, DescriptorTable, SequenceNumberCounter};

use super::disk_budget::DiskBudget;
use super::error::{failed, failed_at};
use super::layout::{self, DATA_TREE, KEYSPACES, LOCK, OPTIONS_TREE};
use super::throttle::Throttle;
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
    let opener = Opener {
        path: directory.join(DATA_TREE).into(),
        cache: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
        open_files: options.open_files,
        next_seqno: SequenceNumberCounter::default(),
        visible_seqno: SequenceNumberCounter::default(),
        throttle: Arc::new(Throttle::new(space)),
        _lock: lock,
    };
    Tree::open(opener)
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

/// The state of a tree that remains when it is opened again.
pub(super) struct Opener {
    pub path: Box<Path>,
    cache: Arc<Cache>,
    open_files: usize,
    pub next_seqno: SequenceNumberCounter,
    /// All entries below this sequence number are in the latest version.
    pub visible_seqno: SequenceNumberCounter,
    pub throttle: Arc<Throttle>,
    _lock: LockedFile,
}

impl Opener {
    /// Opens the tree, whose list must be verified. Deletes the tables that the list does not name.
    pub(super) fn open(&self) -> Result<AnyTree, StoreError> {
        use CompressionType::{Lz4, None};
        layout::remove_leftovers(&self.path)?;
        layout::hide_strays(&self.path)?;
        let filter = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
        let config = Config::new(&self.path, self.next_seqno.clone(), self.visible_seqno.clone())
            .use_cache(Arc::clone(&self.cache))
            // A deleted table keeps its space while it is open, so each tree has its own
            // descriptors.
            .use_descriptor_table(Some(Arc::new(DescriptorTable::new(self.open_files))))
            .index_block_partitioning_policy(partitioned())
            .filter_block_partitioning_policy(partitioned())
            .filter_policy(FilterPolicy::all(filter))
            // The first is for rewritten tables, and the second for flushes and the first level.
            .data_block_compression_policy(CompressionPolicy::new([Lz4, None, Lz4]))
            .with_compaction_filter_factory(Some(self.throttle.of_compactions()));
        let tree = config.open().map_err(|error| failed(error).at(self.path.display()))?;
        self.throttle.follow(&self.path, hidden_api::table_ids(&tree));
        Ok(tree)
    }
}

/// Without partitions, a get in a large store reads the whole filter and index of each table.
fn partitioned() -> PartitioningPolicy {
    PartitioningPolicy::all(true)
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
