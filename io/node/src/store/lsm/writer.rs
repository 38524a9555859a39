//! Writes sorted entries to new tables, and decides where one table ends and the next begins.
//!
//! A stretch is a sequence of entries of one kind and one bucket. A long stretch gets tables of its own. The history
//! of a bucket only grows at its end, so its tables then overlap no others, and are never written again. The tombstones
//! at the start of a stretch are a stretch of their own, because they belong to the other end of that history.

use std::fs::{self, File};
use std::path::PathBuf;

use drey_core::machine::keys::stretch_prefix;
use lsm_tree::Result;

use super::hidden_api::{Entry, Run, TableFiles, TableOptions, TableWriter};
use super::separation;
use super::throttle::{PAIR_BYTES, write_back};

/// The size of a long stretch. It is also the least size of a table that is worth keeping as it is.
pub(super) const LONG_STRETCH_BYTES: usize = 512 << 10;
/// The size at which a block ends, unless its keys are long.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
/// The size of a file is measured after this many bytes of entries.
const MEASURE_EVERY_BYTES: usize = 64 << 10;
/// The index of a table stays in memory until the table ends. So it ends early if its blocks shrink more than this.
const COMPRESSION_RATIO_MAX: u64 = 4;
/// The index has the last key of each block, and the last key of each of its partitions stays in memory as long as the
/// table exists. So blocks and partitions have room for this many keys, however long they are.
const KEYS_PER_BLOCK: usize = 8;
const KEYS_PER_PARTITION: usize = 16;
/// A table ends early after this many bytes of keys that are over twice as long as those that it was made for.
const LONG_KEY_BYTES_MAX: usize = 64 << 10;
/// The whole index of a table is in memory until the table ends. So it ends early at an index of this size.
pub(super) const INDEX_BYTES_MAX: usize = 2 << 20;
/// This many bytes of values show whether a stretch is worth compressing.
const SAMPLE_BYTES: usize = 16 * BLOCK_BYTES;

/// How the tables of a flush or a compaction are written.
#[derive(Clone, Copy)]
pub(super) struct OutputOptions {
    /// It is added to the sequence numbers of the entries.
    pub seqno: u64,
    pub table_bytes: u64,
    pub may_compress: bool,
    pub splits_stretches: bool,
    /// A temporary store has no log beside it, so it need not keep the disk's queue short.
    pub keeps_queue_short: bool,
}

/// The tables of a flush or a compaction. Their files are deleted unless they are installed.
pub(super) struct Output<'a> {
    keys: RunWriter<'a>,
    /// The writer of the separated values, if the tree has any.
    values: Option<RunWriter<'a>>,
    /// The data format that the store has recorded.
    format: u16,
}

impl<'a> Output<'a> {
    /// Large values are separated if they get a `value_number`.
    pub(super) fn new(
        files: &'a TableFiles,
        options: OutputOptions,
        value_number: Option<u64>,
        format: u16,
    ) -> Output<'a> {
        Output {
            keys: RunWriter::new(files, options),
            values: value_number.map(|seqno| RunWriter::new(files, OutputOptions { seqno, ..options })),
            format,
        }
    }

    pub(super) fn add(&mut self, entry: Entry) -> Result<()> {
        let Some(values) = &mut self.values else { return self.keys.add(entry) };
        let (entry, value) = separation::split(entry, values.options.seqno, self.format);
        value.map_or(Ok(()), |value| values.add(value))?;
        self.keys.add(entry)
    }

    /// Lets the next entry begin a new table.
    pub(super) fn cut(&mut self) -> Result<()> {
        self.keys.cut()
    }

    /// Returns the run with the keys, and the run with the separated values. Both are synced.
    pub(super) fn finish(self) -> Result<(Run, Run)> {
        Ok((self.keys.finish()?, self.values.map_or(Ok(Run::new()), RunWriter::finish)?))
    }
}

struct RunWriter<'a> {
    files: &'a TableFiles,
    options: OutputOptions,
    stretch: Stretch,
    open: Option<OpenTable>,
    tables: Run,
}

#[derive(Default)]
struct Stretch {
    prefix: Vec<u8>,
    has_only_tombstones: bool,
    bytes: usize,
    /// Its entries, until it ends or turns out to be long.
    held: Vec<Entry>,
    is_incompressible: bool,
}

impl Stretch {
    fn is_long(&self) -> bool {
        self.bytes >= LONG_STRETCH_BYTES
    }
}

