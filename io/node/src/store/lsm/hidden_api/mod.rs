//! All uses of items that fjall and lsm-tree export, but hide from their documentation. They may
//! change in any release, so both versions are pinned, and each function here has a test.
//!
//! | item | why no public one does |
//! | --- | --- |
//! | `Table`, its `Writer` and its index, `InternalValue` | the public tree chooses its own compactions, and blocks reads while it installs them |
//! | `Merger`, `MvccStream` | they read several tables as one |
//! | `Keyspace::tree`, `flush_active_memtable`, `worker_threads_unchecked` | fjall's workers would also compact, whatever the free space |

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fjall::{Database, KeyspaceCreateOptions};
use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::merge::Merger;
use lsm_tree::mvcc_stream::MvccStream;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle, Writer};
use lsm_tree::{
    AbstractTree, Cache, Checksum, CompressionType, DescriptorTable, InternalValue, Result, SeqNo, Slice, ValueType,
};

use super::manifest::ListedTable;
use super::{LsmOptions, layout};

const FILTER_BITS_PER_KEY: f32 = 10.0;
/// About the memory of an open table, apart from its keys.
const TABLE_MEMORY_BYTES: usize = 1 << 10;

/// Tables in the order of their keys, none of which overlap.
pub(super) type Run = Vec<Table>;

/// A file of entries in the order of their keys.
#[derive(Clone)]
pub(super) struct Table(lsm_tree::Table);

/// A value, a pointer or a tombstone, with its key and its sequence number.
pub(super) struct Entry(InternalValue);

/// The place of a block of entries in its table.
pub(super) struct BlockSpan {
    pub last_key: Vec<u8>,
    pub bytes: u64,
}

impl Entry {
    /// Returns an entry that gets the sequence number of its table.
    pub(super) fn new(key: &[u8], value: Option<&[u8]>) -> Entry {
        let kind = if value.is_some() { ValueType::Value } else { ValueType::Tombstone };
        Entry(InternalValue::from_components(key, value.unwrap_or_default(), 0, kind))
    }

    /// Moves the value to a new entry with another key. Returns this entry as a pointer, and the new one.
    pub(super) fn into_pointer(mut self, pointer: &[u8], key: &[u8]) -> (Entry, Entry) {
        let value = std::mem::replace(&mut self.0.value, pointer.into());
        self.0.key.value_type = ValueType::Indirection;
        (self, Entry(InternalValue::from_components(key, value, 0, ValueType::Value)))
    }

    /// Returns a copy that does not keep its block in memory, unless its value is most of that block. A writer holds
    /// many small entries, and each may come from a block with a large value.
    pub(super) fn detached(mut self) -> Entry {
        self.0.key.user_key = self.key().into();
        if self.value().len() < super::writer::BLOCK_BYTES {
            self.0.value = self.value().into();
        }
        self
    }

    pub(super) fn is_pointer(&self) -> bool {
        self.0.key.value_type == ValueType::Indirection
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.0.value
    }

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

    /// Returns about the memory that the table takes as long as it is open: the top levels of its index and its filter,
    /// and its first and last key.
    pub(super) fn memory_bytes(&self) -> usize {
        let regions = &self.0.regions;
        let pinned = [regions.index.and(Some(regions.tli)), regions.filter_tli];
        let pinned_bytes: u32 = pinned.iter().flatten().map(BlockHandle::size).sum();
        TABLE_MEMORY_BYTES + pinned_bytes as usize + self.first_key().len() + self.last_key().len()
    }

    /// Returns the size of the partitions of the index.
    pub(super) fn index_bytes(&self) -> usize {
        self.0.regions.index.map_or(0, |index| index.size() as usize)
    }

    /// Returns the table's line in the list of tables.
    pub(super) fn listed(&self) -> ListedTable {
        ListedTable { id: self.id(), checksum: self.0.checksum().into_u128(), seqno: self.0.global_seqno() }
    }

    pub(super) fn entries(&self) -> u64 {
        self.0.metadata.item_count
    }

    pub(super) fn blocks(&self) -> u64 {
        self.0.metadata.data_block_count
    }

    pub(super) fn last_seqno(&self) -> u64 {
        self.0.get_highest_seqno()
    }

    /// Returns whether the table has only new entries. These get their sequence number from the list.
    pub(super) fn is_flushed(&self) -> bool {
        self.0.global_seqno() > 0
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.0.metadata.data_block_compression != CompressionType::None
    }

    pub(super) fn has_tombstones(&self) -> bool {
        self.0.tombstone_count() > 0
    }

    /// Returns whether the index has all keys, and none of them is deleted.
    pub(super) fn has_one_value_per_block(&self) -> bool {
        self.0.metadata.item_count == self.blocks() && !self.has_tombstones()
    }

    /// Sets whether the file is deleted when the last clone of the table is dropped.
    pub(super) fn set_obsolete(&self, is_obsolete: bool) {
        self.0.is_deleted.store(is_obsolete, Ordering::Release);
    }

