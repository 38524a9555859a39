//! Plans and retention for fixed lists of objects, and replays that stop within an entry. The simulator covers
//! leaders and faults.

mod clock_steps;
mod writers;

use std::cell::RefCell;
use std::collections::BTreeMap;

use drey_machine::Machine;
use drey_machine::apply::Committed;
use drey_machine::entry::EntryBuilder;
use drey_machine::entry::Position;
use drey_types::name::{BucketName, Key};
use drey_types::operation::{Command, Write};
use drey_types::store::MemoryStore;
use drey_types::{GroupId, Version};

use super::names::{BaseName, Content, ObjectName, SegmentName};
use super::progress::Tip;
use drey_machine::entry::Stamp;
use drey_types::system::BackupSetting;
use drey_types::{LogIndex, Term};

use super::*;
use crate::storage_jobs::StorageWorker;

const FOLDER: GroupFolder = GroupFolder { group: GroupId(1), groups: 1 };

#[derive(Default)]
struct Names(RefCell<BTreeMap<String, Bytes>>);

impl Objects for Names {
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.0.borrow_mut().insert(name.to_owned(), content);
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.0.borrow().get(name).cloned().ok_or_else(|| ObjectError::Missing(name.to_owned()))
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        // Like a store without conditional puts.
        self.put(name, content).map(|()| true)
    }

    fn list(&self, folder: &str, _: &str) -> Result<Vec<String>, ObjectError> {
        Ok(self.0.borrow().keys().filter(|name| name.starts_with(folder)).cloned().collect())
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        let child = |name: String| name[folder.len()..].trim_start_matches('/').split('/').next().unwrap().to_owned();
        let mut children: Vec<String> = self.list(folder, "")?.into_iter().map(child).collect();
        children.dedup();
        Ok(children)
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        self.0.borrow_mut().retain(|name, _| !names.contains(name));
        Ok(())
    }
}

/// Each entry is written 100 ms after the one before.
fn at(index: u64) -> Position {
    Position { index: LogIndex(index), term: Term(1), time_ms: 100 * index }
}

fn log(timeline: u64, after: u64, last: u64) -> String {
    let content = Content::Segment(SegmentName { after: at(after), last: at(last) });
    ObjectName { folder: FOLDER, timeline, content }.to_string()
}

fn part(timeline: u64, index: u64, part: u64, is_last: bool) -> String {
    let base = BaseName { position: at(index), written_ms: timeline.max(100 * index) };
    ObjectName { folder: FOLDER, timeline, content: Content::BasePart { base, part, is_last } }.to_string()
}

fn base(timeline: u64, index: u64) -> String {
    part(timeline, index, 0, true)
}

fn reach(timeline: u64, index: u64, until_ms: u64) -> Reach {
    Reach { tip: Tip { timeline, position: at(index) }, until_ms }
}

fn inventory(names: &[String], reaches: &[Reach]) -> Inventory {
    let objects = Names(RefCell::new(names.iter().map(|name| (name.clone(), Bytes::new())).collect()));
    Inventory::list(&objects, FOLDER, reaches.to_vec()).unwrap()
}

fn spans(inventory: &Inventory) -> Vec<(u64, u64)> {
    inventory.spans().into_iter().map(|span| (span.from_ms, span.until_ms)).collect()
}

fn is_missing(plan: Result<Plan, Unreachable>, what: &str) -> bool {
    matches!(plan, Err(Unreachable::Missing(missing)) if missing.contains(what))
}

#[test]
fn only_the_names_that_drey_writes_are_listed() {
    let own = [base(1, 2), log(1, 2, 3)];
    let foreign = own.iter().flat_map(|name| {
        [format!("{name}.bak"), format!("{name}-1"), name.replace("/0", "/"), name.replace("-of-1", "-of-2")]
    });
    let all: Vec<String> = foreign.chain(own.clone()).chain([log(1, 3, 3), "notes".to_owned()]).collect();
    assert_eq!(inventory(&all, &[]).names().collect::<Vec<_>>(), own);
}

