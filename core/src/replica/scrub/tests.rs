use super::*;

const HOUR_MS: u64 = 3_600_000;
const OWN: NodeId = NodeId(1);
const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn of_three(side: &BTreeSet<NodeId>) -> bool {
    side.len() >= 2
}

/// A leader whose first part is due.
fn begun() -> Scrub {
    let mut scrub = Scrub::default();
    assert_eq!(scrub.due(0, 0, HOUR_MS), None, "a new leader waits");
    assert_eq!(scrub.due(FIRST_PASS_MS, 0, HOUR_MS), Some(Bytes::new()));
    scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
    scrub
}

/// Answers a part for all replicas, and ends it. `next` is the start of the next part.
fn part(scrub: &mut Scrub, index: u64, hashes: &[(u64, u64)], next: Option<&'static [u8]>) -> PartResult {
    scrub.read(LogIndex(index), 10, next.map(Bytes::from_static));
    hashes.iter().for_each(|&(id, hash)| scrub.answered(NodeId(id), LogIndex(index), hash));
    scrub.end_part(FIRST_PASS_MS + 100, OWN, of_three)
}

#[test]
fn a_pass_goes_from_part_to_part_and_is_repeated() {
    let mut scrub = begun();
    let now_ms = FIRST_PASS_MS;
    assert_eq!(scrub.due(now_ms, 0, HOUR_MS), None, "one part at a time");
    scrub.read(LogIndex(5), 10, Some(Bytes::from_static(b"k")));
    scrub.answered(NodeId(4), LogIndex(5), 9);
    for id in ALL {
        assert_eq!(scrub.end_part(now_ms, OWN, of_three), PartResult::default());
        assert_eq!(scrub.due(now_ms, 0, HOUR_MS), None, "not all have answered");
        scrub.answered(id, LogIndex(5), 7);
    }
    assert_eq!(
        scrub.end_part(now_ms, OWN, of_three),
        PartResult::default(),
        "the answer of node 4, which was not asked, does not count"
    );
    assert_eq!(scrub.due(now_ms, 0, HOUR_MS).as_deref(), Some(&b"k"[..]));
    scrub.begin(LogIndex(6), &ALL, |_| true, now_ms + 100);
    assert_eq!(part(&mut scrub, 6, &[(1, 7), (2, 7), (3, 7)], None), PartResult::default());
    let status = scrub.status(now_ms + 105);
    assert_eq!((status.passes, status.previous_bytes, status.is_running), (1, 20, false));
    assert_eq!((status.finished_ms_ago, status.differences), (Some(5), 0));
    assert_eq!(scrub.due(now_ms + HOUR_MS - 1, 0, HOUR_MS), None);
    assert_eq!(scrub.due(now_ms + HOUR_MS, 0, HOUR_MS), Some(Bytes::new()));
}

#[test]
fn the_replicas_that_differ_from_a_majority_are_reported() {
    let judged = |hashes: &[(u64, u64)]| {
        let mut scrub = begun();
        let first = part(&mut scrub, 5, hashes, None);
        if scrub.due(FIRST_PASS_MS + 100, 0, HOUR_MS).is_none() {
            return first;
        }
        assert_eq!(first, PartResult::default(), "it is compared again before it is reported");
        scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
        part(&mut scrub, 5, hashes, None)
    };
    let found = |replicas: &[u64], is_minority, heal: Option<u64>| {
        let replicas = replicas.iter().copied().map(NodeId).collect();
        PartResult {
            difference: Some(Difference { index: LogIndex(5), replicas, is_minority }),
            heal: heal.map(NodeId),
        }
    };
    assert_eq!(judged(&[(1, 7), (2, 7), (3, 7)]), PartResult::default());
    assert_eq!(judged(&[(1, 7), (2, 8), (3, 7)]), found(&[2], true, Some(2)));
    assert_eq!(judged(&[(1, 8), (2, 7), (3, 7)]), found(&[1], true, Some(1)), "the leader itself");
    assert_eq!(
        judged(&[(1, 7), (2, 8)]),
        found(&[1, 2], false, None),
        "without a majority, it is not known which one is right"
    );
    assert_eq!(judged(&[(1, 7), (2, 8), (3, 9)]), found(&[1, 2, 3], false, None));
    assert_eq!(judged(&[(1, 7)]), PartResult::default());
}

