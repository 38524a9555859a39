//! A group's clock, as one replica knows it. Times to live are durations on this clock.
//!
//! # Stamps
//!
//! The leader stamps each entry with the clock's time. Its clock starts at some time when it
//! becomes the leader, and then advances with its own monotonic clock. What matters is how far the
//! clock moves between two entries of the log: as far as time did, and never further. So:
//!
//! - Along a log, stamps never fall: a leader starts at the highest stamp that it has seen, or
//!   later.
//! - A leader stamps nothing before a quorum has sent it a [`ClockReport`]. If the clock moved
//!   forward only after a write was stamped, that write's key would expire too early.
//! - Changes of wall clocks during a leadership do not move the clock.
//!
//! # Where a new leader starts
//!
//! Each leader tells the others its clock as soon as it is settled, and a replica that missed this
//! asks for it. From then on, the replica **counts** the time with its own monotonic clock. This is
//! the best information there is: only the time that the report was under way is missing.
//!
//! A stamp in the **log** says less, because its entry may have been under way for hours. It shows
//! only the least time of the clock, and which leader stamped last. But at least one member of each
//! quorum has the stamps of all committed entries. The clock of the newest leader counts, because
//! the last writes depend on it.
//!
//! A restarted replica asks the others for what they have counted, so a rolling restart keeps the
//! count. Only if no member of the quorum has it, as after a restart of all, **wall clocks** tell
//! how much time has passed.
//!
//! # Counts that are too high
//!
//! A new leader that starts from a count is behind its predecessor's clock by the time that the
//! report was under way. So a count from an older leader's term may be ahead of the group's clock.
//! It is an upper limit. Wall clocks tell how much lower the clock is, but they may lower it by
//! [`CLOCK_REPORT_DELAY_MS_MAX`] at most, because one of them may be wrong.
//!
//! This holds only as long as each leader started from a count. If one started from wall clocks
//! alone, a wrong one may have made the group's clock lose any amount of time, and older counts are
//! ahead by as much. So each leader says since which term the time has been counted without a gap
//! ([`ClockReading::counted_since`]).
//!
//! # Wrong wall clocks
//!
//! If most wall clocks are right, the lower median of a quorum is not ahead of the right time, and
//! the upper median is not behind it. Each stamp has the time by which the upper median was ahead
//! of the group's clock. After a restart of all members, the group's clock starts at the lower
//! median minus that time. So it never moves by more than the time that has passed, and by less if
//! a wall clock was wrong before or is wrong now. A wall clock that is wrong, and then right again,
//! expires no key.
//!
//! # Wall clocks that are set
//!
//! If the stamps kept an outdated difference, a correction of the wall clocks would count as time
//! in which all members were down. So the leader repeats its [`survey`] of the wall clocks whenever
//! one of them may have been set: it has moved against its monotonic clock, or its process is new.
//! A follower tells its leader so until the leader asks. A changed result gets into the log even if
//! nothing is written.

mod outage;
mod survey;

use std::collections::BTreeMap;

use drey_machine::entry::Stamp;
use drey_types::limits::{CLOCK_JUMP_MS_MAX, CLOCK_REPORT_DELAY_MS_MAX};
use drey_types::{NodeId, Term, Tick};

use crate::clock_report::{ClockReading, ClockReport};
use crate::config::Timing;
use outage::{Service, quick_election_ms};
use survey::Survey;

/// How long a leader waits for the wall clocks of all voters, if it has those of a quorum.
pub(super) const PATIENCE_TICKS: u64 = 3;

/// A smaller change of wall clocks is taken for an error of the measurement.
const WALL_CHANGE_MS_MIN: u64 = 100;

/// The round of a report by which a follower asks for a survey. No leader has this term, so leaders
/// of older versions ignore the report.
pub(super) const SURVEY_WANTED: Term = Term(0);

/// A reading, and this node's monotonic time when it was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ClockSample {
    reading: ClockReading,
    at_ms: u64,
}

/// What a replica does for the clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Follower,
    /// A new leader, which collects the reports of the others. Has its term, and the monotonic time
    /// when that began.
    Collecting(Term, u64, BTreeMap<NodeId, ClockReport>),
    /// A leader that stamps entries.
    Stamping(Survey),
}

