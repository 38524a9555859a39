//! The activity of all members over time, second by second.
//!
//! Each member reports its activity in steps, which do not start at the same time on all members.
//! Therefore the totals of the cluster at a moment are the sum of the steps that contain it.

use std::collections::{BTreeMap, VecDeque};

use drey_client::proto::ActivityStep;

/// How many steps of each member are kept: five minutes.
const STEPS_MAX: usize = 300;

/// The longest time before its end that a step describes.
const STEP_MS_MAX: u64 = 3_000;

/// The latest steps of all members.
#[derive(Debug, Default)]
pub(crate) struct Series {
    members: BTreeMap<String, VecDeque<ActivityStep>>,
}

/// The activity of one or more members at a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Totals {
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    pub(crate) failures: f64,
    pub(crate) cpu: f64,
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) connections: u64,
    /// These are the latencies of the slowest member.
    pub(crate) read_p50_us: u64,
    pub(crate) read_p99_us: u64,
    pub(crate) write_p50_us: u64,
    pub(crate) write_p99_us: u64,
}

impl Series {
    /// Adds the new steps of a member.
    pub(crate) fn add(&mut self, member: &str, steps: Vec<ActivityStep>) {
        let known = self.members.entry(member.to_owned()).or_default();
        for step in steps {
            // The member's clock was set back: start again.
            if known.back().is_some_and(|last| last.at_ms >= step.at_ms) {
                known.clear();
            }
            if known.len() == STEPS_MAX {
                known.pop_front();
            }
            known.push_back(step);
        }
    }

    /// Removes the steps of members that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.members.retain(|member, _| exists(member));
    }

    /// Returns the latest step of a member, unless it is much older than those of other members.
    pub(crate) fn latest_of(&self, member: &str) -> Option<&ActivityStep> {
        let latest = self.latest_ms()?;
        self.members.get(member)?.back().filter(|step| step.at_ms + STEP_MS_MAX >= latest)
    }

    /// Returns the last `count` steps of one member, oldest first.
    pub(crate) fn of_member(&self, member: &str, count: usize) -> Vec<Totals> {
        let steps = self.members.get(member);
        let steps = steps.map_or(Vec::new(), |steps| steps.iter().rev().take(count).map(totals_of).collect());
        steps.into_iter().rev().collect()
    }

    /// Returns the totals of the last `count` seconds, oldest first. There are fewer if less is
    /// known.
    pub(crate) fn all(&self, count: usize) -> Vec<Totals> {
        let Some(latest) = self.common_ms() else { return Vec::new() };
        let first = self.members.values().filter_map(VecDeque::front).map(|step| step.at_ms).min().unwrap_or(latest);
        let known = usize::try_from((latest - first.min(latest)) / 1_000 + 1).unwrap_or(usize::MAX);
        (0..count.min(known)).rev().map(|ago| self.at(latest.saturating_sub(ago as u64 * 1_000))).collect()
    }

    /// Returns the totals at the latest moment for which all active members have reported.
    pub(crate) fn now(&self) -> Option<Totals> {
        self.common_ms().map(|latest| self.at(latest))
    }

    fn latest_ms(&self) -> Option<u64> {
        self.members.values().filter_map(VecDeque::back).map(|step| step.at_ms).max()
    }

    fn common_ms(&self) -> Option<u64> {
        let latest = self.latest_ms()?;
        let ends = self.members.values().filter_map(VecDeque::back).map(|step| step.at_ms);
        ends.filter(|end| end + STEP_MS_MAX >= latest).min()
    }

    fn at(&self, at_ms: u64) -> Totals {
        let of_member = |steps: &VecDeque<ActivityStep>| {
            let step = steps.get(steps.partition_point(|step| step.at_ms < at_ms))?;
            (step.at_ms < at_ms + STEP_MS_MAX).then(|| totals_of(step))
        };
        self.members.values().filter_map(of_member).fold(Totals::default(), |sum, one| Totals {
            reads: sum.reads + one.reads,
            writes: sum.writes + one.writes,
            failures: sum.failures + one.failures,
            cpu: sum.cpu + one.cpu,
            memory_bytes: sum.memory_bytes + one.memory_bytes,
            disk_bytes: sum.disk_bytes + one.disk_bytes,
            connections: sum.connections + one.connections,
            read_p50_us: sum.read_p50_us.max(one.read_p50_us),
            read_p99_us: sum.read_p99_us.max(one.read_p99_us),
            write_p50_us: sum.write_p50_us.max(one.write_p50_us),
            write_p99_us: sum.write_p99_us.max(one.write_p99_us),
        })
    }
}

fn totals_of(step: &ActivityStep) -> Totals {
    Totals {
        reads: step.reads,
        writes: step.writes,
        failures: step.failures,
        cpu: step.cpu,
        memory_bytes: step.memory_bytes,
        disk_bytes: step.disk_bytes,
        connections: step.connections,
        read_p50_us: step.read_p50_us,
        read_p99_us: step.read_p99_us,
        write_p50_us: step.write_p50_us,
        write_p99_us: step.write_p99_us,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(at_ms: u64, reads: f64) -> ActivityStep {
        ActivityStep { at_ms, reads, read_p99_us: reads as u64, ..ActivityStep::default() }
    }

    #[test]
    fn totals_are_sums_at_common_moments() {
        let mut series = Series::default();
        series.add("n1", vec![step(1_000, 1.0), step(2_000, 2.0), step(3_000, 3.0)]);
        series.add("n2", vec![step(1_600, 10.0), step(2_600, 20.0)]);
        let reads: Vec<_> = series.all(10).iter().map(|totals| (totals.reads, totals.read_p99_us)).collect();
        // At 1,600 ms n1 was in its second step; at 2,600 ms in its third.
        assert_eq!(reads, [(12.0, 10), (23.0, 20)]);
        assert_eq!(series.now().unwrap().reads, 23.0);
    }

    #[test]
    fn a_member_that_stops_reporting_is_ignored() {
        let mut series = Series::default();
        series.add("n1", vec![step(10_000, 1.0)]);
        series.add("n2", vec![step(3_000, 7.0)]);
        assert_eq!(series.now().unwrap().reads, 1.0);
        assert!(series.latest_of("n2").is_none() && series.latest_of("n1").is_some());
    }
}
