//! Finds a time in a log whose wall times do not only rise.
//!
//! Each stamp has the group's clock, which never falls, and the offset of the wall clocks from it. A wall clock that
//! is set shows as a step of that offset. If a later step takes an earlier one back, the clock was wrong between
//! them, and those stamps are corrected. For a step that remains, nothing tells which side is right, so the
//! restore says that there is one.
//!
//! A backup can have a million segments, so this reads samples. The names show where a step can be.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drey_machine::entry::wall_time_ms;
use drey_machine::entry::{Stamp, stamp_of};
use drey_types::LogIndex;
use drey_types::mutation::{Mutation, is_on};

use super::names::{BaseName, Content, ObjectName, SegmentName};
use super::{Inventory, ObjectError, Objects, Plan, Unreachable, Until, if_readable, segment};
use crate::storage_jobs::stamp_in_first_chunk;

/// A smaller change of the offset is an error of its measurement.
const STEP_MS_MIN: i64 = 1_000;
/// The offset may drift by a millisecond in so many.
const DRIFT_DIVISOR: i64 = 10_000;
/// How many segments of each kind are read: with a fall, with a long rise, and with the wanted time.
const SAMPLED_MAX: usize = 32;

/// The way to a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// What to read. If it lacks something, the replay must arrive before its end.
    pub plan: Plan,
    /// Where to stop.
    pub until: Until,
    /// A step that makes the result uncertain.
    pub step: Option<ClockStep>,
}

/// A change of the cluster's wall clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep {
    /// The last known time before it.
    pub after_ms: u64,
    /// Its size. It is negative if the clocks were set back.
    pub by_ms: i64,
}

#[derive(Clone, Copy)]
struct Sample {
    index: LogIndex,
    stamp: Stamp,
    /// The step between the previous sample and this one, if there is one.
    step_ms: i64,
    /// The time since the previous sample, if all members have restarted since. It can hide a step forward,
    /// because the group's clock then follows the wall clocks.
    downtime_ms: Option<i64>,
    /// Whether its step belongs to an excursion that has ended.
    is_paired: bool,
    correction_ms: i64,
}

impl Sample {
    fn time_ms(&self) -> u64 {
        wall_time_ms(self.stamp).saturating_add_signed(self.correction_ms)
    }

    fn offset_ms(&self) -> i64 {
        self.stamp.walls_ahead_ms.saturating_add(self.correction_ms)
    }

    fn has_open_step(&self) -> bool {
        self.step_ms != 0 && !self.is_paired
    }
}

impl Inventory {
    /// Plans a restore to a time. The outer error is one of the store.
    pub fn locate(&self, objects: &dyn Objects, time_ms: u64) -> Result<Result<Located, Unreachable>, ObjectError> {
        let mut located = self.locate_in_timelines(objects, time_ms)?;
        if let Ok(Located { plan, step: step @ None, .. }) = &mut located
            && let Some(id) = timeline_of(plan)
        {
            *step = self.step_since(objects, id)?;
        }
        Ok(located)
    }

    /// Returns the step of the wall clocks between the end of timeline `id` and the end of the newest timeline.
    ///
    /// The samples of one timeline show no step if the clocks were wrong for all of it, and were corrected while
    /// nothing was backed up. That timeline then seems to cover times whose writes it lacks.
    fn step_since(&self, objects: &dyn Objects, id: u64) -> Result<Option<ClockStep>, ObjectError> {
        let has_base = |id: &u64| self.timelines[id].complete_bases().next().is_some();
        let newest = self.timelines.keys().copied().rfind(has_base);
        let Some(newest) = newest.filter(|newest| *newest != id && !is_on(Mutation::ClockStepsIgnored)) else {
            return Ok(None);
        };
        let last_stamp = |id: u64| -> Result<Option<Stamp>, ObjectError> {
            let Some(base) = self.timelines[&id].complete_bases().next() else { return Ok(None) };
            Ok(self.sample(objects, id, base, u64::MAX)?.last().map(|sample| sample.stamp))
        };
        let (Some(then), Some(now)) = (last_stamp(id)?, last_stamp(newest)?) else { return Ok(None) };
        let by_ms = now.walls_ahead_ms.saturating_sub(then.walls_ahead_ms);
        let elapsed_ms = now.clock_ms.saturating_sub(then.clock_ms).cast_signed();
        Ok(is_step(by_ms, elapsed_ms).then(|| ClockStep { after_ms: wall_time_ms(then), by_ms }))
    }

