//! What the simulator's small keyspace does not reach: limits, counts of many keys, imports, restores.

use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_KEYSPACES};
use drey_types::limits::{FORMER_VALUE_BYTES_MAX, LEASE_GRACE_MS, REMOVED_KEYS_MAX};
use drey_types::operation::keyspace::{
    EventsEnd, EventsRead, Found, ImportStep, ImportedChange, KeyspaceRead, KeyspaceWrite, Lease, Outcome, Query,
    Refusal,
};
use drey_types::operation::{RangeRead, Transaction, TransactionOp, TransactionResult};
use proptest::prelude::*;

use super::*;
use crate::storage_jobs::inspection::AtRest;

fn numbered(number: usize) -> Bytes {
    format!("{number:05}").into()
}

fn between(start: usize, end: usize) -> KeyRange {
    KeyRange { start: Some(numbered(start)), end: Some(numbered(end)) }
}

fn outcome(reply: Reply) -> Outcome {
    let Reply::Keyspace { outcome, .. } = reply else { panic!("{reply:?}") };
    outcome
}

impl Replica {
    fn keyspace() -> Replica {
        let mut replica = Replica { worker: worker(MemoryStore::new()), clock_ms: DAY_MS, format: 0 };
        replica.change(KeyspaceWrite::Create { created_ms: 1 }).unwrap();
        replica
    }

    fn change(&mut self, write: KeyspaceWrite) -> Result<Outcome, Error> {
        self.write(Write::Keyspace(write).checked()?).map(outcome)
    }

    fn run_ops(&mut self, ops: Vec<TransactionOp>) -> Result<Outcome, Error> {
        let transaction = Transaction::new(Vec::new(), ops, Vec::new());
        self.change(KeyspaceWrite::Transaction { transaction, reply_bytes_max: usize::MAX })
    }

    fn fill(&mut self, numbers: std::ops::Range<usize>, lease: u64) {
        let put = |number: &usize| {
            let key = drey_types::name::Key::new(numbered(*number)).unwrap();
            TransactionOp::Set { key, value: Some("v".into()), lease: Some(lease), with_previous: false }
        };
        for some in Vec::from_iter(numbers).chunks(4_000) {
            self.run_ops(some.iter().map(put).collect()).unwrap();
        }
    }

    fn query(&mut self, query: &Query) -> Result<Found, Error> {
        let (mut found, mut next) = (Found::default(), Some(query.clone()));
        while let Some(page) = next {
            let Outcome::Found(page) = outcome(self.read(ReadOp::of_keyspace(name("h"), KeyspaceRead::Query(page)))?)
            else {
                panic!()
            };
            query.join(&mut found, page);
            next = query.after(&found, Version(self.version()));
        }
        Ok(found)
    }

    fn count(&mut self) -> usize {
        self.query(&Query::new(KeyRange::default())).unwrap().entries.len()
    }
}

#[test]
fn a_large_lease_ends_in_several_versions_and_a_large_range_is_not_deleted() {
    let mut replica = Replica::keyspace();
    replica.change(KeyspaceWrite::Grant { id: 7, ttl_ms: DAY_MS }).unwrap();
    replica.fill(0..REMOVED_KEYS_MAX + 5, 7);
    let (all, before) = (TransactionOp::Remove { range: KeyRange::default(), with_previous: false }, replica.version());
    assert_eq!(replica.run_ops(vec![all]), Err(Refusal::TooManyKeys.error()));
    assert_eq!(replica.change(KeyspaceWrite::Revoke { id: 7 }), Ok(Outcome::Unfinished));
    let [last_removed, first_left] = [REMOVED_KEYS_MAX - 1, REMOVED_KEYS_MAX].map(|number| format!("{number:05}"));
    assert_eq!([last_removed, first_left].map(|key| replica.value_at(Version(before + 1), &key)), ["-", "v"]);
    replica.wait(0);
    assert_eq!((replica.count(), replica.version()), (0, before + 2));
    assert_eq!(replica.change(KeyspaceWrite::Revoke { id: 7 }), Err(Refusal::LeaseNotFound.error()));
}

#[test]
fn since_format_17_a_large_range_is_deleted_in_one_version() {
    let mut replica = Replica { format: FORMAT_WITH_BOUNDS, ..Replica::keyspace() };
    replica.fill(0..REMOVED_KEYS_MAX + 5, 0);
    let (all, before) = (TransactionOp::Remove { range: KeyRange::default(), with_previous: false }, replica.version());
    replica.run_ops(vec![all]).unwrap();
    assert_eq!((replica.count(), replica.version()), (0, before + 1));
}

