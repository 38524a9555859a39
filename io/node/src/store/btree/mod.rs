//! The engine `btree`: a copy-on-write B-tree in one file, by redb. Its reads are cheaper than
//! those of the default engine, and its writes more expensive.
//!
//! One database with one table serves all shards of a node. Each shard's storage thread has a clone
//! of the handle. redb has one writer at a time, so shards wait for each other's batches, and for a
//! [`Store::persist`].
//!
//! A batch is a commit without a sync. After a crash, redb returns to the last synced commit, which
//! is all that a [`Store`] must guarantee. Pages that only belong to unsynced commits are freed at
//! once, so the file does not grow with their number. But no page is freed while an older view is
//! open: during a long scan, the file grows with each write.
//!
//! redb does not verify checksums when it reads a page. So each value is followed by a checksum of
//! the key and the value, and a wrong value is never returned. Other damage causes a panic, which
//! ends the shard, or hides a key: only [`BtreeStore::verify`] checks the inner pages of the tree,
//! so a node calls it at each start.

mod unused_pages;

use std::io::ErrorKind;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use drey_core::store::{Read, Store, StoreError, Visit, WriteSet};
use redb::{Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::files::io_errors;
use crate::store::create::make_if_absent;
use crate::store::scan_copies;
use unused_pages::UnusedSpace;

/// All data of a node is in one table.
const TABLE: TableDefinition<&[u8], &[u8]> = TableDefinition::new("drey");
/// The file in the store's directory.
pub(super) const FILE: &str = "btree.redb";

/// The memory limit of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BtreeOptions {
    /// The maximum size of the pages in memory, both read and not written yet, in bytes.
    pub cache_bytes: usize,
}

impl Default for BtreeOptions {
    fn default() -> BtreeOptions {
        BtreeOptions { cache_bytes: 64 << 20 }
    }
}

/// A handle of the engine. Clones are handles of the same store.
#[derive(Clone)]
pub struct BtreeStore {
    /// Only a verification or a compaction locks it for writing.
    database: Arc<RwLock<Database>>,
    unused: Arc<UnusedSpace>,
    reserve_bytes: u64,
}

impl BtreeStore {
    /// Opens the store in `directory`. Creates it if the directory is missing or empty. Only one
    /// process can have it open.
    ///
    /// After an error, the files cannot be used: the state must come from the log or from other
    /// members.
    pub fn open(directory: &Path, options: BtreeOptions) -> Result<BtreeStore, StoreError> {
        let file = directory.join(FILE);
        let failed = |error: redb::Error| failed(error).at(file.display());
        make_if_absent(directory, |unfinished| create(&unfinished.join(FILE))).map_err(failed)?;
        let mut builder = Database::builder();
        builder.set_cache_size(options.cache_bytes);
        let database = builder.open(&file).map_err(|error| failed(error.into()))?;
        let (database, unused) = (Arc::new(RwLock::new(database)), Arc::new(UnusedSpace::of(file)));
        Ok(BtreeStore { database, unused, reserve_bytes: 0 })
    }

    /// Sets the free disk space below which the store returns even a little unused space.
    pub(super) fn with_reserve(self, reserve_bytes: u64) -> BtreeStore {
        BtreeStore { reserve_bytes, ..self }
    }

    /// Verifies every page. No view may be open.
    pub(super) fn verify(&mut self) -> Result<(), StoreError> {
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        let verified = match database.check_integrity() {
            Ok(true) => self.unused.measure(&database).map_err(failed),
            Ok(false) => {
                Err(StoreError::Damaged("it was damaged, and the engine has returned to an earlier state".into()))
            }
            Err(error) => Err(failed(error)),
        };
        verified.map_err(|error| error.at(self.unused.file().display()))
    }

    fn database(&self) -> RwLockReadGuard<'_, Database> {
        self.database.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn table(&self) -> Result<Table, StoreError> {
        let transaction = self.database().begin_read().map_err(failed)?;
        transaction.open_table(TABLE).map_err(failed)
    }