    fn locate_in_timelines(
        &self,
        objects: &dyn Objects,
        time_ms: u64,
    ) -> Result<Result<Located, Unreachable>, ObjectError> {
        let begun = self.timelines.iter().rev().find_map(|(&id, timeline)| {
            let base = timeline.complete_bases().next()?;
            let is_before = |it: &SegmentName| {
                it.last.index > base.position.index
                    && it.last.time_ms != base.position.time_ms
                    && it.last.time_ms <= time_ms
            };
            (base.first_ms(id) <= time_ms || timeline.segments.iter().any(is_before)).then_some(id)
        });
        let by_names = self.plan_at(time_ms);
        // An earlier timeline seems to reach the time if its last stamp is ahead.
        let planned = by_names.as_ref().ok().and_then(timeline_of);
        for id in begun.into_iter().chain(planned.filter(|id| Some(*id) != begun)) {
            let Some(first) = self.timelines[&id].complete_bases().next() else { continue };
            if let Some(located) = self.locate_among(self.sample(objects, id, first, time_ms)?, id, time_ms) {
                return Ok(located);
            }
        }
        Ok(by_names.map(|plan| Located { plan, until: Until::TimeMs(time_ms), step: None }))
    }

    /// Returns None if the samples of a timeline have no step, or are all later.
    fn locate_among(&self, mut samples: Vec<Sample>, id: u64, time_ms: u64) -> Option<Result<Located, Unreachable>> {
        if samples.iter().all(|sample| sample.step_ms == 0) || is_on(Mutation::ClockStepsIgnored) {
            return None;
        }
        undo_excursions(&mut samples);
        undo_steps_in_downtimes(&mut samples);
        let at = samples.iter().rposition(|sample| sample.time_ms() <= time_ms)?;
        let before = samples[at];
        let next = samples.get(at + 1);
        let base = self.timelines[&id].complete_bases().rfind(|base| base.position.index <= before.index);
        let plan = self.plan_from(id, base?, |_| false);
        // Stamps take the later of two clocks, so a time that a step has skipped counts by the clock before it.
        // That does not hold across a downtime, in which the group's clock can have lost any amount of time.
        let last_ms = next
            .filter(|next| next.is_paired || next.step_ms <= 0 || next.downtime_ms.is_some())
            .map_or(u64::MAX, |next| next.stamp.clock_ms - 1);
        let clock_ms = before.stamp.clock_ms.saturating_add(time_ms - before.time_ms()).min(last_ms);
        let has_later_entry = samples.last()?.stamp.clock_ms > clock_ms;
        if !has_later_entry && self.reach(id).is_none_or(|reach| reach.until_ms.min(plan.until_ms) < time_ms) {
            return Some(Err(plan.missing.map_or(Unreachable::NotCovered, Unreachable::Missing)));
        }
        // One wrong clock of several can only make stamps later. Any other correction is a guess.
        let is_guess = before.correction_ms != 0 || samples.iter().any(|sample| sample.correction_ms > STEP_MS_MIN);
        let matters = |sample: &Sample| sample.has_open_step() || (sample.step_ms != 0 && is_guess);
        let steps = samples.windows(2).filter(|pair| matters(&pair[1]));
        let steps = steps.map(|pair| ClockStep { after_ms: pair[0].time_ms(), by_ms: pair[1].step_ms });
        let step = steps.min_by_key(|step| step.after_ms.abs_diff(time_ms));
        Some(Ok(Located { plan, until: Until::ClockMs(clock_ms.max(before.stamp.clock_ms)), step }))
    }

