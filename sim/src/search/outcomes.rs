//! The table of the seeds in which each kind of write was applied, and refused for each reason.

use std::collections::BTreeMap;

use drey_model::all_outcomes;

use super::pool;
use crate::driver::DriverKind;
use crate::run::{report, run};
use crate::trace::Text;

/// Each outcome must occur in one of this many seeds.
const IN_ONE_OF: u64 = 20;
/// A client that asks the last member to leave could remove it just after another one has joined. The property test
/// of the model has this refusal.
const EXEMPT: &str = "Leave: Conflict";

/// Runs seeds, and prints the table. Returns false if a seed fails, or if an outcome is too rare.
pub fn are_frequent(seeds: std::ops::Range<u64>, threads: usize) -> bool {
    let needed = (seeds.end - seeds.start) / IN_ONE_OF;
    let mut counts: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    let mut passes = true;
    pool::each(
        seeds,
        threads,
        |seed| run(seed, DriverKind::for_seed(seed), Text::None),
        |_, run| {
            for (outcome, times) in run.coverage.outcomes.counts() {
                let (seeds, all_times) = counts.entry(outcome).or_default();
                *seeds += 1;
                *all_times += times;
            }
            if let Err(violation) = &run.verdict {
                println!("{}\n{violation}", report::line(&run));
                passes = false;
            }
            true
        },
    );
    println!("| write: outcome | seeds | times |\n| --- | ---: | ---: |");
    for outcome in all_outcomes().into_iter().filter(|outcome| outcome != EXEMPT) {
        let (seeds, times) = counts.get(&outcome).copied().unwrap_or_default();
        passes &= seeds >= needed;
        let warning = if seeds < needed { format!(" **fewer than {needed}**") } else { String::new() };
        println!("| {outcome} | {seeds}{warning} | {times} |");
    }
    passes
}
