//! Times, limits, and the beginning and the end of a history.

use drey_types::limits::{COMPACTED_PER_STAMP, EMPTYINGS_KEPT_MAX, KEY_BYTES_MAX, VIEW_IDLE_MS_MAX, VIEWS_MAX};
use drey_types::small_limits::VALUE_BYTES_MAX;
use drey_types::store::Store;

use super::*;
use crate::storage_jobs::tests::snapshots::transfer;

fn many_puts(count: usize, ttl_ms: Option<u64>) -> Write {
    Write::Batch {
        ops: (0..count).map(|at| BatchOp::Put { key: key(&format!("{at:04}")), value: "v".into(), ttl_ms }).collect(),
    }
}

#[test]
fn a_time_finds_the_state_of_that_time_while_it_is_kept() {
    let mut replica = Replica::keeping(60_000);
    for value in ["a", "b", "c"] {
        replica.wait(10_000);
        replica.write(set("k", value)).unwrap();
    }
    let ago = [0, 1, 10_000, 10_001, 30_000, 30_001].map(|ms| replica.value_at(Moment::AgoMs(ms), "k"));
    assert_eq!(ago, ["c", "b", "b", "a", "-", "compacted"]);
    // The stamps say that wall clocks are 7 ms behind.
    let times = [19_992, 19_993, 40_000].map(|ms| replica.value_at(Moment::TimeMs(DAY_MS + ms), "k"));
    assert_eq!(times, ["a", "b", "future_version"]);
    replica.wait(55_000);
    assert_eq!(replica.value_at(Moment::AgoMs(60_000), "k"), "b");
    assert_eq!([3, 4, 5, 6].map(|at| replica.value_at(Version(at), "k")), ["compacted", "b", "c", "future_version"]);
    assert_eq!(replica.changes(4), Err(5));
    replica.write(extended(Write::SetHistory { keep_ms: None })).unwrap();
    replica.wait(0);
    assert_eq!(replica.value_at(Version(5), "k"), "no_history");
}

#[test]
fn a_compaction_takes_bounded_steps() {
    let mut replica = Replica::keeping(DAY_MS);
    (0..2).for_each(|_| drop(replica.write(many_puts(3_000, None))));
    replica.write(compact(Moment::Now)).unwrap();
    while replica.info().bytes > 0 {
        let before = replica.worker.store().len();
        replica.apply(&[]);
        assert!((1..2 * COMPACTED_PER_STAMP).contains(&(before - replica.worker.store().len())));
    }
    assert_eq!(replica.machine().clock().next_due_ms, None);
}

#[test]
fn a_key_expires_with_a_version_and_never_comes_back() {
    let mut replica = Replica::plain();
    replica.write(many_puts(1_000, Some(5))).unwrap();
    replica.clock_ms += 10;
    replica.write(keep(DAY_MS)).unwrap();
    let first = Version(replica.version());
    assert_eq!(replica.value_at(first, "0999"), "-", "it had expired, though it is not removed yet");
    replica.write(many_puts(1_000, Some(5))).unwrap();
    replica.clock_ms += 10;
    replica.apply(&[]);
    let partly_expired = Version(replica.version());
    let get = ReadOp::get(name("h"), key("0999"));
    assert!(matches!(replica.read(get), Ok(Reply::ExpiryAwaited(_))), "a read waits for the removal");
    replica.wait(0);
    assert_eq!(
        [first.into(), partly_expired.into(), Moment::Now].map(|at| replica.value_at(at, "0999")),
        ["-", "v", "-"]
    );
}

#[test]
fn a_scan_needs_no_view_and_lasts_as_long_as_its_version() {
    let mut replica = Replica::keeping(DAY_MS);
    (0..3).for_each(|at| drop(replica.write(set(&at.to_string(), vec![0; 200_000]))));
    let scan =
        ReadOp::Scan { bucket: name("h"), range: KeyRange::default(), limit: 0, reverse: false, keys_only: false };
    let Ok(Reply::Page(first)) = replica.read(scan.clone()) else { panic!("no page") };
    assert!((0..VIEWS_MAX).all(|_| replica.read(scan.clone()).is_ok()));
    replica.write(EMPTY).unwrap();
    replica.wait(2 * VIEW_IDLE_MS_MAX);
    let next = ReadOp::ScanNext { view: first.next.unwrap() };
    assert!(matches!(replica.read(next.clone()), Ok(Reply::Page(page)) if page.entries[0].key == "1"));
    replica.write(compact(Moment::Now)).unwrap();
    assert!(matches!(replica.read(next), Err(Error::Compacted(_))));
}