    /// Returns the newest entry with this key.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Entry>> {
        Ok(self.0.get(key, SeqNo::MAX, Filter::get_hash(key))?.map(Entry))
    }

    /// Returns whether the table has an entry from `first` up to and including `last`.
    pub(super) fn has_any(&self, first: &[u8], last: &[u8]) -> Result<bool> {
        let next = self.0.range(Slice::from(first)..).next().transpose()?;
        Ok(next.is_some_and(|entry| *entry.key.user_key <= *last))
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

/// Reads the newest entry of each key from `start` up to `end`, through the cache.
pub(super) fn merged_range<'a>(
    runs: impl Iterator<Item = &'a [Table]>,
    start: &'a [u8],
    end: &'a [u8],
) -> impl DoubleEndedIterator<Item = Result<Entry>> {
    let of_table = move |table: &'a Table| Box::new(table.0.range(Slice::from(start)..Slice::from(end)));
    let runs = runs.filter(|run| !run.is_empty()).map(|run| run.iter().flat_map(of_table));
    MvccStream::new(Merger::new(runs.collect())).map(|entry| entry.map(Entry))
}

/// Reads the newest entry of each key, past the cache. Each table is opened when its turn comes.
pub(super) fn merged_tables(runs: &[Run]) -> impl Iterator<Item = Result<Entry>> {
    let of_table = |table: &Table| -> Box<dyn Iterator<Item = Result<InternalValue>>> {
        match table.0.scan() {
            Ok(entries) => Box::new(entries),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    };
    let entries = Merger::new(runs.iter().map(|run| run.iter().flat_map(of_table)).collect());
    let mut last_key = Vec::new();
    entries.map(|entry| entry.map(Entry)).filter(move |entry| {
        let Ok(entry) = entry else { return true };
        let is_newest = entry.key() != last_key;
        entry.key().clone_into(&mut last_key);
        is_newest
    })
}

/// Creates and opens the tables of a tree, which share their caches.
pub(super) struct TableFiles {
    tree: PathBuf,
    blocks: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    next_id: AtomicU64,
}

#[derive(Clone, Copy)]
pub(super) struct TableOptions {
    pub is_compressed: bool,
    pub has_filter: bool,
    /// The size of the keys and values at which a block ends.
    pub block_bytes: usize,
    /// The size of a partition of the index or of the filter.
    pub partition_bytes: usize,
}

impl TableFiles {
    pub(super) fn new(tree: PathBuf, options: LsmOptions) -> TableFiles {
        TableFiles {
            tree,
            blocks: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
            descriptors: Arc::new(DescriptorTable::new(options.open_files)),
            next_id: AtomicU64::new(0),
        }
    }

    /// Returns the size of the cached blocks.
    pub(super) fn cached_bytes(&self) -> usize {
        self.blocks.size() as usize
    }

    /// Returns the directory of the tree.
    pub(super) fn tree(&self) -> &Path {
        &self.tree
    }

    pub(super) fn open(&self, ListedTable { id, checksum, seqno }: ListedTable) -> Result<Table> {
        self.next_id.fetch_max(id + 1, Ordering::Relaxed);
        let path = layout::table_path(&self.tree, id);
        let blocks = Arc::clone(&self.blocks);
        let descriptors = Some(Arc::clone(&self.descriptors));
        let checksum = Checksum::from_raw(checksum);
        let table = lsm_tree::Table::recover(path, checksum, seqno, 0, blocks, descriptors, false, false)?;
        // The caches and the next list would take it for another table.
        if table.id() == id { Ok(Table(table)) } else { Err(lsm_tree::Error::Unrecoverable) }
    }

    /// Begins a table. All listed ones must be open.
    pub(super) fn create(&self, options: TableOptions) -> Result<(TableWriter, PathBuf)> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let path = layout::table_path(&self.tree, id);
        let bits = if options.has_filter { FILTER_BITS_PER_KEY } else { 0.0 };
        let compression = if options.is_compressed { CompressionType::Lz4 } else { CompressionType::None };
        // Without partitions, a get in a large store reads the whole filter and index of each table.
        let writer = Writer::new(path.clone(), id, 0)?
            .use_partitioned_index()
            .use_partitioned_filter()
            .use_data_block_size(options.block_bytes as u32)
            .use_meta_partition_size(options.partition_bytes as u32)
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(bits))
            .use_data_block_compression(compression);
        Ok((TableWriter(writer), path))
    }
}

/// Takes entries in the order of their keys.
pub(super) struct TableWriter(Writer);

impl TableWriter {
    pub(super) fn write(&mut self, entry: Entry) -> Result<()> {
        self.0.write(entry.0)
    }

    /// Syncs the file and its directory. The table is [obsolete](Table::set_obsolete) until a list has it.
    pub(super) fn finish(self, files: &TableFiles, seqno: u64) -> Result<Option<Table>> {
        let Some((id, checksum)) = self.0.finish()? else { return Ok(None) };
        let table = files.open(ListedTable { id, checksum: checksum.into_u128(), seqno })?;
        table.set_obsolete(true);
        Ok(Some(table))
    }
}

/// Lets fjall replay the journals of the store in `directory`, and write their data to tables.
pub(super) fn flush_journals(directory: &Path, keyspace: &str) -> fjall::Result<()> {
    let database = Database::builder(directory).worker_threads_unchecked(0).open()?;
    Ok(database.keyspace(keyspace, KeyspaceCreateOptions::default)?.tree.flush_active_memtable(0)?)
}

#[cfg(test)]
mod tests;