#[test]
fn other_writes_take_keys_from_their_lease_and_are_events() {
    let mut replica = Replica::keyspace();
    replica.change(KeyspaceWrite::Grant { id: 7, ttl_ms: 1_000 }).unwrap();
    replica.fill(0..2, 7);
    replica.write(EMPTY).unwrap();
    replica.fill(1..3, 7);
    for kept in ["00000", "00001"] {
        replica.write(set(kept, "plain")).unwrap();
    }
    assert_eq!(replica.write(extended(Write::SetHistory { keep_ms: None })).unwrap_err().code(), "refused");
    replica.wait(999);
    assert_eq!(replica.count(), 3);
    replica.wait(1);
    let read = EventsRead { from: Version(3), bytes_max: usize::MAX, ..EventsRead::default() };
    let reply = replica.read(ReadOp::of_keyspace(name("h"), KeyspaceRead::StoredEvents(read)));
    let Outcome::Events(found) = outcome(reply.unwrap()) else { panic!() };
    let removals = found.events.iter().filter(|event| event.is_removal()).map(|event| event.new.entry.key.clone());
    assert_eq!((removals.collect(), found.end), ([0, 1, 2].map(numbered).to_vec(), EventsEnd::Current));
}

#[test]
fn a_keyspace_that_is_created_again_has_higher_versions() {
    let mut replica = Replica::keyspace();
    replica.change(KeyspaceWrite::Grant { id: 7, ttl_ms: 1_000 }).unwrap();
    replica.fill(0..2, 7);
    assert_eq!(replica.version(), 2);
    replica.write(Write::DropBucket { created_version: None }).unwrap();
    replica.wait(0);
    replica.change(KeyspaceWrite::Create { created_ms: 1 }).unwrap();
    assert!(replica.version() > 2);
}

/// Returns what a client of the keyspace gets for the version 2, by each of its calls.
fn errors_at_version_2(replica: &mut Replica) -> [Option<&'static str>; 4] {
    let mut query = Query::new(KeyRange::default());
    query.read.at = Some(Version(2));
    let read = EventsRead { from: Version(2), bytes_max: usize::MAX, ..EventsRead::default() };
    let Outcome::Events(found) =
        outcome(replica.read(ReadOp::of_keyspace(name("h"), KeyspaceRead::StoredEvents(read))).unwrap())
    else {
        panic!()
    };
    [
        replica.query(&query).err().map(|error| error.code()),
        replica.run_ops(vec![TransactionOp::Query(query)]).err().map(|error| error.code()),
        matches!(found.end, EventsEnd::Compacted(_)).then_some("compacted"),
        replica.change(KeyspaceWrite::Compact { to: Version(2) }).err().map(|error| error.code()),
    ]
}

/// Scans ranges at a version in one read. Returns the number of keys of each, and whether it has more.
fn scan_at(replica: &mut Replica, version: u64, ranges: Vec<KeyRange>) -> Result<Vec<(usize, bool)>, &'static str> {
    let scan = |range| TransactionOp::Scan(RangeRead { at: Some(Version(version)), ..RangeRead::new(range) });
    let transaction = Transaction::new(Vec::new(), ranges.into_iter().map(scan).collect(), Vec::new());
    let reply = replica
        .read(ReadOp::of_keyspace(name("h"), KeyspaceRead::Transaction(transaction)))
        .map_err(|error| error.code())?;
    let Outcome::Branch(branch) = outcome(reply) else { panic!("a transaction returns a branch") };
    let summarize = |result| match result {
        TransactionResult::Scan { entries, more } => (entries.len(), more),
        other => panic!("{other:?}"),
    };
    Ok(branch.results.into_iter().map(summarize).collect())
}

#[test]
fn a_scan_that_a_read_has_no_room_for_has_more() {
    let mut replica = Replica::keyspace();
    replica.write(set("00000", vec![0; 1 << 20])).unwrap();
    let version = replica.version();
    assert_eq!(scan_at(&mut replica, version, vec![between(0, 1); 2]), Ok(vec![(1, false), (0, true)]));
}

#[test]
fn the_compaction_of_a_client_only_hides_what_an_operator_keeps() {
    let cases = [
        (FORMAT_WITH_BOUNDS, Some(DAY_MS), true),
        (FORMAT_WITH_BOUNDS, None, false),
        (FORMAT_WITH_KEYSPACES, Some(DAY_MS), false),
    ];
    for (format, keep_ms, is_kept) in cases {
        let mut replica = Replica { format, ..Replica::keyspace() };
        keep_ms.into_iter().for_each(|keep_ms| _ = replica.write(keep(keep_ms)).unwrap());
        (0..3).for_each(|number| replica.fill(number..number + 1, 0));
        replica.change(KeyspaceWrite::Compact { to: Version(4) }).unwrap();
        replica.wait(0);
        assert_eq!(errors_at_version_2(&mut replica), [Some("compacted"); 4]);
        let scanned = scan_at(&mut replica, 2, vec![KeyRange::default()]);
        assert_eq!(scanned, if is_kept { Ok(vec![(1, false)]) } else { Err("compacted") });
        let first = |replica: &Replica| replica.machine().histories()[&name("h")].first;
        assert_eq!(first(&replica), Version(if is_kept { 1 } else { 4 }));
        replica.wait(2 * DAY_MS);
        assert_eq!((first(&replica), replica.worker.audit(GROUP)), (Version(4), Ok(None)));
    }
}

