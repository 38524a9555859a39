//! Spills change no result, and a crash behind any of their batches leaves whole entries.

use std::cell::Cell;
use std::ops::ControlFlow;

use drey_types::name::KeyRange;
use drey_types::store::{Outline, Read, StoreError, VisitOutline, WriteSet};
use proptest::collection::vec;
use proptest::prelude::*;

use super::strategies::stamped_entries;
use super::*;
use crate::MemoryBounds;
use crate::outlines::header_len;
use crate::pending::Writable;

const LARGE_VALUE_BYTES: usize = 100;

/// A store that keeps its large values apart from their keys, and counts how many of them it loads.
struct Separating<'a>(&'a mut MemoryStore, Cell<usize>);

impl Separating<'_> {
    fn count(&self, value: &[u8]) {
        self.1.update(|loads| loads + usize::from(value.len() >= LARGE_VALUE_BYTES));
    }
}

fn outlined_len(key: &[u8], value: &[u8]) -> usize {
    if value.len() < LARGE_VALUE_BYTES { value.len() } else { header_len(key, value) }
}

impl Read for Separating<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.get(key)?.inspect(|value| self.count(value)))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.0.scan(start, end, reverse, &mut |key, value| {
            self.count(&value);
            visit(key, value)
        })
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        Ok(self.0.get(key)?.map(|value| Outline { start: value.slice(..outlined_len(key, &value)), len: value.len() }))
    }

    fn scan_outlines(&self, start: &[u8], end: &[u8], reverse: bool, visit: VisitOutline) -> Result<(), StoreError> {
        self.0.scan_borrowed(start, end, reverse, &mut |key, value| {
            visit(key, Outline { start: &value[..outlined_len(key, value)], len: value.len() })
        })
    }
}

impl Writable for Separating<'_> {
    fn write_batch(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        self.0.write(batch)
    }
}

fn numbered(number: usize) -> Key {
    key(&format!("{number:03}"))
}

fn put_op(number: usize, value_bytes: usize) -> BatchOp {
    BatchOp::Put { key: numbered(number), value: vec![b'v'; value_bytes].into(), ttl_ms: None }
}

fn delete_op(first: usize, count: usize) -> BatchOp {
    let [start, end] = [first, first + count].map(|number| Some(numbered(number).as_bytes().clone()));
    BatchOp::DeleteRange { range: KeyRange::new(start, end).unwrap(), return_keys: false }
}

/// A batch that deletes and replaces the same few keys, and may then be refused.
fn deleting_batch() -> impl Strategy<Value = Command> {
    let op = prop_oneof![
        (0..24_usize, 1..12_usize).prop_map(|(first, count)| delete_op(first, count)),
        (0..24_usize, prop_oneof![Just(1), Just(LARGE_VALUE_BYTES)]).prop_map(|(number, bytes)| put_op(number, bytes)),
    ];
    (vec(op, 1..5), any::<bool>()).prop_map(|(ops, is_refused)| {
        let refusal = [put_op(99, 1), BatchOp::Increment { key: numbered(99), by: 1 }];
        batch("default", ops.into_iter().chain(refusal.into_iter().take(1 + usize::from(is_refused))))
    })
}

/// Applies entries with and without spills. Returns how many crashes left a part of an entry.
pub(super) fn check_spills(entries: &[Committed], pending_bytes_max: usize) -> usize {
    let mut plain = Replica::new();
    let mut states = vec![plain.store.pairs()];
    let mut replies = Vec::new();
    for entry in entries {
        replies.extend(plain.apply(std::slice::from_ref(entry)));
        states.push(plain.store.pairs());
    }
    let bounds = MemoryBounds { pending_bytes_max, ..MemoryBounds::default() };
    let mut store = MemoryStore::with_crashes();
    let mut machine = Machine::load(&store, GROUP, GROUPS).unwrap();
    let spilled = machine.apply_to(&mut Separating(&mut store, Cell::new(0)), entries, &bounds).unwrap();
    assert_eq!(spilled.into_iter().flat_map(|(_, replies)| replies).collect::<Vec<_>>(), replies);
    assert_eq!(store.pairs(), plain.store.pairs());
    assert_eq!(machine.differs_from_store(&store), Ok(None));

    let mut torn = 0;
    for kept in 0..=store.batches_since_persist() {
        let mut crashed = store.clone();
        crashed.crash(kept);
        torn += usize::from(matches!(Machine::load(&crashed, GROUP, GROUPS), Err(StoreError::Unreadable(_))));
        Machine::recover(&mut crashed, GROUP, GROUPS).unwrap();
        // The recovery itself is interrupted halfway.
        crashed.crash(crashed.batches_since_persist() / 2);
        let machine = Machine::recover(&mut crashed, GROUP, GROUPS).unwrap();
        assert_eq!(crashed.pairs(), states[machine.applied().0 as usize], "after {kept} batches");
    }
    torn
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn spills_change_nothing(entries in stamped_entries(1..8), pending_bytes_max in 0..1_000usize) {
        let entries = (1..).zip(entries).map(|(index, (clock_ms, commands))| stamped(index, clock_ms, &commands));
        check_spills(&entries.collect::<Vec<_>>(), pending_bytes_max);
    }

    #[test]
    fn deferred_deletions_change_nothing(commands in vec(deleting_batch(), 1..6), pending_bytes_max in 0..1_500usize) {
        let filling = batch("default", (0..24).map(|number| put_op(number, LARGE_VALUE_BYTES)));
        check_spills(&[stamped(1, 1_000, &[filling]), stamped(2, 1_001, &commands)], pending_bytes_max);
    }
}

#[test]
fn a_range_delete_that_spills_loads_no_large_values() {
    let mut replica = Replica::new();
    let values = (0..300).map(|number| put_op(number, if number % 3 == 0 { LARGE_VALUE_BYTES } else { 1 }));
    replica.apply(&[stamped(1, 1_000, &[batch("default", values)])]);
    let mut machine = Machine::load(&replica.store, GROUP, GROUPS).unwrap();
    let mut store = Separating(&mut replica.store, Cell::new(0));
    let bounds = MemoryBounds { pending_bytes_max: 10_000, ..MemoryBounds::default() };
    let replies = machine.apply_to(&mut store, &[stamped(2, 1_001, &[batch("default", [delete_op(0, 300)])])], &bounds);
    assert!(replies.unwrap()[0].1[0].is_ok());
    assert_eq!(store.1.get(), 0);
}

#[test]
fn a_history_gets_the_same_records_with_spills() {
    let puts = |count| (0..count).map(|number| put_op(number, 1));
    let refused = batch("past", puts(300).chain([BatchOp::Increment { key: numbered(0), by: 1 }]));
    let entries = [
        stamped(1, 1_000, &[create_with_history("past", Some(1 << 20), 1_000), batch("past", puts(300))]),
        stamped(2, 1_001, &[batch("past", puts(600)), refused, batch("past", puts(100)), batch("past", puts(200))]),
        // This one also removes the changes of the others.
        stamped(3, 9_000, &[batch("past", puts(700))]),
    ];
    assert!(check_spills(&entries, 50_000) > 10);
}
