//! Tests of the stores of earlier versions, which wrote each batch to fjall's journal.

use std::fs;
use std::path::Path;

use drey_core::store::{Read, Store, WriteSet};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use tempfile::TempDir;

use super::batches::batch;
use super::crashes::{after_power_cuts, copy, last_batch};
use super::lsm::is_damage;
use super::{Engine, Lsm, one, pairs};

const BATCHES: usize = 10;

/// A store as an earlier version wrote it.
struct Journaled(Keyspace, Database);

impl Journaled {
    fn open(directory: &Path) -> Journaled {
        let database = Database::builder(directory).worker_threads(1).open().unwrap();
        Journaled(database.keyspace("drey", KeyspaceCreateOptions::default).unwrap(), database)
    }

    fn write(&self, writes: WriteSet) {
        let mut batch = self.1.batch();
        for (key, change) in writes.changes {
            match change {
                Some(value) => batch.insert(&self.0, &key[..], &value[..]),
                None => batch.remove(&self.0, &key[..]),
            }
        }
        batch.commit().unwrap();
    }
}

/// Returns a store of [`BATCHES`] batches with one pair each in one journal, and the size of each
/// batch there.
fn made() -> (TempDir, usize) {
    let directory = TempDir::new().unwrap();
    let store = Journaled::open(directory.path());
    (0..BATCHES).for_each(|number| store.write(one(&number.to_string(), "value")));
    let bytes = fs::read(directory.path().join("0.jnl")).unwrap();
    (directory, (bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1) / BATCHES)
}

#[test]
fn earlier_and_present_versions_take_turns_with_a_store() {
    let directory = TempDir::new().unwrap();
    for first in [1, 7, 13] {
        let earlier = Journaled::open(directory.path());
        (first..first + 3).for_each(|number| earlier.write(batch(number)));
        drop(earlier);
        assert_eq!(last_batch::<Lsm>(directory.path()), first + 2);
        assert_eq!(fs::metadata(directory.path().join("0.jnl")).unwrap().len(), 0);

        let mut present = Lsm::open(directory.path()).unwrap();
        (first + 3..first + 6).for_each(|number| present.write(batch(number)).unwrap());
        present.persist().unwrap();
        drop(present);
        let count = Journaled::open(directory.path()).0.get("count").unwrap().unwrap();
        assert_eq!(*count, *(first + 5).to_string().as_bytes());
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_power_cut_loses_no_synced_batch_whatever_blocks_were_written() {
    let [lived, synced, unsynced] = [(); 3].map(|()| TempDir::new().unwrap());
    let store = Journaled::open(lived.path());
    (1..=20).for_each(|number| store.write(batch(number)));
    store.1.persist(PersistMode::SyncData).unwrap();
    copy(lived.path(), synced.path());
    (21..=40).for_each(|number| store.write(batch(number)));
    copy(lived.path(), unsynced.path());
    let seen = after_power_cuts::<Lsm>(&synced, &unsynced);
    assert!(seen.len() > 5 && seen.iter().all(|last| (20..=40).contains(last)), "{seen:?}");
}

/// fjall treats damage as the end of a journal, and then reads the next journal.
#[test]
fn damage_in_a_journal_with_another_behind_it_is_not_passed_over() {
    let (directory, batch_bytes) = made();
    let path = |number: u64| directory.path().join(format!("{number}.jnl"));
    // This is the state if a second journal was begun after half of the batches.
    let bytes = fs::read(path(0)).unwrap();
    let (first, second) = bytes.split_at(batch_bytes * BATCHES / 2);
    fs::write(path(0), first).unwrap();
    fs::write(path(1), second).unwrap();
    let whole = TempDir::new().unwrap();
    copy(directory.path(), whole.path());
    assert_eq!(pairs(&Lsm::open(whole.path()).unwrap()).len(), BATCHES);
    assert!(!whole.path().join("0.jnl").exists(), "the older journal is deleted");
    let mut broken = first.to_vec();
    broken[batch_bytes * 3 / 2] ^= 1;
    fs::write(path(0), broken).unwrap();
    is_damage(directory.path(), "a sealed journal has a hole");
    fs::write(path(0), first).unwrap();
    fs::rename(path(1), path(2)).unwrap();
    is_damage(directory.path(), "a journal is missing in between");
}

/// fjall has no checksum for it. A batch with a lower number would seem to be in a table already,
/// and one with a higher number would seem newer than all later batches.
#[test]
fn a_batch_whose_sequence_number_does_not_rise_is_broken() {
    /// START, and the count of items.
    const NUMBER_AT: usize = 1 + 4;
    for flipped in [NUMBER_AT, NUMBER_AT + 6] {
        let (directory, batch_bytes) = made();
        let journal = directory.path().join("0.jnl");
        let mut bytes = fs::read(&journal).unwrap();
        bytes[4 * batch_bytes + flipped] ^= 0x0f;
        fs::write(&journal, bytes).unwrap();
        let store = Lsm::open(directory.path()).unwrap();
        let kept = pairs(&store).len();
        assert!((4..=5).contains(&kept), "what is behind it is not read: {kept}");
        assert!(
            (0..kept).all(|number| store.get(number.to_string().as_bytes()).unwrap().is_some()),
            "all before it is"
        );
    }
}
