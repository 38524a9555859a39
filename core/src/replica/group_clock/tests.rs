use super::*;

const HOUR_MS: u64 = 3_600_000;

fn at(mono_ms: u64) -> Tick {
    Tick { mono_ms, wall_ms: 50 * HOUR_MS + mono_ms }
}

fn stamp(clock_ms: u64) -> Stamp {
    Stamp { clock_ms, ..Stamp::default() }
}

fn reading(term: u64, clock_ms: u64) -> ClockReading {
    ClockReading { term: Term(term), clock_ms, ..ClockReading::default() }
}

/// The report of a replica that was restarted after it saw this stamp.
fn logged(term: u64, clock_ms: u64) -> ClockReport {
    ClockReport { logged: reading(term, clock_ms), ..ClockReport::default() }
}

/// The report of a replica that has counted the time up to this.
fn counted(term: u64, clock_ms: u64) -> ClockReport {
    ClockReport { counted: Some(reading(term, clock_ms)), ..ClockReport::default() }
}

/// The clock of a replica that follows a leader with this clock.
fn follower(term: u64, clock_ms: u64, now: Tick) -> GroupClock {
    let mut clock = GroupClock::default();
    clock.take(NodeId(9), Term(term), counted(term, clock_ms), now);
    clock
}

fn settle(clock: &mut GroupClock, term: u64, now: Tick, others: &[ClockReport]) -> ClockAdjustment {
    clock.lead(Term(term), now);
    let own = clock.report(now);
    clock.take(NodeId(1), Term(term), own, now);
    for (at, report) in others.iter().enumerate() {
        clock.take(NodeId(2 + at as u64), Term(term), *report, now);
    }
    clock.settle(now, &[], 0, |reported| reported.len() == 1 + others.len()).expect("all have reported")
}

#[test]
fn the_first_clock_is_the_lower_median_of_the_walls() {
    let wall = |hours: u64| ClockReport { wall_ms: hours * HOUR_MS, ..ClockReport::default() };
    for (others, expected) in [
        (vec![], 50),
        (vec![wall(49)], 49),
        (vec![wall(51)], 50),
        (vec![wall(49), wall(99)], 50),
        (vec![wall(1), wall(2)], 2),
        (vec![wall(51), wall(52), wall(53)], 51),
    ] {
        let settled = settle(&mut GroupClock::default(), 2, at(0), &others);
        assert_eq!(settled.to_ms, expected * HOUR_MS, "{others:?}");
        assert!(!settled.is_jump(), "the first start is no jump");
    }
}

#[test]
fn nothing_is_stamped_before_a_quorum_has_reported() {
    let mut clock = GroupClock::default();
    clock.lead(Term(2), at(0));
    clock.take(NodeId(1), Term(2), clock.report(at(0)), at(0));
    clock.take(NodeId(2), Term(1), ClockReport::default(), at(0));
    assert_eq!(
        clock.settle(at(0), &[], 0, |reported| reported.len() == 2),
        None,
        "a report of another round does not count"
    );
    assert_eq!(clock.stamp(at(0)), None);
    clock.take(NodeId(2), Term(2), ClockReport { wall_ms: 60 * HOUR_MS, ..ClockReport::default() }, at(0));
    assert!(clock.settle(at(0), &[], 0, |reported| reported.len() == 2).is_some());
    let begun_ms = clock.stamp(at(0)).unwrap().clock_ms;
    assert_eq!(clock.stamp(at(7)).unwrap().clock_ms, begun_ms + 7, "the clock advances");
    clock.stand_down();
    assert_eq!(clock.stamp(at(8)), None);
}

#[test]
fn missing_reports_are_requested_again_each_tick() {
    let peers = [NodeId(2), NodeId(3)];
    let mut clock = GroupClock::default();
    clock.lead(Term(2), at(0));
    assert_eq!(clock.ask(&peers, at(0), 100), peers);
    clock.take(NodeId(2), Term(2), ClockReport::default(), at(0));
    assert_eq!(clock.ask(&peers, at(99), 100), []);
    assert_eq!(clock.ask(&peers, at(100), 100), [NodeId(3)]);
}

/// Without a stamp, a replica with a wrong wall clock would refuse each report, and ask for ever.
#[test]
fn a_count_of_an_earlier_leader_needs_no_report_while_the_log_has_no_stamp() {
    let clock = follower(3, 5_000, at(0));
    assert!(clock.report(at(0)).counted.is_some());
    assert!(clock.is_known(Some(Term(4))));
}

