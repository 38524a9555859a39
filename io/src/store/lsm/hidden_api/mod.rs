//! All uses of items that fjall and lsm-tree export, but hide from their documentation. They may
//! change in any release, so both versions are pinned, and each function here has a test.
//!
//! | item | why no public one does |
//! | --- | --- |
//! | `current_version`, `Table`, its index | nothing else tells the keys and sizes of tables |
//! | `InternalValue` | `flush_to_tables` is public, but takes these |
//! | `get_version_history_lock` | otherwise, only the next compaction deletes the tables of a closed view |
//! | `table_id_counter` | nothing else tells which files a compaction writes |
//! | `PullDown` | no public strategy compacts level 0 with itself |
//! | `Keyspace::tree`, `flush_active_memtable`, `worker_threads_unchecked` | fjall's workers would also compact, whatever the free space |

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use fjall::{Database, KeyspaceCreateOptions};
use lsm_tree::compaction::{Choice, CompactionStrategy, Leveled, PullDown};
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{AbstractTree, AnyTree, InternalValue, Result, SeqNo, SequenceNumberCounter, Slice};

use super::manifest::ListedTable;

/// Tables in the order of their keys, none of which overlap.
pub(super) type Run = Vec<Table>;

/// A file of entries in the order of their keys.
#[derive(Clone)]
pub(super) struct Table(lsm_tree::Table);

/// A value or a tombstone, with its key and its sequence number.
pub(super) struct Entry(InternalValue);

/// The place of a block of entries in its table.
pub(super) struct BlockSpan {
    pub last_key: Vec<u8>,
    pub bytes: u64,
}

impl Entry {
    pub(super) fn key(&self) -> &[u8] {
        &self.0.key.user_key
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.0.is_tombstone()
    }

    /// Returns the size of the key and the value.
    pub(super) fn bytes(&self) -> usize {
        self.key().len() + self.0.value.len()
    }
}

impl Table {
    pub(super) fn id(&self) -> u64 {
        self.0.id()
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.0.metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.0.metadata.key_range.max()
    }

    /// Returns the size of the file up to its last part, which takes about a kilobyte.
    pub(super) fn bytes(&self) -> u64 {
        *self.0.regions.metadata.offset()
    }

    /// Returns the size of the blocks of entries.
    pub(super) fn data_bytes(&self) -> u64 {
        self.0.metadata.file_size
    }

    /// Returns the table's line in the list of tables.
    pub(super) fn listed(&self) -> ListedTable {
        ListedTable { id: self.id(), checksum: self.0.checksum().into_u128(), seqno: self.0.global_seqno() }
    }

    /// Returns whether the table has a value or a tombstone with this key.
    pub(super) fn has(&self, key: &[u8]) -> Result<bool> {
        Ok(self.0.get(key, SeqNo::MAX, Filter::get_hash(key))?.is_some())
    }

    /// Reads all entries, past the cache. Those with the same key begin with the newest.
    pub(super) fn entries(&self) -> Result<impl Iterator<Item = Result<Entry>> + use<>> {
        Ok(self.0.scan()?.map(|entry| entry.map(Entry)))
    }

    /// Reads the entries with keys above `after`, up to and including `last`.
    pub(super) fn entries_between(&self, after: &[u8], last: &[u8]) -> Result<Vec<Entry>> {
        use std::ops::Bound::{Excluded, Included};
        self.0
            .range((Excluded(Slice::from(after)), Included(Slice::from(last))))
            .map(|entry| entry.map(Entry))
            .collect()
    }

    /// Reads the index, and visits the blocks of entries in order.
    pub(super) fn visit_blocks(&self, mut visit: impl FnMut(BlockSpan) -> Result<()>) -> Result<()> {
        let file = File::open(&*self.0.path)?;
        let read = |handle: BlockHandle| -> Result<Vec<KeyedBlockHandle>> {
            let index = IndexBlock::new(Block::from_file(&file, handle, self.0.metadata.index_block_compression)?);
            Ok(index.iter().map(|line| line.materialize(index.as_slice())).collect())
        };
        let is_partitioned = self.0.regions.index.is_some();
        for line in read(self.0.regions.tli)? {
            for block in if is_partitioned { read(line.into_inner())? } else { vec![line] } {
                visit(BlockSpan { last_key: block.end_key().to_vec(), bytes: block.size().into() })?;
            }
        }
        Ok(())
    }
}

/// Returns the runs of each level. Of two entries with one key, the newer is in the earlier run.
pub(super) fn levels(tree: &AnyTree) -> Vec<Vec<Run>> {
    let version = tree.current_version();
    let levels = version.iter_levels();
    levels.map(|level| level.iter().map(|run| run.iter().cloned().map(Table).collect()).collect()).collect()
}

/// Returns the number of the tree's list of tables.
pub(super) fn list_number(tree: &AnyTree) -> u64 {
    tree.current_version().id()
}

/// Writes entries to new tables, and syncs them. The tree does not list these tables.
pub(super) fn write_tables(tree: &AnyTree, entries: impl Iterator<Item = Result<Entry>>) -> Result<Run> {
    let written = tree.flush_to_tables(entries.map(|entry| entry.map(|entry| entry.0)))?;
    Ok(written.into_iter().flat_map(|(tables, _)| tables).map(Table).collect())
}

/// Returns the size of the tables that `strategy` would compact now. It is 0 if it would write
/// none.
pub(super) fn bytes_to_compact(tree: &AnyTree, strategy: &Leveled) -> u64 {
    let version = tree.current_version();
    let Choice::Merge(input) = strategy.choose(&version, tree.tree_config(), &Default::default()) else { return 0 };
    let tables = version.iter_tables().filter(|table| input.table_ids.contains(&table.id()));
    tables.map(|table| Table(table.clone()).bytes()).sum()
}

/// Returns the strategy that compacts all tables of level 0 into one run of that level.
pub(super) fn compaction_of_level_zero() -> Arc<dyn CompactionStrategy> {
    Arc::new(PullDown(0, 0))
}

/// Deletes the tables that were compacted, unless a view at `needed` or later reads them.
pub(super) fn free_old_versions(tree: &AnyTree, needed: SeqNo) -> Result<()> {
    let mut versions = tree.get_version_history_lock();
    // The last reference deletes the files. That is slow, and all reads need the lock.
    let _oldest = versions.get_version_for_snapshot(0);
    let freed = versions.maintenance(&tree.tree_config().path, needed);
    drop(versions);
    freed
}

/// Returns the counter that has the id of the next table.
pub(super) fn table_ids(tree: &AnyTree) -> SequenceNumberCounter {
    match tree {
        AnyTree::Standard(tree) => tree.table_id_counter.clone(),
        AnyTree::Blob(tree) => tree.index.table_id_counter.clone(),
    }
}

/// Lets fjall replay the journals of the store in `directory`, and write their data to tables.
pub(super) fn flush_journals(directory: &Path, keyspace: &str) -> fjall::Result<()> {
    let database = Database::builder(directory).worker_threads_unchecked(0).open()?;
    Ok(database.keyspace(keyspace, KeyspaceCreateOptions::default)?.tree.flush_active_memtable(0)?)
}

#[cfg(test)]
mod tests;
