//! Totals of many runs: what they did, which faults they had, and what never happened in any of
//! them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::driver::DriverKind;
use crate::faults::{Fault, Faults};
use crate::run::Report;
use crate::trace::coverage::Coverage;

/// From this number of seeds on, everything should have happened that can.
pub const SEEDS_TO_REPORT_MISSING: u64 = 200;
/// From this number of seeds on, it must have happened.
pub const SEEDS_TO_FAIL_ON_MISSING: u64 = 1_000;

/// What happened in no more seeds than this is rare, and one of them is printed.
const RARE_SEEDS_MAX: u64 = 5;

/// What a simulated node cannot have, or should not, and why.
const EXPECTED_MISSING: &[(&str, &str, &str)] = &[
    ("raft message", "Foreign", "no peer sends it, and the guard that rejects it is fuzzed"),
    ("error", "DataLoss", "only a rare drill outlasts the kept replies"),
    ("error", "Unauthenticated", NOT_OF_CORE),
    ("error", "Explained", NOT_OF_CORE),
    ("fault", "drill interrupted", "calm groups seldom change their leaders"),
    ("read", "ChangesEnd", OF_THE_SHARD),
    ("read", "StoredChanges", OF_THE_SHARD),
    ("read", "KeptReply", OF_THE_SHARD),
    ("read", "ReadIndex", OF_A_BATCH),
    ("answer", "ReadIndex", OF_A_BATCH),
    ("answer", "ChangesAwaited", STAYS),
    ("answer", "HistoryAwaited", STAYS),
    ("answer", "ExpiryAwaited", STAYS),
    ("answer", "ChangesOnDisk", STAYS),
    ("answer", "KeptError", STAYS),
];
const OF_THE_SHARD: &str = "only the shard itself sends it to its store";
const OF_A_BATCH: &str = "no client sends it: a node does, for a batch of reads";
const STAYS: &str = "it never leaves the shard";
const NOT_OF_CORE: &str = "only the parts around core return it";

/// Totals of many runs.
#[derive(Default)]
pub struct Totals {
    /// The number of runs.
    pub seeds: u64,
    /// The number of failed runs.
    pub failed: u64,
    /// The number of runs that passed but did too little to count.
    pub idle: u64,
    /// The number of runs on turmoil. The others ran on the queue.
    on_turmoil: u64,
    simulated_ms: u64,
    completed: u64,
    elections: u64,
    states_compared: u64,
    /// The slowest recovery, and its seed.
    recovery_ms_max: (u64, u64),
    /// For each category and kind that occurred: the number of seeds, and one of them.
    seen: BTreeMap<(&'static str, &'static str), (u64, u64)>,
    faults: Faults,
    runs_with: Vec<u64>,
    coverage: Coverage,
}

impl Totals {
    /// Adds a run.
    pub fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.on_turmoil += u64::from(report.driver == DriverKind::Turmoil);
        self.failed += u64::from(report.verdict.is_err());
        self.idle += u64::from(report.verdict.is_ok() && !report.counts());
        self.simulated_ms += report.simulated_ms;
        self.completed += report.completed as u64;
        self.elections += report.elections as u64;
        self.states_compared += report.states_compared;
        self.recovery_ms_max = self.recovery_ms_max.max((report.recovery_ms, report.plan.plan_seed));
        for (category, kinds) in report.coverage.categories() {
            for (kind, _) in kinds.iter().filter(|(_, count)| *count > 0) {
                self.seen.entry((category, kind)).or_insert((0, report.plan.plan_seed)).0 += 1;
            }
        }
        self.faults.add(&report.faults);
        self.coverage.add(&report.coverage);
        self.runs_with.resize(Fault::ALL.len(), 0);
        for (runs, &fault) in self.runs_with.iter_mut().zip(Fault::ALL) {
            *runs += u64::from(report.faults.count(fault) > 0);
        }
    }

    /// Returns whether so many runs did too little that the simulator itself must be wrong.
    pub fn is_idle(&self) -> bool {
        self.idle > 1 + self.seeds / 100
    }

    /// Describes the progress and the speed.
    pub fn progress(&self, elapsed: Duration, runs_each: u64) -> String {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let rate = (self.simulated_ms * runs_each) as f64 / 1000.0 / seconds;
        let Totals { seeds, failed, idle, .. } = self;
        format!(
            "{seeds} seeds, {failed} failed, {idle} did not count, {seconds:.0} s, {rate:.0} simulated seconds a second"
        )
    }

    /// Returns everything that never happened.
    fn absent(&self) -> Vec<(&'static str, &'static str)> {
        let faults = Fault::ALL.iter().filter(|fault| self.faults.count(**fault) == 0);
        let mut absent: Vec<_> = faults.map(|fault| ("fault", fault.name())).collect();
        for (category, kinds) in self.coverage.categories() {
            absent.extend(kinds.iter().filter(|(_, count)| *count == 0).map(|(kind, _)| (category, *kind)));
        }
        absent
    }

    /// Returns what never happened although it should have, once there were enough seeds.
    pub fn missing(&self) -> Vec<(&'static str, &'static str)> {
        if self.seeds < SEEDS_TO_REPORT_MISSING {
            return Vec::new();
        }
        let mut missing = self.absent();
        missing.retain(|kind| !EXPECTED_MISSING.iter().any(|(category, name, _)| (*category, *name) == *kind));
        missing
    }

    /// Returns whether something never happened in so many seeds that the simulator must have
    /// stopped testing it.
    pub fn misses_kinds(&self) -> bool {
        self.seeds >= SEEDS_TO_FAIL_ON_MISSING && !self.missing().is_empty()
    }
}