#[test]
fn a_restarted_replica_asks_until_it_gets_a_count() {
    let peers = [NodeId(2), NodeId(3)];
    let mut clock = GroupClock::recovered(Term(3), stamp(1_000), at(0));
    assert!(!clock.is_known(None));
    assert_eq!(clock.ask(&peers, at(0), 100), peers);
    clock.take(NodeId(2), Term(3), logged(4, 9_000), at(10));
    let by_an_older_leader = counted(2, 9_000);
    clock.take(NodeId(2), Term(3), by_an_older_leader, at(20));
    assert_eq!(clock.report(at(20)).counted, None);
    assert_eq!(clock.ask(&peers, at(99), 100), []);
    assert_eq!(clock.ask(&peers, at(100), 100), peers);
    clock.take(NodeId(3), Term(3), counted(3, 5_000), at(120));
    assert_eq!(clock.report(at(150)).counted, Some(reading(3, 5_030)));
    assert!(clock.is_known(None) && clock.is_known(Some(Term(3))));
    assert!(!clock.is_known(Some(Term(4))), "the next leader's may be slower");
    assert!(GroupClock::default().is_known(Some(Term(4))), "a clock that has not started needs no report");
}

#[test]
fn a_count_outweighs_wall_clocks() {
    let mut clock = GroupClock::recovered(Term(2), stamp(1000), at(0));
    clock.take(NodeId(2), Term(3), counted(3, 2000), at(10));
    let far = ClockReport { wall_ms: 99 * HOUR_MS, ..ClockReport::default() };
    let settled = settle(&mut clock, 4, at(500), &[far, far]);
    assert_eq!(settled, ClockAdjustment { from_ms: 2490, to_ms: 2490 });
}

#[test]
fn a_stamp_is_a_lower_limit_of_the_clock() {
    // It was cut off and receives the entries that it missed: their stamps are old.
    let mut clock = follower(2, 60_000, at(0));
    clock.saw(Term(3), stamp(1_000), at(30_000));
    assert_eq!(clock.estimate_ms(at(30_000)), 90_000);
    assert!(!clock.is_known(Some(Term(4))));
    assert_eq!(
        clock.report(at(30_000)),
        ClockReport { wall_ms: at(30_000).wall_ms, logged: reading(3, 1_000), ..counted(2, 90_000) }
    );
    // If it was restarted as well, it does not know how old they are.
    let mut clock = GroupClock::recovered(Term(2), stamp(500), at(0));
    clock.saw(Term(3), stamp(1_000), at(30_000));
    assert!(!clock.is_known(None));
    assert_eq!(clock.report(at(30_000)).logged, reading(3, 1_000));
}

#[test]
fn the_newest_leaders_clock_counts() {
    // An isolated former leader has another clock, but could not commit anything with it.
    let former = counted(2, 9000);
    assert_eq!(settle(&mut follower(3, 5000, at(0)), 4, at(100), &[former]).to_ms, 5100);
}

#[test]
fn a_count_from_an_older_leader_limits_wall_clocks() {
    // A leader got its report late, so its clock is 600 ms behind that of its predecessor. It is
    // restarted after 3 s.
    let last = Stamp { clock_ms: 47 * HOUR_MS, walls_ahead_ms: 3 * HOUR_MS as i64, counted_since: Term(2) };
    let report = |wall_ms, clock_ms| ClockReport { wall_ms, ..counted(2, clock_ms) };
    let settled = |wall_ms, clock_ms| {
        let mut clock = GroupClock::recovered(Term(3), last, at(3_000));
        settle(&mut clock, 4, at(3_000), &[report(wall_ms, clock_ms)]).to_ms - 47 * HOUR_MS
    };
    let wall_ms = 50 * HOUR_MS + 3_000;
    let (right, early) = (47 * HOUR_MS + 3_600, 47 * HOUR_MS + 2_900);
    assert_eq!(settled(wall_ms, right), 3_000, "wall clocks show the difference");
    assert_eq!(settled(wall_ms - 40, right), 2_960, "they differ a little");
    assert_eq!(settled(wall_ms + HOUR_MS, right), 3_000, "one that is ahead moves nothing forward");
    assert_eq!(settled(wall_ms, early), 2_900, "not more than the count");
    assert_eq!(settled(wall_ms - HOUR_MS, right), 0, "one that is far behind does not count, and no stamp falls");
    let after_a_minute = right + 57_000;
    assert_eq!(settled(wall_ms - HOUR_MS, after_a_minute), 60_600 - CLOCK_REPORT_DELAY_MS_MAX);
}