#[test]
fn a_plan_follows_one_path_through_segments_that_overlap() {
    let found = inventory(&[base(1, 3), log(1, 1, 4), log(1, 4, 6), log(1, 4, 7), log(1, 7, 9)], &[reach(1, 9, 5_000)]);
    let latest = found.plan_latest().unwrap();
    assert_eq!((latest.objects, latest.until_ms), (vec![base(1, 3), log(1, 1, 4), log(1, 4, 7), log(1, 7, 9)], 5_000));
    assert_eq!(found.plan_at(450).unwrap().objects, [base(1, 3), log(1, 1, 4), log(1, 4, 6)]);
    assert_eq!([299, 300, 5_000, 5_001].map(|time_ms| found.plan_at(time_ms).is_ok()), [false, true, true, false]);
    assert_eq!((spans(&found), found.missing()), (vec![(300, 5_000)], Vec::new()));
}

#[test]
fn a_missing_object_is_named_and_a_gap_is_not_missing() {
    let holed = inventory(&[base(1, 1), log(1, 1, 4), log(1, 6, 8), base(1, 8), log(1, 8, 9)], &[]);
    assert!(is_missing(holed.plan_at(500), "from entry 5 to 6"));
    assert_eq!((spans(&holed), holed.missing().len()), (vec![(100, 400), (800, 900)], 1));
    assert!(holed.plan_latest().is_ok());

    let without_last = inventory(&[base(1, 1), log(1, 1, 4)], &[reach(1, 6, 1_000)]);
    assert!(is_missing(without_last.plan_latest(), "from entry 5 to 6"));
    let without_part = inventory(&[part(1, 1, 1, true), log(1, 1, 4)], &[reach(1, 4, 1_000)]);
    assert!(is_missing(without_part.plan_latest(), &part(1, 1, 0, false)));
    let without_base = inventory(&[base(1, 1), log(700, 7, 9)], &[reach(700, 9, 1_000)]);
    assert!(is_missing(without_base.plan_latest(), "the base"), "the first timeline must not pass for the latest");

    let gap = inventory(&[base(1, 1), log(1, 1, 4), base(700, 7)], &[reach(1, 4, 450), reach(700, 7, 900)]);
    assert_eq!(gap.plan_at(500), Err(Unreachable::NotCovered));
    assert_eq!((spans(&gap), gap.missing()), (vec![(100, 450), (700, 900)], Vec::new()));
}

#[test]
fn a_time_before_a_rollback_has_the_writes_that_were_lost() {
    let found = inventory(&[base(1, 1), log(1, 1, 9), base(2_000, 2)], &[reach(2_000, 2, 3_000)]);
    assert_eq!(found.plan_at(800).unwrap().objects, [base(1, 1), log(1, 1, 9)]);
    assert_eq!(found.plan_latest().unwrap().objects, [base(2_000, 2)]);
}

#[test]
fn a_base_that_was_rolled_back_is_not_continued() {
    let later = |index| Position { term: Term(2), ..at(index) };
    let name = |after, last| {
        ObjectName { folder: FOLDER, timeline: 1, content: Content::Segment(SegmentName { after, last }) }.to_string()
    };
    let kept = [base(1, 1), name(at(1), later(2)), name(later(2), later(5))];
    let found = inventory(&[&kept[..], &[base(1, 3)]].concat(), &[]);
    assert_eq!(found.plans().map(|plan| plan.objects).collect::<Vec<_>>(), [vec![base(1, 3)], kept.to_vec()]);
    assert_eq!(found.plan_latest().unwrap().objects, kept);
}

#[test]
fn a_clock_that_was_ahead_does_not_make_an_old_timeline_the_latest() {
    let found = inventory(&[base(1, 1), log(1, 1, 2), base(300, 3)], &[reach(1, 2, 1 << 40), reach(300, 3, 400)]);
    assert_eq!(found.plan_latest().unwrap().objects, [base(300, 3)]);
}

