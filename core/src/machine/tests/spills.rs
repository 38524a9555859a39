//! Spills change no result, and a crash behind any of their batches leaves whole entries.

use proptest::prelude::*;

use super::strategies::stamped_entries;
use super::*;
use crate::machine::MemoryBounds;
use crate::store::StoreError;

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
    let spilled = machine.apply_to(&mut store, entries, &bounds).unwrap();
    assert_eq!(
        spilled.into_iter().flat_map(|(_, replies)| replies).map(|reply| reply.map(Reply::from)).collect::<Vec<_>>(),
        replies
    );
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
}

#[test]
fn a_history_gets_the_same_records_with_spills() {
    let numbered = |number: usize| key(&number.to_string());
    let puts = |count| (0..count).map(|number| BatchOp::Put { key: numbered(number), value: "v".into(), ttl_ms: None });
    let refused = batch("past", puts(300).chain([BatchOp::Increment { key: numbered(0), by: 1 }]));
    let entries = [
        stamped(1, 1_000, &[create_with_history("past", Some(1 << 20), 1_000), batch("past", puts(300))]),
        stamped(2, 1_001, &[batch("past", puts(600)), refused, batch("past", puts(100)), batch("past", puts(200))]),
        // This one also removes the changes of the others.
        stamped(3, 9_000, &[batch("past", puts(700))]),
    ];
    assert!(check_spills(&entries, 50_000) > 10);
}