/// A group's clock at one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupClock {
    /// The last stamp in the log. The next one must not be lower.
    logged: ClockSample,
    /// The last report of a leader's clock. This process has counted the time since.
    counted: Option<ClockSample>,
    role: Role,
    /// When this replica last asked for reports.
    asked_ms: Option<u64>,
    /// How far this node's wall clock was ahead of its monotonic clock when it was last set.
    wall_offset_ms: i64,
    /// A wall clock may have been set since the leader asked for it.
    wants_survey: bool,
    /// When this follower last told its leader so.
    told_ms: Option<u64>,
    service: Service,
}

/// The change of the clock at the start of a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClockAdjustment {
    /// The leader's estimate before it had the reports.
    pub from_ms: u64,
    /// The time at which the clock starts.
    pub to_ms: u64,
}

impl ClockAdjustment {
    /// Returns whether the clock moved so far that operators should know. The first start of a
    /// clock does not count.
    pub(super) fn is_jump(&self) -> bool {
        self.from_ms > 0 && self.to_ms.saturating_sub(self.from_ms) > CLOCK_JUMP_MS_MAX
    }
}

impl ClockSample {
    /// The reading now, with the time that has passed since.
    fn reading(&self, now: Tick) -> ClockReading {
        let clock_ms = match self.reading.clock_ms {
            0 => 0,
            clock_ms => clock_ms.saturating_add(now.mono_ms.saturating_sub(self.at_ms)),
        };
        ClockReading { clock_ms, ..self.reading }
    }
}

impl GroupClock {
    /// Starts with the last stamp on disk. An unknown time has passed since.
    pub(super) fn recovered(term: Term, stamp: Stamp, now: Tick) -> GroupClock {
        let logged = ClockSample { reading: ClockReading::of(term, stamp), at_ms: now.mono_ms };
        GroupClock { logged, wall_offset_ms: wall_offset_ms(now), wants_survey: true, ..GroupClock::default() }
    }

    /// Notes the stamp of a new entry at the end of the log, or of an installed snapshot.
    pub(super) fn saw(&mut self, term: Term, stamp: Stamp, now: Tick) {
        if stamp.clock_ms == 0 {
            // The snapshot is of a group without stamps: its clock has not started.
            return;
        }
        let seen = ClockSample { reading: ClockReading::of(term, stamp), at_ms: now.mono_ms };
        self.logged = seen;
        if matches!(self.role, Role::Stamping(_)) {
            self.service.stamped(now.mono_ms);
        }
        if let Some(counted) = &mut self.counted
            && counted.reading.term == term
            && counted.reading(now).clock_ms <= stamp.clock_ms
        {
            // The entry was under way for less time than the report.
            *counted = seen;
        }
    }

    /// This replica's best estimate of the clock's time. 0 means that the clock has not started.
    pub(super) fn estimate_ms(&self, now: Tick) -> u64 {
        self.counted.unwrap_or(self.logged).reading(now).clock_ms
    }

    /// This replica's report.
    pub(super) fn report(&self, now: Tick) -> ClockReport {
        let counted = self.counted.map(|counted| counted.reading(now));
        // A replica without a count has counted at least since its own start.
        let logged = if counted.is_some() { self.logged.reading } else { self.logged.reading(now) };
        ClockReport { wall_ms: now.wall_ms, logged, counted }
    }

    /// This replica is the leader from now on, and collects reports.
    pub(super) fn lead(&mut self, term: Term, now: Tick) {
        self.role = Role::Collecting(term, now.mono_ms, BTreeMap::new());
        (self.asked_ms, self.wants_survey) = (None, false);
    }

    /// This replica is no longer the leader.
    pub(super) fn stand_down(&mut self) {
        self.role = Role::Follower;
    }

    /// Returns whether this replica needs no reports. A follower needs one of its current leader,
    /// which leads in the term `leads_in`. A clock that has not started needs none.
    pub(super) fn is_known(&self, leads_in: Option<Term>) -> bool {
        match (&self.role, &self.counted) {
            (Role::Stamping(..), _) => true,
            (Role::Collecting(..), _) => false,
            (Role::Follower, _) if self.logged.reading.clock_ms == 0 => true,
            (Role::Follower, Some(counted)) => leads_in.is_none_or(|term| counted.reading.term >= term),
            (Role::Follower, None) => false,
        }
    }

