//! The default engine `lsm`: an LSM tree on disk, by fjall.
//!
//! One database with one keyspace serves all shards of a node. Each shard's storage thread has a
//! clone of the handle. Everything above the truncation point of the Raft log is also in the log,
//! so only [`Store::persist`] syncs the store. Everything below that point is only in the store. So
//! the log is only truncated up to what a persist has covered.
//!
//! Keys and values are copied when they are written and read. fjall's own byte strings (without its
//! feature `bytes_1`) store short keys inline. A put then needs less memory than with shared bytes,
//! and no more time.
//!
//! fjall panics on empty keys and on keys of more than 65,535 bytes, so they are refused here.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use drey_core::store::{Read, Store, StoreError, WriteSet};
use fjall::{Database, Iter, Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Snapshot};

use crate::store::create::make_if_absent;
use crate::store::journal::cut_broken_tail;
use crate::store::reclaim::{Reclaimer, oldest_version};
use crate::store::writeback::{Hint, Writeback};

/// All data of a node is in one keyspace, because each further one costs files, memory and 26 ms.
const KEYSPACE: &str = "drey";
/// The directory in which fjall keeps a directory for each keyspace.
const KEYSPACES: &str = "keyspaces";
/// The number of keyspaces: fjall's own, and this one.
const KEYSPACE_COUNT: usize = 2;
/// A file in the directory of each keyspace. fjall treats a keyspace without it as unfinished, and
/// deletes it.
const KEYSPACE_MARKER: &str = "current";
/// The directory of a keyspace's tables.
const TABLES: &str = "tables";
/// The maximum length of a key in fjall.
const ENGINE_KEY_BYTES_MAX: usize = u16::MAX as usize;
/// fjall starts a new journal at 64 MB. With this limit, it keeps at most two before it flushes
/// memtables to delete the older one.
const JOURNAL_BYTES_MAX: u64 = 128 << 20;
/// With two threads, fjall passes compactions between them in a busy loop while one is in progress.
const WORKER_THREADS: usize = 1;

/// How much the journal grows before it is sent to the disk.
const WRITEBACK_BYTES: u64 = 512 << 10;

/// About the size that fjall counts for a record in addition to its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// The number of full memtables that may wait to be written. With one more, fjall blocks all
/// writers.
const MEMTABLES_WAITING: usize = 3;

/// The limits of the engine's memory and open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LsmOptions {
    /// The size of a memtable before it becomes a table, in bytes of keys and values. Up to four
    /// more may wait to be written. Fixed when the store is created.
    pub memtable_bytes: u64,
    /// The maximum size of the blocks that are cached for reading, in bytes.
    pub cache_bytes: u64,
    /// The maximum number of tables that stay open between two reads.
    pub open_files: usize,
}

impl Default for LsmOptions {
    fn default() -> LsmOptions {
        LsmOptions { memtable_bytes: 16 << 20, cache_bytes: 32 << 20, open_files: 900 }
    }
}

/// A handle of the engine. Clones are handles of the same store.
#[derive(Clone)]
pub struct LsmStore {
    /// Comes first, so that its work ends before the database unlocks the directory.
    reclaimer: Arc<Reclaimer>,
    database: Database,
    keyspace: Keyspace,
    options: LsmOptions,
    /// The approximate size of the present memtable, which all handles share.
    memtable_bytes: Arc<AtomicU64>,
    writeback: Writeback,
    /// Why the engine refuses all writes.
    stopped: Arc<OnceLock<StoreError>>,
}