impl Totals {
    /// Writes how often the sites of mutations were reached. A mutation whose site is never reached
    /// cannot be found.
    #[cfg(feature = "mutations")]
    fn write_sites(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (mutation, sites) in self.coverage.sites() {
            let sites: Vec<_> = sites.iter().map(|(site, times)| format!("{site} {times}")).collect();
            let sites = if sites.is_empty() { "never reached".to_owned() } else { sites.join(", ") };
            writeln!(f, "  mutation {} ({mutation:?}): {sites}", mutation.number())?;
        }
        Ok(())
    }

    #[cfg(not(feature = "mutations"))]
    fn write_sites(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Coverage { turns, starts, snapshots, truncations, refused_messages, seals, .. } = self.coverage;
        writeln!(f, "seeds by driver: {} on queue, {} on turmoil", self.seeds - self.on_turmoil, self.on_turmoil)?;
        writeln!(
            f,
            "{:.0} simulated seconds, {} completed operations, {} elections, {} states compared, slowest recovery {} ms (seed {}), \
             {turns} turns, {starts} starts, {seals} seals, {snapshots} snapshots installed, {truncations} truncations, \
             {refused_messages} refused messages",
            self.simulated_ms as f64 / 1000.0,
            self.completed,
            self.elections,
            self.states_compared,
            self.recovery_ms_max.0,
            self.recovery_ms_max.1
        )?;
        for (runs, &fault) in self.runs_with.iter().zip(Fault::ALL) {
            writeln!(
                f,
                "  {:<22} {:>9} times in {runs} of {} seeds",
                fault.name(),
                self.faults.count(fault),
                self.seeds
            )?;
        }
        for (category, kinds) in self.coverage.categories() {
            let happened = kinds.iter().filter(|(_, count)| *count > 0);
            let counts: Vec<_> = happened.map(|(kind, count)| format!("{kind} {count}")).collect();
            writeln!(f, "  {category}s: {}", counts.join(", "))?;
        }
        for ((category, kind), (seeds, one)) in self.seen.iter().filter(|(_, (seeds, _))| *seeds <= RARE_SEEDS_MAX) {
            writeln!(f, "  rare: {category} {kind}, in {seeds} of {} seeds, such as {one}", self.seeds)?;
        }
        self.write_sites(f)?;
        let absent = self.absent();
        for (category, kind, why) in EXPECTED_MISSING {
            let is_absent = absent.contains(&(*category, *kind));
            let said = if is_absent { "missing, as expected" } else { "occurred, although it may be missing" };
            writeln!(f, "  {said}: {category} {kind} ({why})")?;
        }
        for (category, kind) in self.missing() {
            writeln!(f, "never occurred: {category} {kind}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_missing_kinds_exist() {
        // Without a run, every kind is absent.
        let kinds = Totals::default().absent();
        for &(category, kind, _) in EXPECTED_MISSING {
            assert!(kinds.contains(&(category, kind)), "{category} {kind}");
        }
    }
}