    /// Returns the peers to ask now: for a new leader, those whose report is missing, for a
    /// follower, all of them. An unanswered question is repeated after a tick.
    pub(super) fn ask(&mut self, peers: &[NodeId], now: Tick, tick_ms: u64) -> Vec<NodeId> {
        let wanted = |peer: &NodeId| match &self.role {
            Role::Collecting(_, _, reports) => !reports.contains_key(peer),
            Role::Follower => true,
            Role::Stamping(..) => false,
        };
        let wanted: Vec<NodeId> = peers.iter().copied().filter(wanted).collect();
        if self.asked_ms.is_some_and(|asked_ms| now.mono_ms.saturating_sub(asked_ms) < tick_ms) {
            return Vec::new();
        }
        self.asked_ms = (!wanted.is_empty()).then_some(now.mono_ms);
        wanted
    }

    /// Takes the report of a replica, or of this one.
    pub(super) fn take(&mut self, from: NodeId, round: Term, report: ClockReport, now: Tick) {
        let report = self.without_jumps(report, now);
        let clock_ms = self.estimate_ms(now);
        match &mut self.role {
            Role::Collecting(term, _, reports) if *term == round => drop(reports.insert(from, report)),
            Role::Follower => self.follow(report, now),
            _ if round == SURVEY_WANTED => self.wants_survey = true,
            Role::Stamping(survey) => survey.take(from, round, report.wall_ms, clock_ms, now),
            Role::Collecting(..) => {}
        }
    }

    /// Removes readings that are far ahead of everything that this replica knows. A group's clock
    /// never goes back, so a single faulty peer could make all keys with a time to live expire.
    ///
    /// A replica that was down for long and has a slow wall clock also removes right readings. Then
    /// keys live longer.
    fn without_jumps(&self, report: ClockReport, now: Tick) -> ClockReport {
        let highest_ms = self.plausible_ms(now.wall_ms, now).saturating_add(CLOCK_JUMP_MS_MAX);
        let is_within = |reading: &ClockReading| reading.clock_ms <= highest_ms;
        let logged = Some(report.logged).filter(is_within).unwrap_or_default();
        ClockReport { logged, counted: report.counted.filter(is_within), ..report }
    }

    /// The highest time that the clock can show, by this replica's log and this wall clock. The
    /// group's clock is ahead of wall clocks that were set back.
    fn plausible_ms(&self, wall_ms: u64, now: Tick) -> u64 {
        let logged = self.logged.reading(now);
        logged.clock_ms.max(wall_ms.saturating_sub_signed(logged.walls_ahead_ms.min(0)))
    }

    /// Takes over the count of another replica, if it is from a newer leader than this one's.
    fn follow(&mut self, report: ClockReport, now: Tick) {
        let Some(theirs) = report.counted.filter(|counted| counted.clock_ms > 0) else { return };
        let is_news = match &self.counted {
            Some(own) => (theirs.term, theirs.clock_ms) > (own.reading.term, own.reading(now).clock_ms),
            None => theirs.term >= self.logged.reading.term,
        };
        if is_news {
            self.counted = Some(ClockSample { reading: theirs, at_ms: now.mono_ms });
        }
    }

    /// Starts to stamp entries, once a quorum has reported. If the clock has started, and no report
    /// has a count from the newest leader's term, it waits up to `patience_ms` for the other
    /// `voters`: one of them may have the count, and of three wall clocks the middle one is right.
    pub(super) fn settle(
        &mut self,
        now: Tick,
        voters: &[NodeId],
        patience_ms: u64,
        is_quorum: impl FnOnce(&[NodeId]) -> bool,
    ) -> Option<ClockAdjustment> {
        let Role::Collecting(term, since_ms, reports) = &self.role else { return None };
        let all: Vec<ClockReport> = reports.values().copied().collect();
        let is_lost = readings(&all).next().is_some() && newest_counted_term(&all) != Some(newest_term(&all));
        let waits = is_lost && now.mono_ms.saturating_sub(*since_ms) < patience_ms;
        let have_all_reported = voters.iter().all(|voter| reports.contains_key(voter));
        if (waits && !have_all_reported) || !is_quorum(&reports.keys().copied().collect::<Vec<_>>()) {
            return None;
        }
        let from_ms = self.estimate_ms(now);
        let floor_ms = self.logged.reading.clock_ms;
        let (start_ms, counted_since) = start(&all, floor_ms);
        // This limits how far a single faulty report can move the clock.
        let (lower_ms, _) = medians(all.iter().map(|report| report.wall_ms));
        let known_ms = from_ms.max(self.plausible_ms(lower_ms, now));
        let highest_ms = known_ms.saturating_add(CLOCK_JUMP_MS_MAX);
        let clock_ms = start_ms.min(highest_ms).max(floor_ms);
        let ahead_ms = |report: &ClockReport| ahead_ms(report.wall_ms, clock_ms, now.mono_ms - since_ms);
        let survey = Survey::first(*term, *since_ms, reports.iter().map(|(&id, it)| (id, ahead_ms(it))).collect());
        let walls_ahead_ms = survey.walls_ahead_ms();
        let reading =
            ClockReading { term: *term, clock_ms, walls_ahead_ms, counted_since: counted_since.unwrap_or(*term) };
        self.counted = Some(ClockSample { reading, at_ms: now.mono_ms });
        self.role = Role::Stamping(survey);
        Some(ClockAdjustment { from_ms, to_ms: clock_ms })
    }

