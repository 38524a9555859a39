//! Two clusters with the same id, on a store without conditional puts.

use super::*;
use drey_machine::entry::Position;
use drey_types::system::Destination;

/// An idle cluster. Its log has the entries of the terms in `past`, and its own.
struct Cluster {
    term: u64,
    past: Vec<u64>,
    epoch: u64,
    now_ms: u64,
    is_copy: bool,
    destination: Destination,
    publisher: Publisher,
    published: Option<Published>,
}

impl Leader for Cluster {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn confirm(&self) -> Option<()> {
        Some(())
    }

    fn tail(&self, after: Option<Position>, _: usize) -> Option<Tail> {
        let own = Position { term: Term(self.term), ..at(1) };
        let is_foreign = after.is_some_and(|after| after != own && !self.past.contains(&after.term.0));
        Some(if is_foreign { Tail::Diverged(own) } else { Tail::Truncated(own) })
    }

    fn base(&self) -> Option<Base> {
        None
    }
}

impl Cluster {
    fn start(term: u64, past: &[u64], is_copy: bool) -> Cluster {
        let setting = BackupSetting { place: "a".to_owned(), keep_ms: 600_000, recipients: Vec::new(), since_ms: 0 };
        let destination = Destination { setting, interval_ms: 1_000, fork: 0 };
        Cluster {
            term,
            past: past.to_vec(),
            epoch: 0,
            now_ms: 0,
            is_copy,
            destination,
            publisher: Publisher::default(),
            published: None,
        }
    }

    /// Returns its fork, and whether it reports a second writer.
    fn state(&self) -> (u32, bool) {
        (self.destination.fork, self.published.as_ref().unwrap().rival.is_some())
    }
}

fn run(root: &Names, seconds: std::ops::Range<u64>, clusters: &mut [&mut Cluster]) {
    for now_ms in seconds.map(|second| 1_000 * second) {
        for cluster in clusters.iter_mut() {
            cluster.now_ms = now_ms;
            let mut publisher = std::mem::take(&mut cluster.publisher);
            match publisher.publish(&Writer {
                leader: *cluster,
                term: Term(cluster.term),
                members: &[format!("at the address {}", cluster.term)],
                tail_of: &|_, _| None,
                root,
                destination: &cluster.destination,
                groups: &[Progress::default()],
                mono_ms: now_ms,
                is_copy: cluster.is_copy,
                is_last: false,
                is_upgraded: true,
            }) {
                Err(ObjectError::MustFork(cause)) => {
                    cluster.destination.fork = Origin::reserve(root, &cluster.destination, cause, now_ms).unwrap();
                }
                published => {
                    cluster.published = published.unwrap().or(cluster.published.take());
                    cluster.publisher = publisher;
                }
            }
        }
    }
}

#[test]
fn a_copy_beside_its_original_forks_and_both_report_it() {
    for (is_copy, obvious) in [(true, Some(0)), (false, None)] {
        let root = &Names::default();
        let mut original = Cluster::start(1, &[], false);
        let mut copy = Cluster::start(2, &[1], is_copy);
        run(root, 1..5, &mut [&mut original]);
        run(root, 5..15, &mut [&mut original, &mut copy]);
        run(root, 15..18, &mut [&mut original]);
        assert_eq!(Forks::read(root).unwrap().obvious(), None, "the original may be the old machine of a move");
        run(root, 18..30, &mut [&mut original]);
        assert_eq!([original.state(), copy.state()], [(0, true), (1, true)]);
        assert_eq!(Forks::read(root).unwrap().obvious(), obvious);
    }
}

#[test]
fn a_moved_cluster_goes_on_without_a_report() {
    for (is_copy, fork) in [(false, 0), (true, 1)] {
        let root = &Names::default();
        run(root, 1..5, &mut [&mut Cluster::start(1, &[], false)]);
        let mut moved = Cluster::start(2, &[1], is_copy);
        run(root, 5..200, &mut [&mut moved]);
        assert_eq!(moved.state(), (fork, false));
        assert_eq!(Forks::read(root).unwrap().obvious(), Some(fork));
        assert!(root.0.borrow().len() < 80, "old manifests are deleted");
    }
}

