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
    scenarios: Vec<Scenario>,
    /// Skip the seeds that have none of these drills.
    #[arg(long = "drill", value_enum, value_delimiter = ',')]
    drills: Vec<Drill>,
}

impl Selection {
    /// Returns whether no seed is skipped.
    pub fn is_everything(&self) -> bool {
        self.scenarios.is_empty() && self.drills.is_empty()
    }

    /// Returns the selected seeds of a range.
    pub fn of(&self, seeds: Range<u64>) -> impl Iterator<Item = u64> {
        seeds.filter(|&seed| {
            let plan = Plan::draw(seed);
            is_among(Scenario::draw(&plan), &self.scenarios) && is_among(plan.drill, &self.drills)
        })
    }
}

fn is_among<T: PartialEq>(drawn: Option<T>, wanted: &[T]) -> bool {
    wanted.is_empty() || drawn.is_some_and(|drawn| wanted.contains(&drawn))
}