#[test]
fn a_count_from_before_time_was_lost_is_only_an_upper_limit() {
    // One replica follows the leader of term 2, and is cut off. The others are down for half an
    // hour. When they start, one of their wall clocks is behind, and the clock loses this time. A
    // second later, they restart again and reach the replica that has counted.
    let down_ms = HOUR_MS / 2;
    let mut cut_off = follower(2, 40 * HOUR_MS, at(0));
    let mut lost = GroupClock::recovered(
        Term(2),
        Stamp { walls_ahead_ms: 10 * HOUR_MS as i64, ..stamp(40 * HOUR_MS) },
        at(down_ms),
    );
    let behind = ClockReport { wall_ms: 49 * HOUR_MS, ..logged(2, 40 * HOUR_MS) };
    assert_eq!(settle(&mut lost, 3, at(down_ms), &[behind]).to_ms, 40 * HOUR_MS);
    let last = lost.stamp(at(down_ms)).unwrap();
    assert_eq!(last.counted_since, Term(3));
    let now = at(down_ms + 1_000);
    for wall_ms in [now.wall_ms, now.wall_ms + HOUR_MS, now.wall_ms - HOUR_MS] {
        let mut next = GroupClock::recovered(Term(3), last, now);
        let settled = settle(&mut next, 4, now, &[ClockReport { wall_ms, ..cut_off.report(now) }]);
        assert!((0..=1_000).contains(&(settled.to_ms - 40 * HOUR_MS)), "{wall_ms}: {settled:?}");
        assert_eq!(next.stamp(now).unwrap().counted_since, Term(4));
    }
    // A leader that starts from a count keeps the term since which the time was counted.
    cut_off.saw(Term(3), last, now);
    cut_off.take(
        NodeId(2),
        Term(3),
        ClockReport { counted: Some(ClockReading::of(Term(3), last)), ..ClockReport::default() },
        now,
    );
    settle(&mut cut_off, 4, now, &[]);
    assert_eq!(cut_off.stamp(now).unwrap().counted_since, Term(3));
}

#[test]
fn a_wrong_report_of_wall_clocks_moves_the_clock_by_a_limited_time() {
    let lie = ClockReading { walls_ahead_ms: -(1 << 60), ..reading(2, 1) };
    for recovered in [GroupClock::default(), GroupClock::recovered(Term(1), stamp(47 * HOUR_MS), at(0))] {
        let lies = ClockReport { wall_ms: 50 * HOUR_MS, logged: lie, counted: None };
        let settled = settle(&mut recovered.clone(), 3, at(0), &[lies]);
        assert!(settled.to_ms <= 51 * HOUR_MS, "{settled:?}");
    }
}

#[test]
fn after_a_restart_of_all_members_wall_clocks_tell_the_time() {
    let restarted = ClockReport { wall_ms: 50 * HOUR_MS, ..logged(2, 47 * HOUR_MS) };
    let mut clock = GroupClock::recovered(Term(2), stamp(47 * HOUR_MS), at(0));
    let settled = settle(&mut clock, 3, at(0), &[restarted]);
    assert_eq!(settled.to_ms, 50 * HOUR_MS);
    assert!(settled.is_jump());
    // A single wrong one does not move the clock forward.
    let wrong = ClockReport { wall_ms: 999 * HOUR_MS, ..restarted };
    let mut clock = GroupClock::recovered(Term(2), stamp(50 * HOUR_MS - 7), at(0));
    assert_eq!(
        settle(&mut clock, 3, at(0), &[wrong]),
        ClockAdjustment { from_ms: 50 * HOUR_MS - 7, to_ms: 50 * HOUR_MS }
    );
    // The clock never goes back.
    let mut clock = GroupClock::recovered(Term(2), stamp(60 * HOUR_MS), at(0));
    assert_eq!(settle(&mut clock, 3, at(0), &[restarted]).to_ms, 60 * HOUR_MS);
}

