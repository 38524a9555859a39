//! Tests of the engine that need its inner parts, and what they share.

#[cfg(target_os = "linux")]
mod large_stores;
mod memory;
mod outlines;
mod separated_values;
mod slow_flushes;
mod small_disk;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compaction::Compactor;
use super::*;
use crate::metrics::usage::disk_bytes;

const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 8 * MIB;

struct SmallDisk {
    directory: TempDir,
    size: Arc<AtomicU64>,
    /// The least free space that the store has seen.
    least_free: Arc<AtomicU64>,
}

impl SmallDisk {
    fn new(size: u64) -> SmallDisk {
        let (size, least_free) = (Arc::new(size.into()), Arc::new(u64::MAX.into()));
        SmallDisk { directory: TempDir::new().unwrap(), size, least_free }
    }

    fn used(&self) -> u64 {
        disk_bytes(self.directory.path())
    }

    fn leave_free(&self, bytes: u64) {
        self.size.store(self.used() + bytes, Ordering::Relaxed);
    }

    fn tree(&self) -> Tree {
        let (path, size, least) = (self.directory.path().to_owned(), self.size.clone(), self.least_free.clone());
        let measure = move || {
            let free = size.load(Ordering::Relaxed).saturating_sub(disk_bytes(&path));
            least.fetch_min(free, Ordering::Relaxed);
            free
        };
        open::tree(self.directory.path(), options(), Verify::Everything, DiskBudget::new(measure, RESERVE_BYTES))
            .unwrap()
    }

    fn store(&self) -> LsmStore {
        LsmStore::start(self.tree(), options()).unwrap()
    }
}

fn options() -> LsmOptions {
    LsmOptions { reserve_bytes: RESERVE_BYTES, ..LsmOptions::default() }
}

type Pairs = BTreeMap<Bytes, Bytes>;

/// Keys with adjacent numbers are far apart, so that each flush overlaps with all others.
fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes())
}

/// Returns a value that cannot be compressed.
fn value(seed: u64, bytes: u64) -> Bytes {
    (0..bytes / 8).flat_map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed).to_le_bytes()).collect()
}

fn pairs(store: &impl Read) -> Pairs {
    let mut pairs = Pairs::new();
    let mut add = |key: Bytes, value: Bytes| {
        assert_eq!(store.get(&key).unwrap().as_ref(), Some(&value));
        pairs.insert(key, value);
        ControlFlow::Continue(())
    };
    store.scan(b"", &[0xff; 9], false, &mut add).unwrap();
    pairs
}

/// A tree without threads, and the data that it must have.
struct Driven {
    tree: Arc<Tree>,
    compactor: Compactor,
    expected: Pairs,
}

impl Driven {
    fn on(disk: &SmallDisk) -> Driven {
        let tree = Arc::new(disk.tree());
        tree.note_maintained();
        Driven { tree, compactor: Compactor::default(), expected: Pairs::new() }
    }

    fn separating_if(self, separates_values: bool) -> Driven {
        if separates_values {
            self.tree.raise_format(drey_core::format::FORMAT);
        }
        self
    }

    fn flush(&mut self, changes: impl Iterator<Item = (u64, Option<Bytes>)>) {
        self.flush_keys(changes.map(|(number, change)| (key(number), change)));
    }

    fn flush_keys(&mut self, changes: impl Iterator<Item = (Bytes, Option<Bytes>)>) {
        let mut buffer = Buffer::default();
        for (key, change) in changes {
            buffer.insert(&key, change.clone());
            match change {
                Some(value) => self.expected.insert(key, value),
                None => self.expected.remove(&key),
            };
        }
        self.tree.flush(&buffer).unwrap();
    }

    /// Adds `mebibytes` of values of this size, one in each flush.
    fn fill(&mut self, mebibytes: u64, value_bytes: u64) -> u64 {
        let count = MIB / value_bytes;
        for flush in 0..mebibytes {
            self.flush((flush * count..(flush + 1) * count).map(|number| (number, Some(value(number, value_bytes)))));
            self.work();
        }
        mebibytes * count
    }

    /// Does all work that is due, without its pauses. Returns the number of its pieces.
    fn work(&mut self) -> usize {
        self.compactor.end_pauses();
        std::iter::repeat_with(|| self.compactor.work(&self.tree, || ()).unwrap()).take_while(|more| *more).count()
    }

    fn check(&self) {
        assert!(pairs(&self.tree.latest(Detail::Values)) == self.expected);
    }
}

/// Returns a counter of the calling thread, such as `wchar` or `syscr`: see proc_pid_io(5).
#[cfg(target_os = "linux")]
fn io_of_thread(name: &str) -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap().parse().unwrap()
}
