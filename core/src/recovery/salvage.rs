//! Reads what is left of a group whose files are damaged, as a last resort.
//!
//! A storage engine fails when it reaches damaged data, and the scan ends there. More keys may be
//! readable behind it, but their position is unknown. So the range in between is halved again and
//! again, until the unreadable parts are small, or the maximum number of attempts is reached.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_machine::MemoryBounds;
use drey_machine::apply::Committed;
use drey_machine::entry::EntryCommands;
use drey_machine::{Export, Machine, ScanEnd, StoredPages, ValueRecord, visit_parts};
use drey_types::collection::Part;
use drey_types::error::failure::Failure;
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::Entry;
use drey_types::store::{Read, Store, StoreError};
use drey_types::{LogIndex, NodeId};

use crate::log::GroupLog;
use crate::raft::Configuration;

/// How often a gap is halved at most.
const HALVED_MAX: usize = 8 * HALF_BYTES_MAX;
/// The maximum number of attempts for one bucket.
const TRIES_MAX: usize = 20_000;
/// The maximum length of the keys at which gaps are halved.
const HALF_BYTES_MAX: usize = 64;
/// The type of Raft's entries with commands.
const NORMAL: u8 = 0;

/// A range of keys that could not be read, between two keys that could.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The last readable key before it. None: it begins with the bucket.
    pub after: Option<Bytes>,
    /// The first readable key behind it. None: it ends with the bucket.
    pub before: Option<Bytes>,
}

/// The result of reading a damaged bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    /// The number of entries that were read and have not expired.
    pub keys: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The ranges that could not be read, in order.
    pub gaps: Vec<Gap>,
}

/// How far a group's state goes after its log was applied to its store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// To the last command of the log.
    Whole,
    /// To this entry. The entries behind it may or may not have been acknowledged: other members
    /// voted too, and only their logs can tell. They were left out.
    Unsure(LogIndex),
    /// To this entry, with which the store ends. The log begins later, so none of its entries can
    /// be applied, and those in between are lost.
    Gap(LogIndex),
    /// To this entry. Then the store could not be read or written.
    Failed(LogIndex, StoreError),
}

/// Applies the entries of a group's log that its store does not have. These are the entries that
/// the log knows to be committed, or all of them if `node` was the group's only voter.
pub fn replay<S: Store>(store: &mut S, machine: &mut Machine, log: &GroupLog, node: NodeId) -> Replayed {
    if machine.applied() < log.truncated.0 {
        return Replayed::Gap(machine.applied());
    }
    let alone =
        Configuration::decode(machine.configuration()).is_ok_and(|known| known.voters() == [node] && !known.is_joint());
    let changes = log.entries.iter().any(|entry| entry.kind != NORMAL && entry.index > machine.applied());
    let committed = if alone && !changes { log.last() } else { log.hard_state.commit.max(machine.applied()) };
    // Members that stop together leave the first entries of a new leader, which hold no data.
    let mut uncommitted = log.entries.iter().filter(|entry| entry.index > committed && entry.kind == NORMAL);
    let is_whole = uncommitted.all(|entry| EntryCommands::new(entry.data.clone()).is_ok_and(|it| it.is_bare()));
    match apply_up_to(store, machine, log, committed) {
        Err((index, error)) => Replayed::Failed(index, error),
        Ok(()) if is_whole => Replayed::Whole,
        Ok(()) => Replayed::Unsure(committed),
    }
}

/// Applies a log's entries up to `last`, but no changes of the configuration. An error comes with
/// the last entry that was applied.
pub(crate) fn apply_up_to<S: Store>(
    store: &mut S,
    machine: &mut Machine,
    log: &GroupLog,
    last: LogIndex,
) -> Result<(), (LogIndex, StoreError)> {
    for entry in log.entries.iter().filter(|entry| entry.index <= last) {
        if entry.index <= machine.applied() {
            continue;
        }
        let commands = if entry.kind == NORMAL { entry.data.clone() } else { Bytes::new() };
        let committed =
            Committed { index: entry.index, term: entry.term, commands, wants_replies: false, configuration: None };
        let written = machine.apply_to(store, &[committed], &MemoryBounds::default());
        written.map_err(|error| (LogIndex(entry.index.0 - 1), error))?;
    }
    Ok(())
}

