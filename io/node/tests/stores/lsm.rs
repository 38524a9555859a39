//! Tests that only apply to the LSM engine.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::store::{Read, Store, StoreError, WriteSet, contract};
use drey_node::store::{LsmOptions, LsmStore};
use tempfile::TempDir;

use super::batches::{batch, expected};
use super::{Engine, Lsm, one, pairs};

#[test]
fn keeps_the_contract_while_it_flushes_and_compacts() {
    let directory = TempDir::new().unwrap();
    let mut count = 0;
    contract::check(|| {
        count += 1;
        // The buffers are so small that a few batches fill one.
        let options = LsmOptions { buffer_bytes: 1 << 10, cache_bytes: 1 << 20, ..LsmOptions::default() };
        LsmStore::open(&directory.path().join(count.to_string()), options).unwrap()
    });
}

#[test]
fn a_value_is_in_memory_after_it_was_written_or_read() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    for (value, was_read) in [("old", false), ("new", true)] {
        store.write(one("k", value)).unwrap();
        assert_eq!(store.get_from_memory(b"k"), Some(Some(value.into())));
        store.persist().unwrap();
        assert_eq!(store.get_from_memory(b"k"), was_read.then(|| Some(value.into())));
        assert_eq!(store.get(b"k").unwrap(), Some(value.into()));
        assert_eq!(store.get_from_memory(b"k"), Some(Some(value.into())));
    }
}

/// Each batch sets a few keys to its own number, and removes others. Readers of old and new views
/// race with the writer, which reads as the applier does.
#[test]
fn no_cache_serves_a_stale_value_to_racing_threads() {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    const KEYS: u64 = 23;
    const BATCHES_MIN: u64 = 2_000;
    const READS_MIN: u64 = 300;
    let key = |number: u64| Bytes::from(format!("k{:02}", number % KEYS));
    let directory = TempDir::new().unwrap();
    let options = LsmOptions { buffer_bytes: 256 << 10, ..LsmOptions::default() };
    let mut store = LsmStore::open(directory.path(), options).unwrap();
    let mut model = BTreeMap::<Bytes, Bytes>::new();
    let published = Mutex::new(Arc::new((store.view(), model.clone())));
    let (has_ended, reads) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let read = |passes: u64| {
            while !has_ended.load(Ordering::Relaxed) {
                let state = Arc::clone(&published.lock().unwrap());
                let (view, model) = &*state;
                for key in (0..passes * KEYS).map(key) {
                    assert_eq!(view.get(&key).unwrap().as_ref(), model.get(&key), "{key:?} of a view");
                }
                assert_eq!(&pairs(view), model);
                reads.fetch_add(1, Ordering::Relaxed);
                std::thread::yield_now();
            }
        };
        let readers = [1, 3, 30].map(|passes| scope.spawn(move || read(passes)));
        let writer = scope.spawn(|| {
            let readers = readers;
            let goes_on = |batch: &u64| {
                let is_enough = *batch >= BATCHES_MIN && reads.load(Ordering::Relaxed) >= READS_MIN;
                !is_enough && !readers.iter().any(|reader| reader.is_finished())
            };
            for batch in (0..).take_while(goes_on) {
                let value = Some(Bytes::from(batch.to_string()));
                let changes = [(key(batch * 7), None), (key(batch * 3), value.clone()), (key(batch), value)];
                let writes = WriteSet { changes: changes.into() };
                for (key, change) in writes.changes.clone() {
                    match change {
                        Some(value) => model.insert(key, value),
                        None => model.remove(&key),
                    };
                }
                store.write(writes).unwrap();
                match batch % 100 {
                    0 => store.begin_persist().unwrap(),
                    50 => store.persist().unwrap(),
                    _ => {}
                }
                *published.lock().unwrap() = Arc::new((store.view(), model.clone()));
                for key in (batch..batch + 5).map(key) {
                    assert_eq!(store.get(&key).unwrap().as_ref(), model.get(&key), "{key:?} after batch {batch}");
                }
            }
        });
        let written = writer.join();
        has_ended.store(true, Ordering::Relaxed);
        written.unwrap();
    });
}

