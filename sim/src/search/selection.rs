//! Selects seeds by what their plans contain, which helps while a scenario or a drill is written.

use std::ops::Range;

use crate::drills::Drill;
use crate::plan::Plan;
use crate::scenarios::Scenario;

/// What a seed must have.
#[derive(Clone, Debug, clap::Args)]
pub struct Selection {
    /// Skip the seeds that have none of these scenarios.
    #[arg(long = "scenario", value_enum, value_delimiter = ',')]
    scenarios: Option<Vec<Scenario>>,
    /// Skip the seeds that have none of these drills. Without a value, any drill counts.
    #[arg(long = "drill", value_enum, value_delimiter = ',', num_args = 0..=1)]
    drills: Option<Vec<Drill>>,
    /// Skip the seeds without shared counters, whose clients also send tasks to executors.
    #[arg(long)]
    counters: bool,
    /// Skip the seeds without buckets with history.
    #[arg(long)]
    history: bool,
    /// Skip the seeds without a keyspace, its leases, and collections.
    #[arg(long, visible_alias = "collections")]
    leases: bool,
}

impl Selection {
    /// Returns whether no seed is skipped.
    pub fn is_everything(&self) -> bool {
        self.scenarios.is_none() && self.drills.is_none() && !self.counters && !self.history && !self.leases
    }

    /// Returns the selected seeds of a range.
    pub fn of(&self, seeds: Range<u64>) -> impl Iterator<Item = u64> {
        seeds.filter(|&seed| {
            let plan = Plan::draw(seed);
            (!self.counters || plan.workloads.counters > 0)
                && (!self.history || plan.workloads.has_history())
                && (!self.leases || plan.workloads.has_leases())
                && is_among(Scenario::draw(&plan), self.scenarios.as_deref())
                && is_among(plan.drill, self.drills.as_deref())
        })
    }
}

fn is_among<T: PartialEq>(drawn: Option<T>, wanted: Option<&[T]>) -> bool {
    wanted.is_none_or(|wanted| drawn.is_some_and(|drawn| wanted.is_empty() || wanted.contains(&drawn)))
}
