//! Runs 24 seeds on turmoil, each twice, in two tests that can run in parallel. CI also runs
//! hundreds on the queue, in an optimized build.

use std::ops::Range;

use drey_sim::driver::DriverKind;
use drey_sim::plan::Plan;
use drey_sim::run::report;
use drey_sim::run::{run_plan, run_twice};
use drey_sim::trace::Text;

fn all_hold(seeds: Range<u64>) {
    let mut totals = drey_sim::search::totals::Totals::default();
    for seed in seeds {
        let report = run_twice(seed, DriverKind::Turmoil);
        if let Some(failure) = report::failure(&report) {
            panic!("{}\n{failure}", report::line(&report));
        }
        totals.add(&report);
    }
    println!("{totals}");
}

#[test]
fn seeds_0_to_11() {
    all_hold(0..12);
}

#[test]
fn seeds_12_to_23() {
    all_hold(12..24);
}

/// Disks that ignore syncs are found, which proves the whole chain from a disk to a checker.
#[test]
fn ignored_syncs_are_found() {
    let ignoring_syncs = |seed| Plan { disks_lie: true, ..Plan::draw(seed) };
    let found = (0..12)
        .filter(|&seed| run_plan(&ignoring_syncs(seed), DriverKind::Turmoil, Text::None).verdict.is_err())
        .count();
    assert!(found >= 4, "only {found} of 12 seeds noticed");
}