impl LsmStore {
    /// Opens the store in `directory`. Creates it if the directory is missing or empty. Only one
    /// process can have it open.
    ///
    /// After an error, the files cannot be used: the state must come from the log or from other
    /// members.
    pub fn open(directory: &Path, options: LsmOptions) -> Result<LsmStore, StoreError> {
        let failed = |error| failed(error).at(directory.display());
        // fjall cannot open a store that it has only created in part.
        make_if_absent(directory, |unfinished| {
            open(unfinished, options)?.database.persist(PersistMode::SyncAll)?;
            // fjall syncs this directory before it contains the keyspaces.
            Ok(File::open(unfinished.join(KEYSPACES))?.sync_all()?)
        })
        .map_err(failed)?;
        check_keyspaces(directory)?;
        let lost = cut_broken_tail(directory).map_err(|error| match error.kind() {
            // It names the file.
            ErrorKind::InvalidData => StoreError::Damaged(error.to_string()),
            _ => failed(error.into()),
        })?;
        if lost > 0 {
            tracing::warn!(directory = %directory.display(), bytes = lost,
                "removed an unfinished batch from the store's journal");
        }
        open(directory, options).map_err(failed)
    }
}

/// Refuses a store with a missing or incomplete keyspace. fjall would delete an incomplete one, and
/// replace a missing one by an empty one.
fn check_keyspaces(directory: &Path) -> Result<(), StoreError> {
    let failed = |error: io::Error| failed(error.into()).at(directory.display());
    let keyspaces: Vec<_> =
        fs::read_dir(directory.join(KEYSPACES)).map_err(failed)?.collect::<Result<_, _>>().map_err(failed)?;
    for keyspace in &keyspaces {
        let marker = keyspace.path().join(KEYSPACE_MARKER);
        if !marker.try_exists().map_err(failed)? {
            return Err(StoreError::Damaged(format!("{} is missing", marker.display())));
        }
    }
    if keyspaces.len() < KEYSPACE_COUNT {
        return Err(StoreError::Damaged(format!("{}: a keyspace is missing", directory.display())));
    }
    Ok(())
}

fn open(directory: &Path, options: LsmOptions) -> fjall::Result<LsmStore> {
    let database = Database::builder(directory)
        .cache_size(options.cache_bytes)
        .max_cached_files(Some(options.open_files))
        .max_journaling_size(JOURNAL_BYTES_MAX)
        .worker_threads(WORKER_THREADS)
        .open()?;
    let create = || KeyspaceCreateOptions::default().max_memtable_size(4 * options.memtable_bytes);
    let keyspace = database.keyspace(KEYSPACE, create)?;
    // All replicas get the same writes, and would flush and merge at the same moment. So each seals
    // its first memtable early, by a random amount.
    let head_start = RandomState::new().hash_one(()) % (options.memtable_bytes / 2 + 1);
    // fjall has read the content of the journal into memory.
    let memtable_bytes = Arc::new(AtomicU64::new(database.write_buffer_size() + head_start));
    let writeback = Writeback::start(directory.to_owned(), keyspace.path().join(TABLES))?;
    let (reclaimer, stopped) = Default::default();
    Ok(LsmStore { reclaimer, database, keyspace, options, memtable_bytes, writeback, stopped })
}

impl LsmStore {
    /// Seals a memtable of these `bytes` if it is full, so that it is written to a table. While
    /// others wait to be written, it may grow to twice its size first: with one more, fjall would
    /// block this thread.
    ///
    /// fjall also seals memtables itself, but only at four times the size, and not safely. With
    /// each write to a full memtable, it adds a message to the bounded queue of its worker. While
    /// the worker merges tables, the queue fills up. The worker also adds messages to this queue,
    /// and then waits for itself forever. After that, no memtable is written any more, and memory
    /// and journal grow without limit.
    fn rotate_memtable(&self, bytes: u64) -> Result<(), StoreError> {
        let is_full = match self.keyspace.sealed_memtable_count() {
            0..MEMTABLES_WAITING => bytes >= self.options.memtable_bytes,
            _ => bytes >= 2 * self.options.memtable_bytes,
        };
        // If two shards get here at the same time, only one of them seals it.
        if is_full && self.memtable_bytes.compare_exchange(bytes, 0, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let garbage = oldest_version(&self.keyspace);
            self.keyspace.rotate_memtable().map_err(|error| self.write_failed(error))?;
            self.reclaimer.reclaim(garbage);
            self.writeback.hint(Hint::Table);
        }
        Ok(())
    }

