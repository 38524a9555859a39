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
    /// Run only so many seeds of each drill, and none without one.
    #[arg(long)]
    seeds_per_drill: Option<usize>,
    /// Skip the seeds without shared counters, whose clients also send tasks to executors.
    #[arg(long)]
    counters: bool,
    /// Skip the seeds without buckets with history.
    #[arg(long)]
    history: bool,
    /// Skip the seeds without a keyspace and its leases.
    #[arg(long)]
    leases: bool,
    /// Skip the seeds without collections.
    #[arg(long)]
    collections: bool,
    /// Skip the seeds without queues and their blocked clients.
    #[arg(long)]
    queues: bool,
    /// Skip the seeds without tasks that note what they have read.
    #[arg(long)]
    witnesses: bool,
}

impl Selection {
    /// Returns whether no seed is skipped.
    pub fn is_everything(&self) -> bool {
        let Selection { scenarios, drills, seeds_per_drill, counters, history, leases, collections, queues, witnesses } =
            self;
        scenarios.is_none()
            && drills.is_none()
            && seeds_per_drill.is_none()
            && ![counters, history, leases, collections, queues, witnesses].contains(&&true)
    }

    /// Returns the selected seeds of a range.
    pub fn of(&self, seeds: Range<u64>) -> impl Iterator<Item = u64> {
        let mut drawn = Vec::new();
        let mut has_room = move |drill: Option<Drill>, max| {
            let has_room = drill.is_some() && drawn.iter().filter(|other| **other == drill).count() < max;
            drawn.extend(has_room.then_some(drill));
            has_room
        };
        seeds.filter(move |&seed| {
            let plan = Plan::draw(seed);
            let mix = plan.mix();
            (!self.counters || plan.workloads.counters > 0)
                && (!self.history || mix.history)
                && (!self.leases || mix.keyspace)
                && (!self.collections || mix.collections)
                && (!self.queues || mix.queues)
                && (!self.witnesses || mix.witnesses)
                && is_among(Scenario::draw(&plan), self.scenarios.as_deref())
                && is_among(plan.drill, self.drills.as_deref())
                && self.seeds_per_drill.is_none_or(|max| has_room(plan.drill, max))
        })
    }
}

fn is_among<T: PartialEq>(drawn: Option<T>, wanted: Option<&[T]>) -> bool {
    wanted.is_none_or(|wanted| drawn.is_some_and(|drawn| wanted.is_empty() || wanted.contains(&drawn)))
}