    /// The stamp for an entry that is proposed now. `None` if this replica must not propose.
    pub(super) fn stamp(&self, now: Tick) -> Option<Stamp> {
        let Role::Stamping(survey) = &self.role else { return None };
        let ClockReading { clock_ms, counted_since, .. } = self.counted?.reading(now);
        Some(Stamp { clock_ms, walls_ahead_ms: survey.walls_ahead_ms(), counted_since })
    }

    /// As a leader: returns the least by which a correct wall clock is ahead of the group's clock. It
    /// converts wall times so that nothing ends early, which the difference in the stamps would not.
    pub(super) fn least_walls_ahead_ms(&self) -> Option<i64> {
        let Role::Stamping(survey) = &self.role else { return None };
        Some(survey.least_ahead_ms())
    }

    /// Returns whether the last stamp in the log is from the leader of this term.
    pub(super) fn is_stamped_in(&self, term: Term) -> bool {
        self.logged.reading.term == term
    }

    /// Notes in each turn the term of the group's leader, if it has one: see [`outage`].
    pub(super) fn see_leader(&mut self, leads_in: Option<Term>, now: Tick, timing: &Timing) {
        self.service.observe(leads_in.is_some_and(|term| self.is_stamped_in(term)), now.mono_ms, timing);
    }

    /// Returns whether an entry with this stamp, which is proposed now, ends an [`outage`].
    pub(super) fn ends_outage(&self, stamp: Stamp, now: Tick, timing: &Timing) -> bool {
        let unstamped_ms = stamp.clock_ms.saturating_sub(self.logged.reading.clock_ms);
        unstamped_ms > quick_election_ms(timing) && self.service.is_interrupted(now.mono_ms, timing)
    }

    /// Notices that this node's wall clock was set.
    pub(super) fn see_wall(&mut self, now: Tick) {
        if !is_wall_change(self.wall_offset_ms, wall_offset_ms(now)) {
            return;
        }
        (self.wall_offset_ms, self.wants_survey, self.told_ms) = (wall_offset_ms(now), true, None);
        let clock_ms = self.estimate_ms(now);
        if let Role::Stamping(survey) = &mut self.role {
            survey.own_wall_was_set(clock_ms, now);
        }
    }

    /// As a leader: returns whether a survey is under way or due.
    pub(super) fn is_surveying(&self, now: Tick) -> bool {
        matches!(&self.role, Role::Stamping(survey) if self.wants_survey || survey.is_open() || survey.is_old(now))
    }

    /// As a leader: ends a survey, and begins the next one if it is due. Returns the round for
    /// which to ask the other `voters` then.
    pub(super) fn survey(
        &mut self,
        own: NodeId,
        now: Tick,
        voters: &[NodeId],
        timing: &Timing,
        is_quorum: impl Fn(&[NodeId]) -> bool,
    ) -> Option<Term> {
        let clock_ms = self.estimate_ms(now);
        let Role::Stamping(survey) = &mut self.role else { return None };
        let patience_ms = PATIENCE_TICKS * timing.tick_ms;
        if survey.is_open() {
            survey.end(now, voters, patience_ms, self.wants_survey, &is_quorum);
        }
        let is_due = match survey.is_open() {
            // Requests or answers were lost.
            true => survey.has_lasted(timing.election_ms(), now),
            false => self.wants_survey || survey.is_old(now),
        };
        if !is_due {
            return None;
        }
        self.wants_survey = false;
        let round = survey.begin(own, clock_ms, now);
        // A lone voter has all answers already.
        survey.end(now, voters, patience_ms, false, is_quorum);
        Some(round)
    }

    /// As a follower: returns whether to ask the leader for a survey now. That is repeated after
    /// `again_ms`.
    pub(super) fn asks_for_survey(&mut self, now: Tick, again_ms: u64) -> bool {
        let is_due = self.wants_survey && self.told_ms.is_none_or(|told_ms| now.mono_ms >= told_ms + again_ms);
        if is_due {
            self.told_ms = Some(now.mono_ms);
        }
        is_due
    }

