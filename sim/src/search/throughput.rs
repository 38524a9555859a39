//! Measures the speed of the simulator in simulated seconds per second of one core, over seeds with
//! five nodes and many clients. It includes everything that a run does: faults, the hash of the
//! trace, the checkers. Full disks and targeted faults are omitted, because clients would mostly
//! wait for new leaders. All seeds have the same number of clients.

use std::fmt;
use std::time::{Duration, Instant};

use crate::driver::DriverKind;
use crate::plan::{ClientPlan, Plan, TargetedFaultPlan};
use crate::run::run_plan;
use crate::trace::Text;

/// The number of founding members in the measured seeds.
const NODES: usize = 5;
/// The number of clients. Together, they complete at least 200 operations per simulated second.
const CLIENTS: usize = 80;

/// The result of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throughput {
    /// The number of runs.
    pub seeds: usize,
    /// The number of failed runs.
    pub failed: usize,
    /// The simulated time of all runs.
    pub simulated_ms: u64,
    /// The number of completed operations.
    pub completed: usize,
    /// The elapsed time.
    pub elapsed: Duration,
    /// The CPU time, which does not include the time of other processes.
    pub core_time: Duration,
}

/// Runs the first `seeds` dense seeds with five nodes, one after the other.
pub fn measure(driver: DriverKind, seeds: usize) -> Throughput {
    let plans = (0..).map(Plan::draw).filter(|plan| plan.nodes == NODES && plan.is_dense()).take(seeds);
    let mut sum = Throughput::default();
    for plan in plans {
        let clients = ClientPlan { clients: CLIENTS, ..plan.clients };
        let plan = Plan { targeted_faults: TargetedFaultPlan::default(), full_disks_every_ms: 0, clients, ..plan };
        let (started, core_before) = (Instant::now(), cpu_time());
        let report = run_plan(&plan, driver, Text::None);
        sum.elapsed += started.elapsed();
        sum.core_time += cpu_time().saturating_sub(core_before);
        sum.seeds += 1;
        sum.failed += usize::from(report.verdict.is_err());
        sum.simulated_ms += report.simulated_ms;
        sum.completed += report.completed;
    }
    sum
}

fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

impl Throughput {
    /// Returns the simulated seconds per second of CPU time.
    pub fn speed(&self) -> f64 {
        self.simulated_ms as f64 / 1000.0 / self.core_time.as_secs_f64().max(0.001)
    }

    /// Returns the completed operations per simulated second.
    pub fn density(&self) -> f64 {
        self.completed as f64 * 1000.0 / self.simulated_ms.max(1) as f64
    }
}

impl fmt::Display for Throughput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.0} simulated seconds a second of one core, {:.0} completed operations a simulated second, {NODES} nodes \
             ({} seeds, {} failed, {:.0} simulated seconds, {:.1} s of a core, {:.1} s in all)",
            self.speed(),
            self.density(),
            self.seeds,
            self.failed,
            self.simulated_ms as f64 / 1000.0,
            self.core_time.as_secs_f64(),
            self.elapsed.as_secs_f64()
        )
    }
}