#[test]
fn a_key_that_the_engine_cannot_take_is_an_error() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    store.write(one("k", "v")).unwrap();
    for key in [Bytes::new(), Bytes::from(vec![1; 65_536])] {
        let mut batch = one("k", "changed");
        batch.changes.insert(key.clone(), None);
        assert!(store.write(batch).is_err());
    }
    assert_eq!(pairs(&store), [("k".into(), "v".into())].into(), "nothing of a refused batch is written");
    store.write(one("k", "later")).unwrap();
    store.persist().unwrap();
    drop(store);
    assert_eq!(pairs(&Lsm::open(directory.path()).unwrap()), [("k".into(), "later".into())].into());
}

fn made() -> TempDir {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    store.write(one("k", "v")).unwrap();
    store.persist().unwrap();
    directory
}

pub(super) fn is_damage(directory: &Path, what: &str) {
    match Lsm::open(directory) {
        Ok(_) => panic!("it opened, though {what}"),
        Err(error) => assert!(matches!(error, StoreError::Damaged(_)), "{what}: {error}"),
    }
}

/// fjall would replace it by an empty one, without an error.
#[test]
fn a_keyspace_that_lost_its_files_is_damage() {
    let keyspaces = |directory: &TempDir| {
        let entries = fs::read_dir(directory.path().join("keyspaces")).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    };
    for number in 0..keyspaces(&made()).len() {
        let directory = made();
        let lost = keyspaces(&directory).swap_remove(number);
        fs::remove_file(lost.join("current")).unwrap();
        is_damage(directory.path(), "the marker of a keyspace is gone");
        fs::remove_dir_all(&lost).unwrap();
        is_damage(directory.path(), "a keyspace is gone");
    }
}

/// fjall would create a new one, and hide the data in the tables.
#[test]
fn a_missing_journal_is_damage() {
    let directory = made();
    fs::remove_file(directory.path().join("0.jnl")).unwrap();
    is_damage(directory.path(), "there is no journal");
}

/// Returns a batch of one pair. The keys are spread over the whole range, so that each table
/// overlaps with all others.
fn spread(number: u64) -> WriteSet {
    let hash = |seed: u64| (number + seed).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    // The engine cannot compress the value.
    let value: Vec<u8> = (0..60).flat_map(hash).collect();
    WriteSet { changes: [(Bytes::copy_from_slice(&hash(0)), Some(value.into()))].into() }
}

fn tables(store: &Path) -> BTreeSet<PathBuf> {
    fs::read_dir(store.join("keyspaces/1/tables")).unwrap().map(|table| table.unwrap().path()).collect()
}

pub(super) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "waited for a minute until {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn buffers_and_uncompacted_tables_are_bounded() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open_busy(directory.path());
    let (mut most_bytes, mut most_tables) = (0, 0);
    for number in 0..30_000 {
        store.write(spread(number)).unwrap();
        most_bytes = most_bytes.max(store.buffered_bytes());
        if number.is_multiple_of(100) {
            most_tables = most_tables.max(tables(directory.path()).len());
        }
    }
    // One buffer is filled while another is flushed.
    assert!((100 << 10..202 << 10).contains(&most_bytes), "{most_bytes} bytes were in memory");
    assert!(most_tables < 40, "{most_tables} tables after about 180 flushes");
    assert_eq!(pairs(&store).len(), 30_000);
}

#[test]
fn a_background_persist_covers_all_earlier_batches() {
    let directory = TempDir::new().unwrap();
    // Each third batch fills the buffer, so a persist may begin before, during or with a flush.
    let options = LsmOptions { buffer_bytes: 80 << 10, ..LsmOptions::default() };
    let mut last = 0;
    for batches in 0..8 {
        let mut store = LsmStore::open(directory.path(), options).unwrap();
        (last + 1..=last + batches).for_each(|number| store.write(batch(number)).unwrap());
        last += batches;
        store.begin_persist().unwrap();
        wait_until("the persist ends", || !store.is_persisting().unwrap());
        // Another handle only sees the tables.
        assert!(pairs(&store.handle()) == expected(last), "after {batches} batches");
    }
}

