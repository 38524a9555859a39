//! Cuts the power of the engine `lsm` after each write, sync, rename and deletion that it makes.
//!
//! A child process writes seeded batches through two handles. The test replays its system calls on a
//! [model of the disk](super::traced_disk), opens what a cut leaves after each, and compares that with the batches.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use drey_core::format::FORMAT;
use drey_core::store::{Store, WriteSet};
use drey_node::store::{LsmOptions, LsmStore};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::crashes::files;
use super::lsm::wait_until;
use super::pairs;
use super::traced_disk::{TracedDisk, trace};
use crate::child_process::{is_child, this_test};

const HANDLES: usize = 2;
const BATCHES: usize = 48;
const KEYS: usize = 200;

fn random_numbers(seed: u64) -> impl FnMut(usize) -> usize {
    let mut count = 0_u64;
    move |bound| {
        count += 1;
        xxh3_64_with_seed(&count.to_le_bytes(), seed) as usize % bound
    }
}

/// Returns the batches of a handle. The last one deletes most keys, which leaves garbage.
fn batches(seed: u64, handle: usize) -> Vec<WriteSet> {
    let mut below = random_numbers(seed << 8 | handle as u64);
    let key = |number: usize| Bytes::from(format!("{number:03}/{handle}"));
    let batch = |number: usize| {
        let mut changes = BTreeMap::from([(format!("count/{handle}").into(), Some(number.to_string().into()))]);
        for _ in 0..16 {
            let words = [0, 10, 600, 1_500][below(4)];
            let value = (0..words).flat_map(|_| below(usize::MAX).to_le_bytes()).collect();
            changes.insert(key(below(KEYS)), (words > 0).then_some(value));
        }
        if number == BATCHES {
            changes.extend((0..KEYS).filter(|number| number % 16 > 0).map(|number| (key(number), None)));
        }
        WriteSet { changes }
    };
    (1..=BATCHES).map(batch).collect()
}

fn write_batches(directory: &Path, seed: u64) {
    let store = LsmStore::open(directory, LsmOptions::default()).unwrap();
    let write = |handle: usize, mut store: LsmStore| {
        for (batch, number) in batches(seed, handle).into_iter().zip(1..) {
            store.write(batch).unwrap();
            if number == BATCHES / 2 {
                // From now on, flushes and compactions migrate the store to separated values.
                store.note_format(FORMAT);
            }
            if number % 4 == 0 {
                store.persist().unwrap();
                println!("persisted {handle} {number}");
            }
        }
        wait_until("the garbage is removed", || {
            store.maintain().unwrap();
            let tables = std::fs::read_dir(directory.join("keyspaces/1/tables")).unwrap();
            tables.filter_map(|table| Some(table.ok()?.metadata().ok()?.len())).sum::<u64>() < 5 << 18
        });
    };
    std::thread::scope(|scope| {
        for handle in 0..HANDLES {
            let store = store.handle();
            scope.spawn(move || write(handle, store));
        }
    });
}

/// Checks that each handle has the state after one of its batches, and has lost none that was persisted.
fn check(directory: &Path, batches: &[Vec<WriteSet>], persisted: [usize; HANDLES], when: &str) {
    let store = LsmStore::open(directory, LsmOptions::default()).unwrap_or_else(|error| panic!("{when}: {error}"));
    let found = pairs(&store);
    let mut model = BTreeMap::new();
    for (handle, batches) in batches.iter().enumerate() {
        let count = found.get(format!("count/{handle}").as_bytes());
        let count = count.map_or(0, |count| str::from_utf8(count).unwrap().parse().unwrap());
        assert!(count >= persisted[handle], "{when}: handle {handle} has {count} batches of {persisted:?}");
        model.extend(batches[..count].iter().flat_map(|batch| batch.changes.clone()));
    }
    let model = model.into_iter().filter_map(|(key, change)| Some((key, change?)));
    assert!(found.into_iter().eq(model), "{when}: the data differs");
}

fn cut_everywhere(seed: u64) {
    let lived = TempDir::new().unwrap();
    let root = lived.path().canonicalize().unwrap();
    drop(LsmStore::open(&root, LsmOptions::default()).unwrap());
    let mut disk = TracedDisk::of(&root);
    let batches: Vec<_> = (0..HANDLES).map(|handle| batches(seed, handle)).collect();
    let mut below = random_numbers(seed);
    let mut persisted = [0; HANDLES];
    let mut cuts = BTreeMap::<String, usize>::new();
    let calls = trace(this_test().env("DREY_TEST_STORE", &root).env("DREY_TEST_SEED", seed.to_string()));
    for (number, call) in calls.into_iter().enumerate() {
        let said = call.strings.last().and_then(|data| str::from_utf8(data).ok()?.strip_prefix("persisted "));
        if let Some((handle, batch)) = said.and_then(|said| said.trim().split_once(' ')) {
            persisted[handle.parse::<usize>().unwrap()] = batch.parse().unwrap();
        } else if !disk.apply(&call) {
            continue;
        }
        let left = TempDir::new_in("/dev/shm").unwrap();
        disk.cut_power(left.path(), &mut below);
        check(left.path(), &batches, persisted, &format!("seed {seed}, after call {number} ({})", call.name));
        *cuts.entry(call.name).or_default() += 1;
    }
    assert_eq!(persisted, [BATCHES; HANDLES]);
    assert!(disk.present() == files(&root), "the model of the disk has missed a change");
    println!("seed {seed}: cuts after {cuts:?}");
}

#[test]
#[ignore = "needs strace; .ci/full runs it"]
fn a_power_cut_after_any_call_loses_nothing_persisted() {
    let variable = |name| std::env::var(name).unwrap();
    if is_child() {
        return write_batches(variable("DREY_TEST_STORE").as_ref(), variable("DREY_TEST_SEED").parse().unwrap());
    }
    (0..3).for_each(cut_everywhere);
}