/// Reads everything in a bucket that is readable, in any order. None: there is no such bucket.
/// The [parts](Entry::collection_part) of a collection come in order.
pub fn salvage(
    reader: &dyn Read,
    machine: &Machine,
    name: &BucketName,
    visit: &mut dyn FnMut(Entry),
) -> Option<Salvaged> {
    let data_version = machine.buckets().get(name)?.data_version();
    let data = machine.generation().data(data_version);
    let pages = StoredPages { reader, heap: machine.generation().heap(data_version) };
    let (start, end) = data.range(&KeyRange::default());
    let mut reading =
        Reading { pages, machine, prefix: data.len(), visit, salvaged: Salvaged::default(), ends: Vec::new() };
    let mut lost = Vec::new();
    let mut gaps = VecDeque::new();
    if let Some(from) = reading.read(&start, &end) {
        gaps.push_back((from, end, 0));
    }
    let mut tries = 0;
    // The oldest gaps are the widest.
    while let Some((from, to, halved)) = gaps.pop_front() {
        let middle = between(&from, &to).filter(|_| halved < HALVED_MAX && tries < TRIES_MAX);
        let Some(middle) = middle else {
            lost.push((from, to));
            continue;
        };
        tries += 1;
        if let Some(failed_at) = reading.read(&middle, &to) {
            gaps.push_back((failed_at, to, halved + 1));
        }
        gaps.push_back((from, middle, halved + 1));
    }
    Some(reading.end(lost))
}

/// Visits the pages of an [`ReadOp::Export`](drey_types::operation::ReadOp::Export) of a
/// bucket. Returns whether the bucket has history.
///
/// # Errors
/// If any part cannot be read: a history with holes would show states that never existed.
pub fn salvage_history(
    reader: &dyn Read,
    machine: &Machine,
    name: &BucketName,
    visit: &mut dyn FnMut(Vec<Entry>),
) -> Result<bool, StoreError> {
    let (catalog, mut export) = (machine.catalog(), Export::new(name.clone()));
    while let Ok((entries, end)) = Failure::split(export.page(&catalog, reader, machine.clock_ms()))? {
        visit(entries);
        if end != ScanEnd::More {
            return Ok(true);
        }
    }
    Ok(false)
}

struct Reading<'a> {
    pages: StoredPages<'a>,
    machine: &'a Machine,
    /// The length of the prefix before the user's keys.
    prefix: usize,
    visit: &'a mut dyn FnMut(Entry),
    salvaged: Salvaged,
    /// The first and the last key of each range that was read.
    ends: Vec<Bytes>,
}

impl Reading<'_> {
    /// Reads from `start` (included) to `end`. If something cannot be read, returns the key at
    /// which the unreadable part begins.
    fn read(&mut self, start: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        let (mut first, mut last, mut unreadable) = (None, None, None);
        let scanned = self.pages.reader.scan(start, end, false, &mut |key, value| {
            let Ok(record) = ValueRecord::decode(value) else {
                unreadable = Some(key);
                return ControlFlow::Break(());
            };
            if record.lives_at(self.machine.clock_ms()) && self.take(&key, &record).is_err() {
                unreadable = Some(key);
                return ControlFlow::Break(());
            }
            first.get_or_insert_with(|| key.clone());
            last = Some(key);
            ControlFlow::Continue(())
        });
        self.ends.extend(first.into_iter().chain(last.clone()));
        match (scanned, unreadable) {
            (Ok(()), None) => None,
            _ => Some(last.map_or(start.to_vec(), |last| [&last[..], &[0]].concat())),
        }
    }

    fn take(&mut self, store_key: &Bytes, record: &ValueRecord) -> Result<(), Failure> {
        let entry = record.clone().entry(&store_key.slice(self.prefix..), self.machine.clock_ms());
        let bytes = entry.key.len() as u64 + record.size();
        if record.is_head {
            // A collection with a hole counts as lost.
            let key = Key::new(entry.key)?;
            visit_parts(self.pages, &key, record, self.machine.clock_ms(), drop)?;
            visit_parts(self.pages, &key, record, self.machine.clock_ms(), |part| {
                (self.visit)(Entry::of_elements(&Part { ttl_ms: entry.ttl_ms, ..part }))
            })?;
        } else {
            (self.visit)(entry);
        }
        self.salvaged.keys += 1;
        self.salvaged.bytes += bytes;
        Ok(())
    }

    fn end(mut self, mut lost: Vec<(Vec<u8>, Vec<u8>)>) -> Salvaged {
        lost.sort();
        self.ends.sort();
        for (from, to) in lost {
            let user_key = |key: &Bytes| key.slice(self.prefix..);
            let behind = self.ends.partition_point(|key| key[..] < from[..]);
            let after = behind.checked_sub(1).map(|at| user_key(&self.ends[at]));
            let before = self.ends[behind..].iter().find(|key| key[..] >= to[..]).map(user_key);
            let gap = Gap { after, before };
            if self.salvaged.gaps.last() != Some(&gap) {
                self.salvaged.gaps.push(gap);
            }
        }
        self.salvaged
    }
}