    /// Reads the stamps at both ends of a timeline, around a time, and around each likely step.
    fn sample(&self, objects: &dyn Objects, id: u64, base: BaseName, time_ms: u64) -> Result<Vec<Sample>, ObjectError> {
        let timeline = &self.timelines[&id];
        let mut stamps = BTreeMap::new();
        if let Some(name) = self.names_of_base(id, base, &timeline.bases[&base]).next() {
            let stamp = if_readable(objects.get(&name))?.and_then(stamp_in_first_chunk);
            stamps.extend(stamp.map(|stamp| (base.position.index, stamp)));
        }
        let has_stamps = |it: &SegmentName| it.last.index > base.position.index && it.after.time_ms != it.last.time_ms;
        let segments: Vec<SegmentName> = timeline.segments.iter().copied().filter(has_stamps).collect();
        let rise_ms = |at: &usize| segments[*at].last.time_ms.wrapping_sub(segments[*at].after.time_ms).cast_signed();
        let mut by_rise: Vec<usize> = (0..segments.len()).collect();
        by_rise.sort_by_key(|at| Reverse(rise_ms(at)));
        let falls = by_rise.iter().copied().rev().take_while(|at| rise_ms(at) < 0).take(SAMPLED_MAX);
        let has_time = |at: &usize| (segments[*at].after.time_ms..=segments[*at].last.time_ms).contains(&time_ms);
        let crossings = (0..segments.len()).rev().filter(has_time).take(SAMPLED_MAX);
        let likely: Vec<usize> = falls.chain(crossings).chain(segments.len().checked_sub(1)).collect();
        let mut read = BTreeSet::new();
        // Most long rises are only pauses, so they matter only once there is a step.
        for wanted in [&likely[..], &by_rise[..by_rise.len().min(SAMPLED_MAX)]] {
            for at in wanted.iter().flat_map(|at| [at.saturating_sub(1), *at]).filter(|at| read.insert(*at)) {
                let content = if_readable(objects.get(&self.name(id, Content::Segment(segments[at]))))?;
                let entries = content.and_then(|content| segment::decode(segments[at], content).ok());
                let later = entries.iter().flatten().filter(|entry| entry.index > base.position.index);
                stamps.extend(later.filter_map(|entry| Some((entry.index, stamp_of(&entry.commands)?))));
            }
            if with_steps(&stamps).all(|sample| sample.step_ms == 0) {
                break;
            }
        }
        Ok(with_steps(&stamps).collect())
    }
}

fn timeline_of(plan: &Plan) -> Option<u64> {
    Some(ObjectName::parse(plan.objects.first()?)?.timeline)
}

fn with_steps(stamps: &BTreeMap<LogIndex, Stamp>) -> impl Iterator<Item = Sample> {
    let previous = stamps.values().take(1).chain(stamps.values());
    stamps.iter().zip(previous).map(|((&index, &stamp), previous)| {
        let elapsed_ms = stamp.clock_ms.saturating_sub(previous.clock_ms).cast_signed();
        let change_ms = stamp.walls_ahead_ms.saturating_sub(previous.walls_ahead_ms);
        let has_restarted = stamp.counted_since != previous.counted_since;
        let downtime_ms = has_restarted.then(|| elapsed_ms.saturating_add(change_ms));
        Sample {
            index,
            stamp,
            step_ms: if is_step(change_ms, elapsed_ms) { change_ms } else { 0 },
            downtime_ms,
            is_paired: false,
            correction_ms: 0,
        }
    })
}

/// Where a step returns to an earlier offset, gives that offset to the samples between.
fn undo_excursions(samples: &mut [Sample]) {
    for back in 0..samples.len() {
        let Sample { stamp, step_ms, .. } = samples[back];
        let is_same = |earlier: &Sample| !is_step(earlier.offset_ms().saturating_sub(stamp.walls_ahead_ms), 0);
        if step_ms != 0
            && let Some(last_right) = samples[..back].iter().rposition(is_same)
        {
            for sample in &mut samples[last_right + 1..=back] {
                sample.correction_ms = stamp.walls_ahead_ms.saturating_sub(sample.stamp.walls_ahead_ms);
                sample.is_paired = true;
            }
        }
    }
}

/// Pairs each remaining step back with a downtime of at least its size, and corrects the samples between them.
fn undo_steps_in_downtimes(samples: &mut [Sample]) {
    for fall in 0..samples.len() {
        let by_ms = samples[fall].step_ms.saturating_neg();
        if by_ms <= 0 || samples[fall].is_paired {
            continue;
        }
        let hides_it = |at: &usize| samples[*at].downtime_ms > Some(by_ms - STEP_MS_MIN);
        let Some(rise) = (0..fall).rev().chain(fall + 1..samples.len()).find(hides_it) else { continue };
        for sample in &mut samples[rise.min(fall)..rise.max(fall)] {
            sample.correction_ms = sample.correction_ms.saturating_add(if rise < fall { -by_ms } else { by_ms });
        }
        samples[rise].downtime_ms = None;
    }
}

fn is_step(change_ms: i64, elapsed_ms: i64) -> bool {
    change_ms.saturating_abs() > STEP_MS_MIN + elapsed_ms / DRIFT_DIVISOR
}