#[test]
fn the_end_of_a_pass_decides_which_replica_is_healed() {
    let (second, third, own) = ([(1, 7), (2, 8), (3, 7)], [(1, 7), (2, 7), (3, 8)], [(1, 8), (2, 7), (3, 7)]);
    let (none, undecided) = ([(1, 7), (2, 7), (3, 7)], [(1, 7), (2, 8), (3, 9)]);
    let healed = |parts: &[[(u64, u64); 3]]| {
        let mut scrub = begun();
        let mut heal = None;
        for (at, hashes) in parts.iter().enumerate() {
            assert_eq!(heal, None, "before the end");
            if at > 0 {
                scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
            }
            let next: Option<&[u8]> = (at + 1 < parts.len()).then_some(b"k");
            heal = part(&mut scrub, 5, hashes, next).heal;
            if *hashes == undecided {
                scrub.begin(LogIndex(5), &ALL, |_| true, FIRST_PASS_MS + 100);
                heal = part(&mut scrub, 5, hashes, next).heal;
            }
        }
        assert_eq!(scrub.due(FIRST_PASS_MS + FIRST_PASS_MS, 0, HOUR_MS), Some(Bytes::new()), "the next one comes soon");
        heal
    };
    assert_eq!(healed(&[second, none, second]), Some(NodeId(2)));
    assert_eq!(
        healed(&[third, second]),
        Some(NodeId(2)),
        "one after the other, from a leader that is right in all parts"
    );
    assert_eq!(healed(&[own, none]), Some(OWN));
    assert_eq!(healed(&[own, second]), None, "another possible leader is wrong, too");
    assert_eq!(healed(&[second, undecided]), None);
}

#[test]
fn a_silent_replica_is_asked_again_after_a_while() {
    let mut scrub = begun();
    assert_eq!(part(&mut scrub, 5, &[(1, 7), (2, 7)], Some(b"k")), PartResult::default());
    assert_eq!(scrub.due(FIRST_PASS_MS + 100, 0, HOUR_MS).as_deref(), Some(&b"k"[..]));
    let asked = scrub.begin(LogIndex(6), &ALL, |_| true, u64::MAX);
    assert_eq!(asked, [NodeId(1), NodeId(2)].into());
    for _ in 0..SILENT_FOR_PARTS {
        part(&mut scrub, 6, &[(1, 7), (2, 7), (3, 7)], Some(b"k"));
        scrub.begin(LogIndex(6), &ALL, |_| true, u64::MAX);
    }
    assert_eq!(
        part(&mut scrub, 6, &[(1, 7), (2, 7)], None).heal,
        None,
        "the replica that was silent is asked again, and does not answer"
    );
    assert_eq!(scrub.status(0).skipped, 1);
}

#[test]
fn a_pass_counts_if_a_quorum_compared_each_part() {
    let mut scrub = begun();
    part(&mut scrub, 5, &[(1, 7), (2, 7), (3, 7)], Some(b"k"));
    scrub.begin(LogIndex(6), &ALL, |id| id == OWN, u64::MAX);
    part(&mut scrub, 6, &[(1, 7)], None);
    let status = scrub.status(FIRST_PASS_MS);
    assert_eq!((status.passes, status.skipped, status.is_running), (0, 2, false));
}

#[test]
fn a_part_does_not_end_before_the_leader_has_read_it() {
    let mut scrub = begun();
    [2, 3].into_iter().for_each(|id| scrub.answered(NodeId(id), LogIndex(5), 7));
    assert_eq!(scrub.end_part(u64::MAX, OWN, of_three), PartResult::default());
    assert!(scrub.is_comparing());
    part(&mut scrub, 5, &[(1, 7)], None);
    assert_eq!(scrub.status(0).passes, 1);
}

#[test]
fn a_pass_ends_with_the_leadership_and_an_interval_of_0_means_never() {
    assert_eq!(Scrub::default().due(u64::MAX, 0, 0), None);
    let mut scrub = begun();
    scrub.stand_down();
    assert_eq!(scrub.status(0), ScrubStatus::default());
    assert_eq!(scrub.due(FIRST_PASS_MS, FIRST_PASS_MS, HOUR_MS), None, "a new leader waits again");
}

#[test]
fn a_new_leader_continues_at_once_and_its_pass_ends_where_it_began() {
    for last_end in [Some(&b"m"[..]), Some(b"p"), None] {
        let mut scrub = Scrub::default();
        scrub.note_next(Some("m".into()));
        scrub.stand_down();
        for (start, end) in [(&b"m"[..], None), (b"", Some(&b"f"[..])), (b"f", last_end)] {
            assert_eq!((scrub.due(0, 0, HOUR_MS).unwrap(), scrub.status(0).passes), (start.into(), 0));
            scrub.begin(LogIndex(5), &ALL, |_| true, 100);
            part(&mut scrub, 5, &[(1, 7), (2, 7), (3, 7)], end);
        }
        assert_eq!((scrub.due(0, 0, HOUR_MS), scrub.status(0).passes), (None, 1));
    }
}