#[test]
fn a_wall_clock_that_was_wrong_and_is_right_again_expires_no_key() {
    let wall = |wall_ms| ClockReport { wall_ms, ..ClockReport::default() };
    // One wall clock is wrong when the group starts: far behind, then far ahead.
    for (wrong_ms, begins_ms) in [(7, 7), (99 * HOUR_MS, 50 * HOUR_MS)] {
        let mut leader = GroupClock::default();
        assert_eq!(settle(&mut leader, 2, at(0), &[wall(wrong_ms)]).to_ms, begins_ms);
        let last = leader.stamp(at(1_000)).unwrap();
        // All members are down for a minute. Then all wall clocks are right.
        for (others, most_ms) in [(wall(50 * HOUR_MS + 61_000), 61_000), (wall(99 * HOUR_MS), 61_000)] {
            let mut restarted = GroupClock::recovered(Term(2), last, at(61_000));
            let settled = settle(&mut restarted, 3, at(61_000), &[others]);
            let passed_ms = settled.to_ms - begins_ms;
            assert!((1_000..=most_ms).contains(&passed_ms), "{wrong_ms}: {passed_ms} ms");
            if wrong_ms == 7 {
                assert_eq!(passed_ms, 61_000, "the wrong one was behind, so the right one counts");
            }
        }
    }
}

#[test]
fn without_a_count_a_leader_waits_a_little_for_all_reports() {
    let voters = [NodeId(1), NodeId(2), NodeId(3)];
    let quorum = |reported: &[NodeId]| reported.len() >= 2;
    let last = stamp(47 * HOUR_MS);
    let report = |wall_ms| ClockReport { wall_ms, ..logged(2, 47 * HOUR_MS) };
    let waiting = || {
        let mut clock = GroupClock::recovered(Term(2), last, at(0));
        clock.lead(Term(3), at(0));
        clock.take(NodeId(1), Term(3), clock.report(at(0)), at(0));
        clock.take(NodeId(2), Term(3), report(48 * HOUR_MS), at(0));
        assert_eq!(clock.settle(at(0), &voters, 300, quorum), None);
        clock
    };
    let mut clock = waiting();
    clock.take(NodeId(3), Term(3), report(50 * HOUR_MS), at(50));
    let all = clock.settle(at(50), &voters, 300, quorum).unwrap();
    assert_eq!(all.to_ms, 50 * HOUR_MS, "the middle one");
    let mut clock = waiting();
    assert_eq!(clock.settle(at(299), &voters, 300, quorum), None);
    assert_eq!(clock.settle(at(300), &voters, 300, quorum).unwrap().to_ms, 48 * HOUR_MS, "the lower one");
    // A single count is enough.
    let mut clock = waiting();
    clock.take(NodeId(2), Term(3), counted(2, 47 * HOUR_MS), at(10));
    assert_eq!(clock.settle(at(10), &voters, 300, quorum).unwrap().to_ms, 47 * HOUR_MS);
    assert!(clock.stamp(at(10)).unwrap().walls_ahead_ms > 2 * HOUR_MS as i64);
    // A late report still shows which wall clock is right, except for the 10 ms that it may have
    // been under way.
    clock.take(NodeId(3), Term(3), report(48 * HOUR_MS), at(10));
    assert_eq!(clock.stamp(at(10)).unwrap().walls_ahead_ms, HOUR_MS as i64 + 10);
}

#[test]
fn a_clock_without_stamps_starts_at_the_wall_clocks() {
    // A member that joined has a snapshot without a stamp, and becomes the leader.
    let mut clock = GroupClock::default();
    clock.saw(Term(2), stamp(0), at(5));
    clock.lead(Term(3), at(10));
    let voters = [1, 2, 3].map(NodeId);
    clock.take(NodeId(2), Term(3), clock.report(at(10)), at(10));
    let other = ClockReport { wall_ms: 50 * HOUR_MS, ..counted(2, 0) };
    clock.take(NodeId(3), Term(3), other, at(10));
    let settled = clock.settle(at(10), &voters, 300, |reported| reported.len() >= 2).unwrap();
    assert!(settled.to_ms >= 50 * HOUR_MS, "{settled:?}");
    assert!(clock.stamp(at(20)).unwrap().clock_ms > 0);
}

#[test]
fn a_stamp_that_came_late_does_not_set_the_clock_back() {
    let mut clock = follower(2, 1000, at(0));
    clock.saw(Term(2), stamp(1050), at(100));
    assert_eq!(clock.estimate_ms(at(100)), 1100);
    clock.saw(Term(2), stamp(1150), at(110));
    assert_eq!(clock.estimate_ms(at(110)), 1150);
    clock.take(NodeId(2), Term(2), counted(2, 1140), at(110));
    assert_eq!(clock.estimate_ms(at(110)), 1150);
    clock.take(NodeId(2), Term(3), counted(3, 1100), at(120));
    assert_eq!(clock.estimate_ms(at(120)), 1100, "the count of a newer leader replaces it");
}