/// Returns a key about halfway between two others, if there is any. It treats keys as the digits of
/// a fraction.
fn between(from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    let digits = (from.len().max(to.len()) + 1).min(HALF_BYTES_MAX);
    let digit = |key: &[u8], at: usize| u32::from(key.get(at).copied().unwrap_or_default());
    let mut carry = 0;
    let mut sum: Vec<u32> = (0..digits).map(|at| digit(from, at) + digit(to, at)).collect();
    for digit in sum.iter_mut().rev() {
        *digit += carry;
        (carry, *digit) = (*digit >> 8, *digit & 0xff);
    }
    let mut middle = Vec::with_capacity(digits);
    for digit in sum {
        let value = carry << 8 | digit;
        middle.push((value >> 1) as u8);
        carry = value & 1;
    }
    (middle[..] > *from && middle[..] < *to).then_some(middle)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use drey_machine::entry::{EntryBuilder, Stamp};
    use drey_types::name::Key;
    use drey_types::operation::{Command, Write};
    use drey_types::store::MemoryStore;
    use drey_types::{GroupId, Term};

    /// A store in which some blocks of keys cannot be read.
    struct Damaged {
        store: MemoryStore,
        blocks: Vec<(Vec<u8>, Vec<u8>)>,
    }

    impl Read for Damaged {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
            self.store.get(key)
        }

        fn scan(
            &self,
            start: &[u8],
            end: &[u8],
            reverse: bool,
            visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
        ) -> Result<(), StoreError> {
            let mut damaged = false;
            self.store.scan(start, end, reverse, &mut |key, value| {
                damaged = self.blocks.iter().any(|(first, last)| first[..] <= key[..] && key[..] <= last[..]);
                if damaged { ControlFlow::Break(()) } else { visit(key, value) }
            })?;
            if damaged { Err(StoreError::Damaged("a block".into())) } else { Ok(()) }
        }
    }

    fn put(number: u64) -> Command {
        let (key, value) = (Key::new(format!("some-key-{number:06}")).unwrap(), Bytes::from(vec![b'v'; 10]));
        let write = Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false };
        Command { bucket: BucketName::DEFAULT, id: None, write }
    }

    /// A group's log with a put in each entry.
    fn log(puts: u64) -> GroupLog {
        let entry = |index| {
            let mut builder = EntryBuilder::new();
            builder.push(&put(index));
            crate::log::LogEntry {
                index: LogIndex(index),
                term: Term(1),
                kind: NORMAL,
                data: builder.finish(0, Stamp::default()).into(),
                context: Bytes::new(),
            }
        };
        let mut log = GroupLog { entries: (1..=puts).map(entry).collect(), ..GroupLog::default() };
        log.hard_state.commit = LogIndex(puts / 2);
        log
    }

    fn machine_of(store: &MemoryStore, voters: &[u64]) -> Machine {
        let mut machine = Machine::load(store, GroupId(1), 1).unwrap();
        machine.bootstrap((LogIndex(0), Term(0)), Configuration::of(voters.iter().copied().map(NodeId)).encode(), &[]);
        machine
    }

    #[test]
    fn committed_entries_are_applied_and_a_single_voter_applies_all() {
        for (voters, expected, applied) in [
            (&[1, 2, 3][..], Replayed::Unsure(LogIndex(500)), 500),
            (&[1], Replayed::Whole, 1000),
            (&[2], Replayed::Unsure(LogIndex(500)), 500),
        ] {
            let mut store = MemoryStore::new();
            let mut machine = machine_of(&store, voters);
            for _ in 0..2 {
                assert_eq!(replay(&mut store, &mut machine, &log(1000), NodeId(1)), expected);
                assert_eq!(machine.applied(), LogIndex(applied));
            }
        }
    }

    #[test]
    fn uncommitted_entries_without_commands_are_no_loss() {
        let mut store = MemoryStore::new();
        let (mut machine, mut log) = (machine_of(&store, &[1, 2]), log(4));
        log.entries[2].data = Bytes::new();
        assert_eq!(replay(&mut store, &mut machine, &log, NodeId(1)), Replayed::Unsure(LogIndex(2)));
        log.entries[3].data = EntryBuilder::new().finish(0, Stamp::default()).into();
        assert_eq!(replay(&mut store, &mut machine, &log, NodeId(1)), Replayed::Whole);
    }

    #[test]
    fn a_gap_between_store_and_log_is_reported() {
        let mut store = MemoryStore::new();
        let mut machine = machine_of(&store, &[1]);
        let mut log = log(1000);
        log.entries.drain(..100);
        log.truncated = (LogIndex(100), Term(1));
        assert_eq!(replay(&mut store, &mut machine, &log, NodeId(1)), Replayed::Gap(LogIndex(0)));
        assert_eq!(machine.applied(), LogIndex(0), "nothing of it is applied");
    }

    #[test]
    fn everything_but_the_damaged_blocks_is_read() {
        let mut store = MemoryStore::new();
        let mut machine = machine_of(&store, &[1]);
        assert_eq!(replay(&mut store, &mut machine, &log(1000), NodeId(1)), Replayed::Whole);
        let data = machine.generation().data(machine.buckets()[&BucketName::DEFAULT].data_version());
        let key = |number: u64| format!("some-key-{number:06}");
        let block = |(from, to)| (data.key(key(from).as_bytes()).to_vec(), data.key(key(to).as_bytes()).to_vec());
        for blocks in
            [vec![], vec![(1, 9)], vec![(990, 1000)], vec![(5, 5), (100, 140), (142, 150), (999, 999)], vec![(1, 1000)]]
        {
            let damaged = Damaged { store: store.clone(), blocks: blocks.iter().copied().map(block).collect() };
            let mut found = BTreeSet::new();
            let mut visit = |entry: Entry| assert!(found.insert(entry.key), "each once");
            let salvaged = salvage(&damaged, &machine, &BucketName::DEFAULT, &mut visit).unwrap();
            let is_lost = |number: &u64| blocks.iter().any(|(from, to)| (from..=to).contains(&number));
            let expected: BTreeSet<Bytes> = (1..=1000).filter(|n| !is_lost(n)).map(|n| key(n).into()).collect();
            assert_eq!(found, expected, "{blocks:?}");
            assert_eq!(salvaged.keys, expected.len() as u64);
            let gap = |&(from, to): &(u64, u64)| Gap {
                after: (from > 1).then(|| key(from - 1).into()),
                before: (to < 1000).then(|| key(to + 1).into()),
            };
            assert_eq!(salvaged.gaps, blocks.iter().map(gap).collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_middle_is_between() {
        let cases: [(&[u8], &[u8]); 5] =
            [(b"a", b"c"), (b"a", b"b"), (b"", b"\xff"), (b"a\x00", b"a\x01"), (b"key-1", b"key-2")];
        for (from, to) in cases {
            let middle = between(from, to).unwrap();
            assert!(from < &middle[..] && &middle[..] < to, "{from:?} {middle:?} {to:?}");
        }
        assert_eq!(between(b"a", b"a"), None);
    }
}