#[test]
fn an_original_that_a_disk_image_has_displaced_keeps_its_past() {
    let root = &Names::default();
    run(root, 1..5, &mut [&mut Cluster::start(1, &[], false)]);
    let mut image = Cluster::start(2, &[1], false);
    image.destination.setting.keep_ms = 1_000;
    run(root, 5..10, &mut [&mut image]);
    let mut original = Cluster::start(3, &[1], false);
    run(root, 10..20, &mut [&mut image, &mut original]);
    assert_eq!([image.state(), original.state()], [(0, true), (1, true)]);
    assert_eq!(image.published.unwrap().needed_ms, 600_000);
    assert_eq!(Forks::read(root).unwrap().obvious(), None);
}

#[test]
fn an_outdated_copy_does_not_succeed_a_lost_original() {
    let root = &Names::default();
    run(root, 1..5, &mut [&mut Cluster::start(2, &[1], false)]);
    let mut copy = Cluster::start(3, &[1], true);
    run(root, 50..60, &mut [&mut copy]);
    assert_eq!((copy.state(), Forks::read(root).unwrap().obvious()), ((1, false), None));
}

#[test]
fn a_disk_image_forks_if_the_interval_is_too_long_to_watch() {
    let root = &Names::default();
    let mut original = Cluster::start(1, &[], false);
    original.destination.interval_ms = 60_000;
    run(root, 1..2, &mut [&mut original]);
    run(root, 2..20, &mut [&mut Cluster::start(2, &[1], false)]);
    run(root, 61..62, &mut [&mut original]);
    assert_eq!((original.state(), Forks::read(root).unwrap().obvious()), ((0, true), Some(0)));
}

#[test]
fn only_the_manifest_after_a_leaders_first_look_can_be_a_late_one() {
    let root = &Names::default();
    let mut original = Cluster::start(3, &[1], false);
    run(root, 1..5, &mut [&mut original]);
    // The original cannot reach the store for a while, and then has a higher term than the image.
    let mut image = Cluster::start(4, &[1, 3], false);
    run(root, 5..15, &mut [&mut image]);
    original.term = 5;
    run(root, 15..20, &mut [&mut original]);
    assert_eq!([image.destination.fork, original.destination.fork], [0, 1]);
}

#[test]
fn a_recovery_succeeds_a_manifest_that_was_under_way_but_no_later_one() {
    for (written_at, obvious) in [(5, Some(1)), (7, None)] {
        let root = &Names::default();
        let mut lost = Cluster::start(1, &[], false);
        run(root, 1..5, &mut [&mut lost]);
        let mut recovered = Cluster { epoch: 1, ..Cluster::start(2, &[1], false) };
        run(root, 6..9, &mut [&mut recovered]);
        run(root, written_at..written_at + 1, &mut [&mut lost]);
        assert_eq!(Forks::read(root).unwrap().obvious(), obvious);
    }
}

#[test]
fn a_late_manifest_names_an_entry_that_the_new_leader_has() {
    for (past, fork) in [(&[1, 2][..], 0), (&[1], 1)] {
        let root = &Names::default();
        run(root, 1..5, &mut [&mut Cluster::start(1, &[], false)]);
        let mut earlier = Cluster::start(2, &[1], false);
        let mut leader = Cluster::start(3, past, false);
        run(root, 5..6, &mut [&mut earlier]);
        let mut second = 6;
        while earlier.published.is_none() {
            assert!(second < 600, "the earlier leader publishes no manifest");
            run(root, second..second + 1, &mut [&mut earlier, &mut leader]);
            second += 1;
        }
        run(root, second..second + 20, &mut [&mut leader]);
        assert_eq!(leader.destination.fork, fork, "with the entries of the terms {past:?}");
    }
}