#[test]
fn an_old_buffer_is_flushed_if_the_disk_has_space() {
    for (age_s, reserve_bytes, is_flushed) in [(3_600, 0, false), (0, 0, true), (0, u64::MAX, false)] {
        let directory = TempDir::new().unwrap();
        let options = LsmOptions { buffer_age: Duration::from_secs(age_s), reserve_bytes, ..LsmOptions::default() };
        let mut store = LsmStore::open(directory.path(), options).unwrap();
        store.write(one("k", "v")).unwrap();
        store.maintain().unwrap();
        // A flush in progress ends before the store closes.
        drop(store);
        assert_eq!(pairs(&Lsm::open(directory.path()).unwrap()).len(), usize::from(is_flushed));
    }
}

/// Otherwise, a node with few writes would rewrite its first level every few minutes.
#[test]
fn small_flushes_are_only_compacted_with_each_other() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    (0..20_000).for_each(|number| store.write(spread(number)).unwrap());
    store.persist().unwrap();
    let large = tables(directory.path());
    for number in 0..40 {
        store.write(spread(number)).unwrap();
        store.write(spread(20_000 + number)).unwrap();
        store.persist().unwrap();
    }
    wait_until("the small tables are compacted", || tables(directory.path()).len() <= large.len() + 4);
    let all = tables(directory.path());
    assert!(all.is_superset(&large), "{large:?} became {all:?}");
    drop(store);
    let store = Lsm::open(directory.path()).unwrap();
    assert!(
        (0..20_040).flat_map(|number| spread(number).changes).all(|(key, value)| store.get(&key).unwrap() == value)
    );
}

#[test]
fn compacted_tables_are_deleted_when_no_view_needs_them() {
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open(directory.path()).unwrap();
    let mut last = 0;
    let mut flush = |store: &mut LsmStore, times| {
        for _ in 0..times {
            last += 1;
            store.write(batch(last)).unwrap();
            store.persist().unwrap();
        }
    };
    flush(&mut store, 2);
    let view = store.view();
    let needed = tables(directory.path());
    flush(&mut store, 20);
    assert!(pairs(&view) == expected(2) && tables(directory.path()).is_superset(&needed));
    drop(view);
    store.maintain().unwrap();
    wait_until("the tables are deleted", || {
        let left = tables(directory.path());
        left.len() <= 5 && left.is_disjoint(&needed)
    });
}

#[test]
fn damage_that_is_found_while_tables_are_compacted_is_reported() {
    const KEYS: u64 = 2_000;
    let directory = TempDir::new().unwrap();
    let mut store = Lsm::open_busy(directory.path());
    let mut write = |number: u64| store.write(spread(number));
    (0..KEYS).for_each(|number| write(number).unwrap());
    let mut damaged = 0;
    let error = (KEYS..100 * KEYS).find_map(|number| {
        // Tables are replaced all the time, so this damages each one that there is.
        if number.is_multiple_of(KEYS) {
            damaged += damage_tables(directory.path());
        }
        write(number).err()
    });
    assert!(damaged > 0, "there are no tables");
    assert!(matches!(error, Some(StoreError::Damaged(_))), "{error:?}");
}

/// Changes some bytes in each table. Returns their number.
fn damage_tables(store: &Path) -> usize {
    let damage = |path: &Path| {
        let file = fs::OpenOptions::new().write(true).open(path)?;
        file.write_all_at(&[0xa5; 64], file.metadata()?.len() / 3)
    };
    // A compaction may delete a table in the meantime.
    tables(store).iter().filter(|table| damage(table).is_ok()).count()
}