#[test]
fn the_history_counts_against_the_maximum_size() {
    let mut replica = Replica { worker: worker(MemoryStore::new()), clock_ms: DAY_MS, format: 0 };
    let (default_ttl_ms, max_bytes, keep_ms) = (None, Some(2_500), DAY_MS);
    let create = Write::CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists: false, created_ms: 1, keep_ms };
    let large = || set("k", vec![0; 1_000]);
    let overwrites = Write::Batch { ops: vec![BatchOp::Expire { key: key("k"), ttl_ms: None }; 6] };
    let are_full =
        [extended(create), large(), large(), EMPTY, large(), overwrites, compact(Moment::Now)].map(|write| {
            replica.write(write).unwrap();
            replica.wait(0);
            replica.machine().bucket_bounds()[&name("h")].is_full
        });
    assert_eq!(are_full, [false, false, false, false, false, true, false]);
}

#[test]
fn a_write_that_replaces_too_much_has_no_effect() {
    let mut replica = Replica::keeping(DAY_MS);
    replica.write(set("k", vec![0; VALUE_BYTES_MAX])).unwrap();
    let (before, ops) = (replica.info(), vec![BatchOp::Expire { key: key("k"), ttl_ms: None }; 4_000]);
    assert!(
        matches!(replica.write(Write::Batch { ops }), Err(Error::InvalidArgument(why)) if why.contains("split it"))
    );
    assert_eq!(replica.info(), before);
}

#[test]
fn a_bucket_that_is_emptied_too_often_loses_its_keys_one_by_one() {
    let (mut replica, longest) = (Replica::keeping(DAY_MS), "\0".repeat(KEY_BYTES_MAX));
    for count in 0..=EMPTYINGS_KEPT_MAX {
        replica.write(set(&longest, count.to_string())).unwrap();
        let expected = (count == EMPTYINGS_KEPT_MAX).then_some(1);
        assert!(matches!(replica.write(EMPTY), Ok(Reply::DeleteRange { deleted, .. }) if deleted == expected));
    }
    let mut copy = Replica::plain();
    transfer(&mut replica.worker, &mut copy.worker, 100_000);
    assert_eq!([3, 4, 515].map(|at| copy.value_at(Version(at), &longest)), ["0", "-", "256"]);
}

#[test]
fn a_watcher_follows_a_bucket_into_its_history_and_learns_of_its_end() {
    let mut replica = Replica::plain();
    for write in [set("a", "1"), keep(DAY_MS), set("b", "2")] {
        replica.write(write).unwrap();
    }
    assert!(replica.changes(1).unwrap().iter().map(|change| change.version.0).eq([2, 4]));
    replica.read(ReadOp::changes(ChangesRead { waits: true, ..watch(5) }.into())).unwrap();
    assert_eq!(replica.apply(&[put("default", "k", "v"), put("default", "k", "v")]).len(), 2, "it still waits");
    let woken = replica.apply(&[put("h", "c", "3"), drop_bucket("h")]).pop();
    assert_eq!(woken, Some(Ok(Reply::ChangesForgotten { first: Version(6) })));
    assert_eq!(replica.changes(5), Err(6), "the last change is gone with the bucket");
}

#[test]
fn versions_that_lost_writes_may_have_had_are_never_served() {
    let mut replica = Replica::keeping(DAY_MS);
    replica.write(set("k", "kept")).unwrap();
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    let (mut store, mut machine) = (replica.worker.store().clone(), replica.machine().clone());
    store
        .write(
            machine.continue_alone(NodeId(1), crate::raft::Configuration::of([NodeId(1)]).encode(), 1, false).unwrap(),
        )
        .unwrap();
    let survivor = Replica { worker: worker(store), clock_ms: DAY_MS, format: 0 };
    replica.write(set("k", "lost")).unwrap();
    replica.restore(&exported);
    for mut replica in [replica, survivor] {
        replica.write(set("k", "new")).unwrap();
        let versions = [3, 4, replica.version()];
        assert_eq!(versions.map(|at| replica.value_at(Version(at), "k")), ["kept", "compacted", "new"]);
        assert_eq!([3, 4, 5].map(|from| replica.changes(from).ok().map(|all| all.len())), [Some(2), Some(1), None]);
    }
    let mut other = Replica::plain();
    other.restore(&exported);
    assert!(other.changes(3).is_err(), "its watchers have followed another bucket");
}