#[test]
fn a_leader_never_starts_before_its_last_stamp() {
    let mut clock = GroupClock::default();
    clock.saw(Term(2), stamp(5000), at(0));
    assert_eq!(settle(&mut clock, 4, at(0), &[counted(3, 4000)]).to_ms, 5000);
}

#[test]
fn the_highest_time_causes_no_panic() {
    let mut clock = GroupClock::default();
    clock.saw(Term(2), stamp(u64::MAX), at(0));
    assert_eq!(clock.estimate_ms(at(5)), u64::MAX);
    assert_eq!(settle(&mut clock, 3, at(9), &[]).to_ms, u64::MAX);
}

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// A leader of three whose wall clocks all agree with the group's clock.
fn leader() -> GroupClock {
    let mut clock = GroupClock::recovered(Term(1), stamp(0), at(0));
    settle(&mut clock, 2, at(0), &[wall_ahead(0, at(0)); 2]);
    clock
}

fn wall_ahead(hours: i64, now: Tick) -> ClockReport {
    ClockReport { wall_ms: now.wall_ms.saturating_add_signed(hours * HOUR_MS as i64), ..ClockReport::default() }
}

fn survey(clock: &mut GroupClock, now: Tick) -> Option<Term> {
    clock.see_wall(now);
    clock.survey(NodeId(1), now, &VOTERS, &Timing::default(), |answered| answered.len() >= 2)
}

fn hours_ahead(clock: &GroupClock, now: Tick) -> i64 {
    clock.stamp(now).unwrap().walls_ahead_ms / HOUR_MS as i64
}

#[test]
fn wall_clocks_that_change_unreported_are_found_within_a_minute() {
    let (mut clock, now) = (leader(), at(60_000));
    assert!(!clock.is_surveying(at(59_999)) && clock.is_surveying(now));
    let round = survey(&mut clock, now).unwrap();
    clock.take(NodeId(2), round, wall_ahead(1, now), now);
    clock.take(NodeId(3), round, wall_ahead(1, now), now);
    assert_eq!(survey(&mut clock, now), None);
    assert_eq!(hours_ahead(&clock, now), 1);
    assert!(!clock.is_surveying(now));
}

#[test]
fn a_survey_waits_a_little_for_all_voters() {
    let (mut clock, now) = (leader(), at(60_000));
    let round = survey(&mut clock, now).unwrap();
    clock.take(NodeId(2), round, wall_ahead(5, now), now);
    survey(&mut clock, at(60_299));
    assert_eq!(hours_ahead(&clock, at(60_299)), 0, "the third one may outvote it");
    survey(&mut clock, at(60_300));
    assert_eq!(hours_ahead(&clock, at(60_300)), 5);
}

#[test]
fn answers_to_different_surveys_do_not_add_up() {
    let (mut clock, now) = (leader(), at(61_000));
    let lost = survey(&mut clock, at(60_000)).unwrap();
    let round = survey(&mut clock, now).expect("without a quorum, it is repeated");
    clock.take(NodeId(2), lost, wall_ahead(-1, now), now);
    clock.take(NodeId(3), round, wall_ahead(-1, now), now);
    survey(&mut clock, at(61_300));
    assert_eq!(hours_ahead(&clock, at(61_300)), 0);
}

#[test]
fn answers_from_before_a_correction_do_not_undo_it() {
    let (mut clock, now) = (leader(), at(60_000));
    let round = survey(&mut clock, now).unwrap();
    clock.take(NodeId(2), round, wall_ahead(0, now), now);
    clock.take(NodeId(3), round, wall_ahead(0, now), now);
    let corrected = Tick { wall_ms: now.wall_ms + HOUR_MS, ..now };
    assert!(survey(&mut clock, corrected).is_some(), "it asks again");
    assert_eq!(hours_ahead(&clock, corrected), 1);
}

#[test]
fn one_wall_clock_that_is_ahead_does_not_raise_the_least_difference() {
    let mut clock = leader();
    let (before, now) = (clock.least_walls_ahead_ms(), Tick { wall_ms: at(10).wall_ms + HOUR_MS, ..at(10) });
    let round = survey(&mut clock, now).unwrap();
    assert_eq!((hours_ahead(&clock, now), clock.least_walls_ahead_ms()), (1, before), "during the survey");
    clock.take(NodeId(2), round, wall_ahead(-1, now), now);
    let later = Tick { mono_ms: now.mono_ms + 300, wall_ms: now.wall_ms + 300 };
    survey(&mut clock, later);
    assert!(!clock.is_surveying(later));
    assert_eq!((hours_ahead(&clock, later), clock.least_walls_ahead_ms()), (1, before), "with one member down");
}
