//! Restores to a time in logs that were written while a clock was wrong.

use super::*;
use drey_machine::entry::Position;
use drey_machine::entry::wall_time_ms;
use drey_types::system::Destination;

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// Writes a timeline: a base, and one entry for each error of the wall clock in `errors_ms`. By the group's clock,
/// the entry with index 2 is written at `START_MS`, and each further index a second later.
fn write_timeline(objects: &Names, timeline: u64, base_index: u64, errors_ms: &[i64], per_segment: usize) -> Tip {
    let store = MemoryStore::new();
    let mut machine = Machine::load(&store, FOLDER.group, 1).unwrap();
    machine.bootstrap((LogIndex(base_index), Term(1)), Bytes::new(), &[]);
    let (first, _) = (StorageWorker::new(store, [machine], 0).base(FOLDER.group).unwrap().next_part)(1 << 20).unwrap();
    objects.put(&base(timeline, base_index), first).unwrap();
    let mut tip = Tip { timeline, position: at(base_index) };
    for errors_ms in errors_ms.chunks(per_segment) {
        let after = tip;
        let entry = |&walls_ahead_ms: &i64| {
            let index = LogIndex(tip.position.index.0 + 1);
            let stamp = Stamp { clock_ms: START_MS + 1_000 * (index.0 - 2), walls_ahead_ms, counted_since: Term(1) };
            tip.position = Position { index, term: Term(1), time_ms: wall_time_ms(stamp) };
            let commands = EntryBuilder::new().finish(0, stamp).into();
            Committed { index, term: Term(1), commands, wants_replies: false, configuration: None }
        };
        let entries = errors_ms.iter().map(entry).collect();
        Segment::new(FOLDER, after, tip.position, entries).put(objects).unwrap();
    }
    tip
}

/// Returns the number of entries that a restore to the middle of each second has, and whether it warns.
fn restores(errors_ms: &[i64], per_segment: usize) -> Vec<(u64, bool)> {
    let objects = Names::default();
    let tip = write_timeline(&objects, 1, 1, errors_ms, per_segment);
    let inventory = Inventory::list(&objects, FOLDER, vec![Reach { tip, until_ms: START_MS + 60_000 }]).unwrap();
    let restore = |second: u64| {
        let Located { plan, until, step } =
            inventory.locate(&objects, START_MS + 1_000 * second + 500).unwrap().unwrap();
        let mut replay = Replay::new(MemoryStore::new(), FOLDER, until).unwrap();
        let _ = plan.objects.iter().try_for_each(|name| replay.add(name, objects.get(name).unwrap()).unwrap());
        (replay.position().index.0 - 1, step.is_some())
    };
    (0..errors_ms.len() as u64).map(restore).collect()
}

#[test]
fn each_moment_is_exact_if_the_clock_was_right_before_and_after() {
    for wrong_ms in [[HOUR_MS; 3], [-HOUR_MS; 3], [2_000, HOUR_MS, 9_000]] {
        for per_segment in [1, 2, 3, 8] {
            let found = restores(&[&[0, 0][..], &wrong_ms, &[0, 0, 0]].concat(), per_segment);
            assert!(found.iter().map(|(entries, _)| *entries).eq(1..=8), "{wrong_ms:?} {per_segment}: {found:?}");
        }
    }
}

#[test]
fn only_an_uncertain_moment_gets_a_warning() {
    assert_eq!(restores(&[0, 50, 0], 1), [(1, false), (2, false), (3, false)]);
    assert_eq!(restores(&[0, HOUR_MS, 0], 1), [(1, false), (2, true), (3, false)]);
    assert_eq!(restores(&[0, HOUR_MS, HOUR_MS], 1), [(1, true), (2, true), (3, true)]);
}

#[test]
fn a_step_in_the_gap_behind_a_timeline_gets_a_warning() {
    for (later_error_ms, by_ms) in [(0, None), (-30_000, Some(-30_000))] {
        let objects = Names::default();
        write_timeline(&objects, 1, 1, &[0; 3], 1);
        write_timeline(&objects, START_MS + 70_000, 101, &[later_error_ms; 3], 1);
        let inventory = Inventory::list(&objects, FOLDER, Vec::new()).unwrap();
        let located = inventory.locate(&objects, START_MS + 1_500).unwrap().unwrap();
        assert_eq!(located.step.map(|step| step.by_ms), by_ms);
    }
}

/// Its clock shows 50 s, and it has far more entries than this one.
struct CatchingUp(Position);

impl Leader for CatchingUp {
    fn now_ms(&self) -> u64 {
        50_000
    }

    fn epoch(&self) -> u64 {
        0
    }

    fn confirm(&self) -> Option<()> {
        Some(())
    }

    fn tail(&self, _: Option<Position>, _: usize) -> Option<Tail> {
        let Position { index, term, .. } = self.0;
        let entry = Committed { index, term, commands: Bytes::new(), wants_replies: false, configuration: None };
        Some(Tail::Follows { entries: vec![entry], last: self.0, has_more: true })
    }

    fn base(&self) -> Option<Base> {
        None
    }
}

#[test]
fn a_clock_that_was_ahead_does_not_make_a_lagging_backup_complete() {
    let setting = BackupSetting { place: "a".to_owned(), keep_ms: 600_000, recipients: Vec::new(), since_ms: 0 };
    let destination = &Destination { setting, interval_ms: 1_000, fork: 0 };
    for (before_ms, time_ms, after_ms) in [(250, 200, 250), (90_000, 200, 200), (150, 90_000, 150), (90_000, 90_000, 1)]
    {
        let leader = &CatchingUp(Position { time_ms, ..at(2) });
        let before = reach(1, 1, before_ms);
        let progress = &std::sync::Mutex::new(Progress {
            current: Some(before.tip),
            base: Some(progress::ShippedBase { written_ms: 100, bytes: 1, keys: 0 }),
            reaches: vec![before],
            ..Progress::new(FOLDER.group, destination.hash())
        });
        let objects = &Names::default();
        let shipper = Shipper { leader, objects, folder: FOLDER, destination, progress, object_bytes: 1 };
        shipper.ship_log(false).unwrap();
        assert_eq!(progress.lock().unwrap().complete_ms(), Some(after_ms));
    }
}