#[test]
fn the_compactions_of_a_client_keep_a_history_within_its_bound() {
    let mut replica = Replica { worker: worker(MemoryStore::new()), clock_ms: DAY_MS, format: FORMAT_WITH_BOUNDS };
    let (default_ttl_ms, max_bytes, keep_ms) = (None, Some(10_000), DAY_MS);
    let create = Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists: false, created_ms: 1, keep_ms };
    replica.write(extended(create)).unwrap();
    for _ in 0..100 {
        replica.write(set("k", vec![0; 1_000])).unwrap();
        replica.change(KeyspaceWrite::Compact { to: Version(replica.version()) }).unwrap();
        replica.wait(0);
    }
    assert!(replica.machine().histories()[&name("h")].bytes < 20_000);
}

#[test]
fn a_restored_lease_still_ends_its_keys() {
    let mut replica = Replica::keyspace();
    replica.change(KeyspaceWrite::Grant { id: 7, ttl_ms: 5_000 }).unwrap();
    (0..3).for_each(|number| replica.fill(number..number + 1, 7));
    replica.change(KeyspaceWrite::Compact { to: Version(3) }).unwrap();
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    replica.wait(DAY_MS);
    replica.restore(&exported);
    replica.wait(4_999);
    assert_eq!(replica.count(), 3);
    replica.wait(1);
    assert_eq!(replica.count(), 0);
}

#[test]
fn a_restore_leaves_no_record_of_a_lease_that_ended_after_an_emptying() {
    let mut replica = Replica { format: FORMAT_WITH_BOUNDS, ..Replica::keyspace() };
    replica.change(KeyspaceWrite::Grant { id: 7, ttl_ms: 5_000 }).unwrap();
    (0..3).for_each(|number| replica.fill(number..number + 1, 7));
    replica.change(KeyspaceWrite::Compact { to: Version(3) }).unwrap();
    replica.write(EMPTY).unwrap();
    replica.change(KeyspaceWrite::Revoke { id: 7 }).unwrap();
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    replica.restore(&exported);
    replica.wait(DAY_MS);
    assert_eq!(replica.worker.audit(GROUP), Ok(None));
}

#[test]
fn an_import_keeps_versions_and_shows_only_whole_ones() {
    let (mut replica, version) = (Replica::keyspace(), Version(100));
    let import = |step| KeyspaceWrite::Import { source: 9, step };
    let change = |version, ordinal, is_last| {
        let (key, value, version) = (key(&format!("k{ordinal}")), Some("v".into()), Version(version));
        import(ImportStep::Changes(vec![ImportedChange { key, value, lease: 7, version, ordinal, is_last }]))
    };
    let steps = [
        (import(ImportStep::Begin { version, created_ms: 1 }), Err("not_ready")),
        (import(ImportStep::Keys { version, keys: Vec::new(), is_last: true }), Ok(0)),
        (import(ImportStep::Leases(vec![Lease::new(7, 5_000, 1)])), Ok(0)),
        (change(101, 0, false), Err("not_ready")),
        (change(101, 1, true), Ok(2)),
    ];
    for (step, count) in steps {
        for _ in 0..2 {
            replica.change(step.clone()).unwrap();
        }
        replica.wait(DAY_MS);
        assert_eq!(replica.query(&Query::new(KeyRange::default())).map(|it| it.count).map_err(|it| it.code()), count);
        assert!(replica.write(set("k", "v")).is_err() && replica.change(change(103, 0, true)).is_err());
    }
    replica.change(import(ImportStep::End)).unwrap();
    replica.wait(LEASE_GRACE_MS);
    assert_eq!((replica.count(), replica.version()), (0, 102));
    assert!(replica.change(import(ImportStep::Begin { version: Version(200), created_ms: 1 })).is_err());
}

#[test]
fn older_members_get_no_value_that_they_would_refuse() {
    let needs_format = |bytes| put("h", "k", vec![0; bytes]).format() == FORMAT_WITH_KEYSPACES;
    assert!(!needs_format(FORMER_VALUE_BYTES_MAX) && needs_format(FORMER_VALUE_BYTES_MAX + 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn counts_are_exact_at_any_version(steps in prop::collection::vec((0..16u8, 0..1_500usize, 0..1_500usize, 0..6u64), 40)) {
        let mut replica = Replica::keyspace();
        for (kind, start, length, back) in steps {
            let at = Version(replica.version().saturating_sub(back));
            match kind {
                0 => drop(replica.write(EMPTY)),
                1 => drop(replica.change(KeyspaceWrite::Compact { to: at })),
                2..5 => replica.fill(start..start + length / 2, 0),
                5..7 => {
                    let range = between(start, start + length / 8);
                    replica.run_ops(vec![TransactionOp::Remove { range, with_previous: false }]).unwrap();
                }
                _ => {
                    let mut query = Query::new(if kind < 10 { KeyRange::default() } else { between(start, start + length) });
                    (query.read.at, query.read.reverse) = (Some(at), kind % 2 == 0);
                    let listed = replica.query(&query).map(|found| found.entries.len() as u64);
                    query.read.limit = 3;
                    prop_assert_eq!(replica.query(&query).map(|found| found.count), listed);
                }
            }
        }
    }
}