    fn apply(&self, writes: &WriteSet) -> Result<(), redb::Error> {
        let database = self.database();
        let transaction = begin(&database, Durability::None)?;
        {
            let mut table = transaction.open_table(TABLE)?;
            let mut kept = Vec::new();
            for (key, change) in &writes.changes {
                let former = match change {
                    Some(value) => {
                        kept.clear();
                        kept.extend_from_slice(value);
                        kept.extend_from_slice(&check_of(key, value));
                        self.unused.note_added(key.len() + kept.len());
                        table.insert(&key[..], &kept[..])?
                    }
                    None => table.remove(&key[..])?,
                };
                self.unused.note_removed(former.map_or(0, |value| key.len() + value.value().len()));
            }
        }
        Ok(transaction.commit()?)
    }

    fn sync(&self) -> Result<(), redb::Error> {
        Ok(begin(&self.database(), Durability::Immediate)?.commit()?)
    }
}

/// Creates the file with its table.
fn create(file: &Path) -> Result<(), redb::Error> {
    let database = Database::create(file)?;
    let transaction = begin(&database, Durability::Immediate)?;
    transaction.open_table(TABLE)?;
    Ok(transaction.commit()?)
}

fn begin(database: &Database, durability: Durability) -> Result<WriteTransaction, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(durability)?;
    // Without this, redb reads the whole file at the next start after a crash.
    transaction.set_quick_repair(matches!(durability, Durability::Immediate));
    Ok(transaction)
}

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// A view of the store, which later writes do not change.
pub struct BtreeView {
    table: Result<Table, StoreError>,
}

impl BtreeView {
    fn table(&self) -> Result<&Table, StoreError> {
        self.table.as_ref().map_err(StoreError::clone)
    }
}

impl Read for BtreeView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = ReadableTable::get(self.table()?, key).map_err(failed)?;
        value.map(|value| checked(key, value.value()).map(Bytes::copy_from_slice)).transpose()
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan_copies(self, start, end, reverse, visit)
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        let mut pairs = self.table()?.range(start..end).map_err(failed)?;
        while let Some(pair) = if reverse { pairs.next_back() } else { pairs.next() } {
            let (key, value) = pair.map_err(failed)?;
            if visit(key.value(), checked(key.value(), value.value())?).is_break() {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// redb can only read from a view, so each read opens one.
impl Read for BtreeStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.view().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.view().scan(start, end, reverse, visit)
    }
}

impl Store for BtreeStore {
    type View = BtreeView;

    fn view(&self) -> BtreeView {
        BtreeView { table: self.table() }
    }

    fn write(&mut self, writes: WriteSet) -> Result<(), StoreError> {
        self.apply(&writes).map_err(failed)
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.sync().map_err(failed)
    }

    fn maintain(&mut self) -> Result<(), StoreError> {
        self.unused.free_if_due(&self.database, self.reserve_bytes).map_err(failed)
    }
}

fn failed(error: impl Into<redb::Error>) -> StoreError {
    let error = error.into();
    let is_damage = match &error {
        redb::Error::Corrupted(_) | redb::Error::RepairAborted | redb::Error::UpgradeRequired(_) => true,
        redb::Error::TableDoesNotExist(_) | redb::Error::TableTypeMismatch { .. } => true,
        redb::Error::Io(error) => matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData),
        _ => false,
    };
    match error {
        error if is_damage => StoreError::Damaged(error.to_string()),
        redb::Error::Io(error) => StoreError::Failed(io_errors::explain(&error)),
        error => StoreError::Failed(error.to_string()),
    }
}

/// The length of the checksum after each value. It covers the key and the value.
const CHECK_BYTES: usize = 4;

fn check_of(key: &[u8], value: &[u8]) -> [u8; CHECK_BYTES] {
    (xxh3_64_with_seed(value, xxh3_64(key)) as u32).to_le_bytes()
}

/// Returns a value without its checksum, if that matches.
fn checked<'a>(key: &[u8], found: &'a [u8]) -> Result<&'a [u8], StoreError> {
    match found.split_last_chunk() {
        Some((value, check)) if *check == check_of(key, value) => Ok(value),
        _ => Err(StoreError::Damaged(format!(
            "the checksum of the value of key {:?} does not match",
            Bytes::copy_from_slice(key)
        ))),
    }
}