impl<'a> RunWriter<'a> {
    fn new(files: &'a TableFiles, options: OutputOptions) -> RunWriter<'a> {
        RunWriter { files, options, stretch: Stretch::default(), open: None, tables: Run::new() }
    }

    fn add(&mut self, entry: Entry) -> Result<()> {
        if self.options.splits_stretches {
            let key = separation::owner(entry.key()).map_or(entry.key(), |(_, key)| key);
            let prefix = stretch_prefix(key);
            if prefix != self.stretch.prefix || (self.stretch.has_only_tombstones && !entry.is_tombstone()) {
                self.end_stretch()?;
                self.stretch.prefix = prefix.to_vec();
                self.stretch.has_only_tombstones = entry.is_tombstone();
            }
        }
        if self.stretch.is_long() {
            return self.write(entry);
        }
        self.stretch.bytes += PAIR_BYTES + entry.bytes();
        self.stretch.held.push(entry);
        if self.stretch.is_long() {
            self.end_table()?;
            self.stretch.is_incompressible = self.options.may_compress && !is_compressible(&self.stretch.held);
            self.write_held()?;
        }
        Ok(())
    }

    fn write_held(&mut self) -> Result<()> {
        std::mem::take(&mut self.stretch.held).into_iter().try_for_each(|entry| self.write(entry))
    }

    fn write(&mut self, entry: Entry) -> Result<()> {
        if self.open.as_ref().is_some_and(|table| table.is_outgrown_by(entry.key())) {
            self.end_table()?;
        }
        let table = match &mut self.open {
            Some(table) => table,
            None => {
                let options = TableOptions {
                    is_compressed: self.options.may_compress && !self.stretch.is_incompressible,
                    // Nothing looks for a separated value that does not exist.
                    has_filter: separation::owner(entry.key()).is_none(),
                    block_bytes: (KEYS_PER_BLOCK * entry.key().len()).max(BLOCK_BYTES),
                    partition_bytes: (KEYS_PER_PARTITION * entry.key().len()).max(BLOCK_BYTES),
                };
                self.open.insert(OpenTable::create(self.files, options)?)
            }
        };
        table.write(entry, self.options.keeps_queue_short)?;
        let is_full = table.file_bytes.max(table.indexed_bytes / COMPRESSION_RATIO_MAX) >= self.options.table_bytes;
        if is_full || table.index_bytes >= INDEX_BYTES_MAX { self.end_table() } else { Ok(()) }
    }

    fn end_stretch(&mut self) -> Result<()> {
        self.write_held()?;
        if std::mem::take(&mut self.stretch).is_long() { self.end_table() } else { Ok(()) }
    }

    fn end_table(&mut self) -> Result<()> {
        if let Some(OpenTable { writer, mut unfinished, .. }) = self.open.take() {
            self.tables.extend(writer.finish(self.files, self.options.seqno)?);
            unfinished.0 = None;
        }
        Ok(())
    }

    fn cut(&mut self) -> Result<()> {
        self.end_stretch()?;
        self.end_table()
    }

    fn finish(mut self) -> Result<Run> {
        self.cut()?;
        Ok(self.tables)
    }
}

/// Returns whether compression saves an eighth of the values. Encrypted or compressed values would only cost time.
fn is_compressible(entries: &[Entry]) -> bool {
    let values = entries.iter().filter(|entry| !entry.is_pointer());
    let sample: Vec<u8> = values.flat_map(Entry::value).take(SAMPLE_BYTES).copied().collect();
    let compressed: usize = sample.chunks(BLOCK_BYTES).map(|block| lz4_flex::block::compress(block).len()).sum();
    compressed < sample.len() / 8 * 7
}

struct OpenTable {
    writer: TableWriter,
    /// The writer does not share its own descriptor.
    file: File,
    file_bytes: u64,
    unmeasured_bytes: usize,
    /// The size of the entries, of which each counts as at most a block.
    indexed_bytes: u64,
    options: TableOptions,
    /// About the size of the keys in its index.
    index_bytes: usize,
    /// The size of the keys that are much too long for its partitions.
    long_key_bytes: usize,
    unfinished: UnfinishedFile,
}

impl OpenTable {
    fn create(files: &TableFiles, options: TableOptions) -> Result<OpenTable> {
        let (writer, path) = files.create(options)?;
        let unfinished = UnfinishedFile(Some(path.clone()));
        Ok(OpenTable {
            writer,
            file: File::open(path)?,
            file_bytes: 0,
            unmeasured_bytes: 0,
            indexed_bytes: 0,
            options,
            index_bytes: 0,
            long_key_bytes: 0,
            unfinished,
        })
    }

    fn is_long(&self, key: &[u8]) -> bool {
        KEYS_PER_PARTITION * key.len() > 2 * self.options.partition_bytes
    }

    /// Returns whether the next key should begin a table with larger partitions.
    fn is_outgrown_by(&self, key: &[u8]) -> bool {
        self.long_key_bytes >= LONG_KEY_BYTES_MAX && self.is_long(key)
    }

    fn write(&mut self, entry: Entry, keeps_queue_short: bool) -> Result<()> {
        if self.is_long(entry.key()) {
            self.long_key_bytes += entry.key().len();
        }
        let block_bytes = self.options.block_bytes;
        self.index_bytes += entry.key().len() * entry.bytes().min(block_bytes) / block_bytes;
        self.unmeasured_bytes += entry.bytes();
        self.indexed_bytes += entry.bytes().min(BLOCK_BYTES) as u64;
        self.writer.write(entry)?;
        if self.unmeasured_bytes >= MEASURE_EVERY_BYTES {
            self.unmeasured_bytes = 0;
            let before = std::mem::replace(&mut self.file_bytes, self.file.metadata()?.len());
            write_back(&self.file, before..self.file_bytes, keeps_queue_short);
        }
        Ok(())
    }
}

/// Deletes a file when it is dropped. If that fails, the next start does it.
struct UnfinishedFile(Option<PathBuf>);

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        drop(self.0.take().map(fs::remove_file));
    }
}