    /// As a follower: the leader has asked for the wall clock.
    pub(super) fn was_surveyed(&mut self) {
        (self.wants_survey, self.told_ms) = (false, None);
    }
}

/// Returns whether two differences between wall clocks and another clock show that wall clocks
/// were set.
pub(super) fn is_wall_change(before_ms: i64, after_ms: i64) -> bool {
    before_ms.abs_diff(after_ms) >= WALL_CHANGE_MS_MIN
}

fn wall_offset_ms(now: Tick) -> i64 {
    now.wall_ms.wrapping_sub(now.mono_ms).cast_signed()
}

/// Returns the time at which a new leader's clock starts, by the reports of a quorum, and the term
/// since which it has been counted without a gap. `None` if it starts from wall clocks.
/// `stamped_ms` is the last stamp in the leader's own log.
fn start(reports: &[ClockReport], stamped_ms: u64) -> (u64, Option<Term>) {
    let shown_ms = |term| {
        let of_term = readings(reports).filter(|reading| reading.term == term);
        of_term.map(|reading| reading.clock_ms).max().unwrap_or_default()
    };
    let (newest, counted) = (newest_term(reports), newest_counted_term(reports));
    let of_newest = readings(reports).filter(|reading| reading.term == newest);
    let since = of_newest.map(|reading| reading.counted_since).max().unwrap_or_default();
    let walls_ms = by_walls_ms(reports, newest, stamped_ms);
    let (passed_ms, counted_since) = match counted {
        Some(term) if term == newest => (0, Some(since)),
        Some(term) if since <= term => {
            (walls_ms.clamp(shown_ms(term).saturating_sub(CLOCK_REPORT_DELAY_MS_MAX), shown_ms(term)), Some(since))
        }
        Some(term) => (walls_ms.min(shown_ms(term)), None),
        None => (walls_ms, None),
    };
    (passed_ms.max(shown_ms(newest)), counted_since)
}

/// All readings of a clock that has started.
fn readings(reports: &[ClockReport]) -> impl Iterator<Item = ClockReading> {
    let all = reports.iter().flat_map(|report| [Some(report.logged), report.counted]);
    all.flatten().filter(|reading| reading.clock_ms > 0)
}

/// The term of the newest leader whose clock is in a report. 0 if the clock has not started.
fn newest_term(reports: &[ClockReport]) -> Term {
    readings(reports).map(|reading| reading.term).max().unwrap_or_default()
}

/// The newest term from which a replica has counted the time.
fn newest_counted_term(reports: &[ClockReport]) -> Option<Term> {
    let counted = reports.iter().filter_map(|report| report.counted);
    counted.filter(|reading| reading.clock_ms > 0).map(|reading| reading.term).max()
}

/// The time of the clock by the wall clocks now, and by how much they were ahead at the last stamp
/// of the newest leader.
fn by_walls_ms(reports: &[ClockReport], newest: Term, stamped_ms: u64) -> u64 {
    // A clock that has not started has no such readings, and starts at the wall clocks' time.
    let of_newest = readings(reports).filter(|reading| reading.term == newest);
    // A reading before `stamped_ms` is outdated. The order of the others is unknown, because their
    // replicas add the time since they started. The largest difference expires no key early.
    let differences = of_newest.map(|reading| (reading.clock_ms >= stamped_ms, reading.walls_ahead_ms));
    let (_, ahead_ms) = differences.max().unwrap_or_default();
    let (lower_ms, _) = medians(reports.iter().map(|report| report.wall_ms));
    lower_ms.checked_sub_signed(ahead_ms).unwrap_or_default()
}

/// The maximum time by which a wall clock is ahead of the group's clock. The report was under way
/// for an unknown part of the time since it was requested.
fn ahead_ms(wall_ms: u64, clock_ms: u64, since_asked_ms: u64) -> i64 {
    wall_ms.saturating_add(since_asked_ms).cast_signed().saturating_sub(clock_ms.cast_signed())
}

/// Returns the lower and the upper median.
fn medians<N: Ord + Copy + Default>(numbers: impl Iterator<Item = N>) -> (N, N) {
    let mut numbers: Vec<N> = numbers.collect();
    numbers.sort();
    let at = |place: usize| numbers.get(place).copied().unwrap_or_default();
    (at(numbers.len().saturating_sub(1) / 2), at(numbers.len() / 2))
}

#[cfg(test)]
mod tests;