#[test]
fn a_base_from_a_clock_that_was_ahead_leaves_no_gap() {
    let ahead = BaseName { position: Position { time_ms: 3_600_000, ..at(3) }, written_ms: 300 };
    let content = Content::BasePart { base: ahead, part: 0, is_last: true };
    let ahead = ObjectName { folder: FOLDER, timeline: 100, content }.to_string();
    let inventory = inventory(&[base(100, 1), ahead, log(100, 1, 4), log(100, 4, 9)], &[reach(100, 9, 1_000)]);
    assert_eq!(spans(&inventory)[0], (100, 1_000));
    assert_eq!(inventory.plan_at(700).unwrap().objects, [base(100, 1), log(100, 1, 4), log(100, 4, 9)]);
}

#[test]
fn retention_keeps_the_last_base_before_its_time() {
    let all = [base(1, 1), log(1, 1, 2), base(300, 3), log(300, 3, 4), log(300, 4, 6), base(300, 5), log(300, 6, 9)];
    let all = [&all[..], &[part(300, 7, 0, false)]].concat();
    let expired = |now_ms| inventory(&all, &[]).remove_expired(now_ms, 1_000, 300);
    assert_eq!(expired(1_299), [""; 0]);
    assert_eq!(expired(1_499), all[..2]);
    assert_eq!(expired(1_500), all[..4]);
    assert_eq!(expired(1 << 40), [&all[..3], &all[7..], &all[3..4]].concat(), "the last state stays for ever");
}

#[test]
fn a_base_from_a_clock_that_was_behind_expires_nothing() {
    let wrong = BaseName { position: Position { time_ms: 1, ..at(25) }, written_ms: 1 };
    let content = Content::BasePart { base: wrong, part: 0, is_last: true };
    let wrong = ObjectName { folder: FOLDER, timeline: 2_000, content }.to_string();
    let mut found = inventory(&[base(2_000, 20), log(2_000, 20, 24), wrong, log(2_000, 24, 30)], &[]);
    assert_eq!(found.remove_expired(3_100, 1_000, 2_000), [""; 0]);
    assert_eq!(spans(&found), [(2_000, 3_000)]);
}

#[test]
fn a_replay_stops_at_a_version_within_an_entry_and_before_a_time() {
    let put = |key: u64| {
        let (key, value) = (Key::new(key.to_string()).unwrap(), Bytes::new());
        let write = Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false };
        Command { bucket: BucketName::DEFAULT, id: None, write }
    };
    let entry = |index: u64| {
        let mut commands = EntryBuilder::new();
        (0..3).for_each(|number| commands.push_with_receipts(&put(10 * index + number), &Default::default()));
        let commands = commands.finish(0, Stamp { clock_ms: 100 * index, ..Stamp::default() }).into();
        Committed { index: LogIndex(index), term: Term(1), commands, wants_replies: false, configuration: None }
    };
    let store = MemoryStore::new();
    let mut machine = Machine::load(&store, FOLDER.group, 1).unwrap();
    machine.bootstrap((LogIndex(1), Term(1)), Bytes::new(), &[]);
    let (first, _) = (StorageWorker::new(store, [machine], 0).base(FOLDER.group).unwrap().next_part)(1 << 20).unwrap();
    assert!(is_base_before(first.clone(), &BucketName::DEFAULT, Version(0)));
    let replayed = |until| {
        let mut replay = Replay::new(MemoryStore::new(), FOLDER, until).unwrap();
        assert!(replay.add(&base(1, 1), first.clone()).unwrap().is_continue());
        let has_arrived = replay.add(&log(1, 1, 4), segment::encode(&[2, 3, 4].map(entry))).unwrap().is_break();
        (has_arrived, replay.machine().version().0)
    };
    assert_eq!(replayed(Until::Version(BucketName::DEFAULT, Version(4))), (true, 4));
    assert_eq!([299, 300, 400].map(|time_ms| replayed(Until::TimeMs(time_ms))), [(true, 3), (true, 6), (false, 9)]);

    let mut replay = Replay::new(MemoryStore::new(), FOLDER, Until::End).unwrap();
    assert!(replay.add(&base(1, 1), first).unwrap().is_continue());
    let skipped = replay.add(&log(1, 2, 3), segment::encode(&[entry(3)]));
    assert!(matches!(skipped, Err(ReplayError::Object(ObjectError::Damaged { .. }))));
}