    /// Explains a failed write. After an error while it wrote or merged tables, fjall refuses all
    /// writes, but does not return the error. Then, reading everything shows whether a file is
    /// damaged.
    fn write_failed(&self, error: fjall::Error) -> StoreError {
        if !matches!(error, fjall::Error::Poisoned) {
            return failed(error);
        }
        let find_damage = || match self.keyspace.iter().find_map(|pair| pair.into_inner().err()) {
            Some(error) => failed(error),
            None => StoreError::Failed("the engine could not write or merge its tables".to_owned()),
        };
        self.stopped.get_or_init(find_damage).clone()
    }

    /// Returns the approximate size of the keys and values that are only in memory and in the
    /// journal, but in no table yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.database.write_buffer_size()
    }
}

/// A view of the store, which later writes do not change.
pub struct LsmView {
    snapshot: Snapshot,
    keyspace: Keyspace,
}

impl Read for LsmView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.snapshot.get(&self.keyspace, key).map_err(failed)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        walk(self.snapshot.range(&self.keyspace, start..end), reverse, visit)
    }
}

impl Read for LsmStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.keyspace.get(key).map_err(failed)?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if start >= end {
            return Ok(());
        }
        walk(self.keyspace.range(start..end), reverse, visit)
    }
}

impl Store for LsmStore {
    type View = LsmView;

    fn view(&self) -> LsmView {
        LsmView { snapshot: self.database.snapshot(), keyspace: self.keyspace.clone() }
    }

    fn write(&mut self, writes: WriteSet) -> Result<(), StoreError> {
        let mut batch = self.database.batch();
        let mut bytes = 0;
        for (key, change) in writes.changes {
            bytes += (key.len() + change.as_ref().map_or(0, Bytes::len)) as u64 + RECORD_OVERHEAD_BYTES;
            if key.is_empty() || key.len() > ENGINE_KEY_BYTES_MAX {
                return Err(StoreError::Failed(format!("a key of {} bytes cannot be kept", key.len())));
            }
            match change {
                Some(value) => batch.insert(&self.keyspace, &key[..], &value[..]),
                None => batch.remove(&self.keyspace, &key[..]),
            }
        }
        batch.commit().map_err(|error| self.write_failed(error))?;
        let before = self.memtable_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before % WRITEBACK_BYTES + bytes >= WRITEBACK_BYTES {
            self.writeback.hint(Hint::Journal);
        }
        self.rotate_memtable(before + bytes)
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.database.persist(PersistMode::SyncData).map_err(|error| self.write_failed(error))
    }
}

fn walk(
    mut pairs: Iter,
    reverse: bool,
    visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    while let Some(pair) = if reverse { pairs.next_back() } else { pairs.next() } {
        let (key, value) = pair.into_inner().map_err(failed)?;
        if visit(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value)).is_break() {
            return Ok(());
        }
    }
    Ok(())
}

fn failed(error: fjall::Error) -> StoreError {
    use fjall::Error;
    // An error of the system is judged by its kind. All other errors are about the data.
    let cause = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    let system = cause.filter_map(|cause| cause.downcast_ref::<io::Error>()).last();
    let is_damage = match (&error, system) {
        (Error::Io(system), _) | (_, Some(system)) => is_of_content(system.kind()),
        (Error::Poisoned | Error::KeyspaceDeleted | Error::Locked, None) => false,
        (_, None) => true,
    };
    if is_damage { StoreError::Damaged(error.to_string()) } else { StoreError::Failed(error.to_string()) }
}

/// Returns whether an error is about the content of the store: files are missing, unexpected, too
/// short or invalid. Otherwise, the disk is full or does not respond.
fn is_of_content(kind: ErrorKind) -> bool {
    use ErrorKind::{AlreadyExists, InvalidData, InvalidInput, IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    matches!(kind, NotFound | AlreadyExists | UnexpectedEof | InvalidData | InvalidInput | IsADirectory | NotADirectory)
}