#[test]
fn each_version_of_a_busy_key_is_found_through_its_chain() {
    let mut replica = Replica { format: drey_types::format::FORMAT_WITH_BOUNDS, ..Replica::keeping(DAY_MS) };
    // A large value ends a chain early.
    let value = |version: u64| if version == 20 { "x".repeat(70_000) } else { version.to_string() };
    (3..=40).for_each(|version| drop(replica.write(set("k", value(version))).unwrap()));
    assert_eq!(replica.value_at(Version(2), "k"), "-");
    for version in 3..=40 {
        assert_eq!(replica.value_at(Version(version), "k"), value(version));
    }
    assert_eq!(replica.changes(3).unwrap().len(), 38);
    replica.write(compact(Version(30))).unwrap();
    replica.wait(0);
    assert_eq!(replica.value_at(Version(30), "k"), "30");
}

#[test]
fn two_puts_in_each_version_make_no_endless_chain() {
    let mut replica = Replica { format: drey_types::format::FORMAT_WITH_BOUNDS, ..Replica::keeping(DAY_MS) };
    replica.write(set("k", "3")).unwrap();
    for version in 4..200 {
        let put = |value: String| BatchOp::Put { key: key("k"), value: value.into(), ttl_ms: None };
        replica.write(Write::Batch { ops: vec![put("replaced".into()), put(version.to_string())] }).unwrap();
    }
    for version in 3..200 {
        assert_eq!(replica.value_at(Version(version), "k"), version.to_string());
    }
    let store = super::super::inline::DiskStore { data: replica.worker.store().clone(), ..Default::default() };
    let (catalog, at) = (replica.machine().catalog(), Moment::Version(Version(3)));
    catalog.get_at(&store, &name("h"), (&[key("k")], None), at, 0).unwrap();
    assert!(store.reads.get() < 20, "{} reads", store.reads.get());
}

#[test]
fn a_restore_converts_times_as_the_leader_says() {
    let mut replica = Replica::keeping(DAY_MS);
    replica.write(set("a", "1")).unwrap();
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    let mut other = Replica::plain();
    other.write(Write::SkipVersions { last: Version(1_000) }).unwrap();
    for (part, steps) in (0..).zip(exported.iter().filter_map(Entry::history_part)) {
        let steps = drey_types::operation::replay::steps_with_walls_ahead(
            steps,
            replica.machine().clock().stamp.walls_ahead_ms + 500,
        );
        other.write(extended(Write::Replay { part, steps, is_copy: false })).unwrap();
    }
    assert_eq!(other.info().first_ms, replica.info().first_ms - 500);
}

#[test]
fn no_archive_makes_a_history_unreadable() {
    let mut replica = Replica::plain();
    for write in [set("a", "1"), keep(DAY_MS), set("a", "2"), EMPTY, many_puts(2, Some(5))] {
        replica.write(write).unwrap();
    }
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    let parts: Vec<Vec<u8>> = exported.iter().filter_map(Entry::history_part).map(|part| part.to_vec()).collect();
    let places = parts.iter().enumerate().flat_map(|(part, bytes)| (0..bytes.len()).map(move |at| (part, at)));
    for ((part, at), bits) in places.flat_map(|place| [1, 2, 3, 0xff].map(|bits| (place, bits))) {
        let (mut damaged, mut replica) = (parts.clone(), Replica::plain());
        damaged[part][at] ^= bits;
        replica.write(Write::SkipVersions { last: Version(1_000) }).unwrap();
        for (part, steps) in (0..).zip(damaged) {
            drop(replica.write(extended(Write::Replay { part, steps: steps.into(), is_copy: false })));
        }
        assert!(replica.pages(ReadOp::Export { bucket: name("h") }).is_ok());
        transfer(&mut replica.worker, &mut Replica::plain().worker, 10_000);
        replica.wait(2 * DAY_MS);
    }
}

#[test]
fn a_restored_key_expires_although_its_time_is_unchanged() {
    let mut replica = Replica::keeping(DAY_MS);
    replica.write(many_puts(1, Some(5))).unwrap();
    let (exported, _) = replica.pages(ReadOp::Export { bucket: name("h") }).unwrap();
    replica.restore(&exported);
    replica.write(many_puts(1, Some(5))).unwrap();
    let version = replica.version();
    replica.wait(5);
    assert_eq!(replica.version(), version + 1);
}

#[test]
fn a_large_version_is_read_only_for_a_watcher_that_has_room() {
    let mut replica = Replica::keeping(DAY_MS);
    replica.write(set("k", vec![0; 1 << 20])).unwrap();
    let mut read = |read| replica.read(ReadOp::StoredChanges(Box::new(read))).unwrap();
    let Reply::TooLarge { bytes, .. } = read(watch(3)) else { panic!("it was read") };
    assert!(
        matches!(read(ChangesRead { bytes_max: bytes, ..watch(3) }), Reply::Changes(all) if all.changes.len() == 1)
    );
}
