//! The store in which a backup is replayed. Nothing in it has to survive a crash.
//!
//! Most bytes of a large backup are the large values of its base, and each is read about once. They stay in spare
//! memory, and the rest goes to one file without a name, which is never synced. The engine gets their places. The
//! values of later entries stay in the engine, because only that frees the space of overwritten ones.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, Bytes};
use drey_core::store::{Read, Store, StoreError, Visit, WriteSet};
use drey_node::store::{LsmOptions, LsmStore, LsmView};
use xxhash_rust::xxh3::xxh3_64;

/// A smaller value is not worth a system call.
const VALUE_BYTES_MIN: usize = 1 << 10;
const WRITTEN_AT_ONCE_BYTES: usize = 256 << 10;

/// A scratch store, or a view of it.
pub(crate) struct ScratchStore<E = LsmStore> {
    engine: E,
    values: Arc<Values>,
    /// The size of the file, until the base is complete. The installation of the base is the first persist.
    end: Option<u64>,
}

struct Values {
    memory: Mutex<Memory>,
    file: File,
    /// The start of each place: `mark | index u64` in memory, or `mark | offset u64 | length u64 | checksum u64`. It is
    /// random, so no value has it.
    mark: Vec<u8>,
}

struct Memory {
    values: Vec<Bytes>,
    left_bytes: u64,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(error.to_string())
}

impl ScratchStore {
    pub(crate) fn create(directory: &Path, memory_bytes: u64) -> Result<ScratchStore, StoreError> {
        let engine = LsmStore::open(directory, LsmOptions::default())?;
        let mark = [0, 1].map(|half| RandomState::new().hash_one(half).to_be_bytes()).concat();
        let memory = Mutex::new(Memory { values: Vec::new(), left_bytes: memory_bytes });
        let values = Values { memory, file: tempfile::tempfile_in(directory).map_err(failed)?, mark };
        Ok(ScratchStore { engine, values: Arc::new(values), end: Some(0) })
    }
}

impl Values {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the large values of a batch by their places.
    fn append(&self, batch: &mut WriteSet, end: &mut u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        let start = *end;
        let mut file = BufWriter::with_capacity(WRITTEN_AT_ONCE_BYTES, &self.file);
        let mut memory = self.memory();
        for value in batch.changes.values_mut().flatten().filter(|value| value.len() >= VALUE_BYTES_MIN) {
            if let Some(left_bytes) = memory.left_bytes.checked_sub(value.len() as u64) {
                let index = memory.values.len() as u64;
                memory.left_bytes = left_bytes;
                // The value itself would keep its whole object in memory.
                memory.values.push(Bytes::copy_from_slice(value));
                *value = [&self.mark[..], &index.to_be_bytes()].concat().into();
                continue;
            }
            file.write_all(value)?;
            let place = [*end, value.len() as u64, xxh3_64(value)].map(u64::to_be_bytes);
            *end += value.len() as u64;
            *value = [&self.mark, place.as_flattened()].concat().into();
        }
        file.flush()?;
        // This starts the writeback, while the disk is idle. Later, the syncs of a node on the same disk would wait for
        // it.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&self.file, start, None, rustix::fs::Advice::DontNeed);
        Ok(())
    }

    /// Returns the value at a place, or none if the engine has the value itself.
    fn load(&self, stored: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Some(mut place) = stored.strip_prefix(&self.mark[..]) else { return Ok(None) };
        if place.len() == size_of::<u64>() {
            return Ok(Some(self.memory().values[place.get_u64() as usize].clone()));
        }
        let offset = place.get_u64();
        let mut value = vec![0; place.get_u64() as usize];
        self.file.read_exact_at(&mut value, offset).map_err(failed)?;
        if xxh3_64(&value) != place.get_u64() {
            return Err(StoreError::Damaged("a value does not match its checksum".to_owned()));
        }
        Ok(Some(value.into()))
    }
}

impl<E: Read> Read for ScratchStore<E> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.engine.get(key)?.map(|stored| Ok(self.values.load(&stored)?.unwrap_or(stored))).transpose()
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.scan_borrowed(start, end, reverse, &mut |key, value| visit(key.to_vec().into(), value.to_vec().into()))
    }

    fn scan_borrowed(&self, start: &[u8], end: &[u8], reverse: bool, visit: Visit<'_>) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        self.engine.scan_borrowed(start, end, reverse, &mut |key, stored| match self.values.load(stored) {
            Ok(value) => visit(key, value.as_deref().unwrap_or(stored)),
            Err(error) => {
                outcome = Err(error);
                ControlFlow::Break(())
            }
        })?;
        outcome
    }
}

impl Store for ScratchStore {
    type View = ScratchStore<LsmView>;

    fn view(&self) -> Self::View {
        ScratchStore { engine: self.engine.view(), values: Arc::clone(&self.values), end: None }
    }

    fn write(&mut self, mut batch: WriteSet) -> Result<(), StoreError> {
        if let Some(end) = &mut self.end {
            self.values.append(&mut batch, end).map_err(failed)?;
        }
        self.engine.write(batch)
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.end = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_large_values_of_the_base_that_exceed_the_memory_go_to_the_file_and_damage_there_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = ScratchStore::create(directory.path(), 1_600).unwrap();
        let pairs = [("a", 2_000), ("b", 10), ("bb", 700), ("c", 3_000), ("d", 5_000)];
        let pairs = pairs.map(|(key, bytes)| (Bytes::from(key), Bytes::from(key.repeat(bytes))));
        for (key, value) in pairs.clone() {
            if key == "d" {
                store.persist().unwrap();
            }
            store.write(WriteSet { changes: [(key, Some(value))].into() }).unwrap();
        }
        assert_eq!(store.values.file.metadata().unwrap().len(), 5_000);
        let mut found = Vec::new();
        let mut visit = |key, value| {
            found.push((key, value));
            ControlFlow::Continue(())
        };
        store.view().scan(b"a", b"z", false, &mut visit).unwrap();
        store.values.file.write_all_at(b"x", 2_000).unwrap();
        assert!(matches!(store.scan(b"c", b"z", false, &mut visit), Err(StoreError::Damaged(_))));
        assert!(found == pairs && store.get(b"a").unwrap().unwrap() == pairs[0].1 && store.get(b"c").is_err());
    }
}
