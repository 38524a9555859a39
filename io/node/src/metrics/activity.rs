//! What a node did in the last minutes, in steps of a second. People who watch a node also see what
//! happened shortly before.
//!
//! The numbers come from [`crate::metrics`]. Each step is the difference to the second before.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::usage::Usage;
use super::{Durations, ExecutorMetrics, Requests, Totals};
use crate::runtime;

/// The usual length of a step.
pub const STEP: Duration = Duration::from_secs(1);

/// The minimum length of a step. The periodic work checks twice in each step, and not at exact
/// times.
const STEP_MIN: Duration = Duration::from_millis(900);

/// The number of steps that are kept.
const STEPS_MAX: usize = 300;

/// What a node did in about one second. Rates are per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ActivityStep {
    /// When it ended, in milliseconds since 1970.
    pub at_ms: u64,
    /// Reads of keys.
    pub reads: f64,
    /// Writes of keys.
    pub writes: f64,
    /// Operations that ended with an error.
    pub failures: f64,
    /// The median duration of reads.
    pub read_p50: Duration,
    /// The 99th percentile of the durations of reads.
    pub read_p99: Duration,
    /// The median duration of writes.
    pub write_p50: Duration,
    /// The 99th percentile of the durations of writes.
    pub write_p99: Duration,
    /// The CPU time on all cores, as a number of busy cores.
    pub cpu: f64,
    /// Resident memory.
    pub memory_bytes: u64,
    /// The disk space of its files.
    pub disk_bytes: u64,
    /// Open connections of clients.
    pub connections: u64,
}

/// The latest steps of a node.
#[derive(Debug, Default)]
pub(crate) struct Activity(Mutex<VecDeque<ActivityStep>>);

impl Activity {
    fn push(&self, step: ActivityStep) {
        let mut steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if steps.len() == STEPS_MAX {
            steps.pop_front();
        }
        steps.push_back(step);
    }

    /// Returns the steps that ended after `since_ms`, the oldest first.
    pub(crate) fn since(&self, since_ms: u64) -> Vec<ActivityStep> {
        let steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        steps.iter().filter(|step| step.at_ms > since_ms).copied().collect()
    }
}

/// Computes the steps from the metrics of all executors.
pub(crate) struct Recorder {
    began: Instant,
    totals: Totals,
    cpu_time: Duration,
}

impl Recorder {
    pub(crate) fn new(executors: &[Arc<ExecutorMetrics>], usage: Usage) -> Recorder {
        Recorder { began: Instant::now(), totals: totals(executors), cpu_time: usage.process.cpu_time }
    }

    /// Adds a step to `activity`, if the last one is long enough ago. `usage` was measured just
    /// now.
    pub(crate) fn record(&mut self, activity: &Activity, executors: &[Arc<ExecutorMetrics>], usage: Usage) {
        let took = self.began.elapsed();
        if took < STEP_MIN {
            return;
        }
        let before = std::mem::replace(self, Recorder::new(executors, usage));
        let reads = self.totals.reads.since(&before.totals.reads);
        let writes = self.totals.writes.since(&before.totals.writes);
        let per_second = |count: f64| count / took.as_secs_f64();
        let rate = |durations: &Durations| per_second(durations.count() as f64);
        activity.push(ActivityStep {
            at_ms: runtime::now().wall_ms,
            reads: rate(&reads),
            writes: rate(&writes),
            failures: per_second(self.totals.failures.saturating_sub(before.totals.failures) as f64),
            read_p50: reads.quantile(0.5),
            read_p99: reads.quantile(0.99),
            write_p50: writes.quantile(0.5),
            write_p99: writes.quantile(0.99),
            cpu: per_second(self.cpu_time.saturating_sub(before.cpu_time).as_secs_f64()),
            memory_bytes: usage.process.memory_bytes,
            disk_bytes: usage.disk_bytes,
            connections: executors.iter().map(|one| one.open_connections()).sum(),
        });
    }
}

fn totals(executors: &[Arc<ExecutorMetrics>]) -> Totals {
    Requests::totals(executors.iter().map(|one| &one.requests))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_steps_are_kept() {
        let activity = Activity::default();
        let count = STEPS_MAX as u64 + 5;
        (1..=count).for_each(|at_ms| activity.push(ActivityStep { at_ms, ..ActivityStep::default() }));
        let ends = |since_ms| activity.since(since_ms).iter().map(|step| step.at_ms).collect::<Vec<_>>();
        assert_eq!(ends(0), (6..=count).collect::<Vec<_>>());
        assert_eq!(ends(count - 2), [count - 1, count]);
        assert!(ends(count).is_empty());
    }
}
