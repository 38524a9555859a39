//! Runs the same seeds on both drivers. Correct code passes on both, and a planted bug is found on
//! both.

use drey_sim::driver::DriverKind;
use drey_sim::plan::Plan;
use drey_sim::run::report;
use drey_sim::run::{Report, run, run_plan};
use drey_sim::trace::Text;

const BOTH: [DriverKind; 2] = [DriverKind::Turmoil, DriverKind::Queue];

fn holds(report: &Report) {
    if let Some(failure) = report::failure(report) {
        panic!("{}\n{failure}", report::line(report));
    }
}

#[test]
fn correct_code_passes_on_both_drivers() {
    for seed in 200..208 {
        let [turmoil, queue] = BOTH.map(|driver| run(seed, driver, Text::None));
        [&turmoil, &queue].into_iter().for_each(holds);
        assert_ne!(turmoil.hash, queue.hash, "seed {seed}: two drivers cannot tell the same story");
        let kinds = [&turmoil, &queue].map(|report| report.faults.kinds());
        assert!(kinds[0].abs_diff(kinds[1]) < 10, "seed {seed}: {kinds:?} kinds of faults");
    }
}

/// Disks ignore syncs, so that a power cut sooner or later loses acknowledged writes.
#[test]
fn ignored_syncs_are_found_on_both_drivers() {
    let ignoring_syncs = |seed| Plan { disks_lie: true, ..Plan::draw(seed) };
    let found = BOTH.map(|driver| {
        (0..20).filter(|&seed| run_plan(&ignoring_syncs(seed), driver, Text::None).verdict.is_err()).collect::<Vec<_>>()
    });
    assert!(found.iter().all(|seeds| seeds.len() >= 7), "{found:?}");
    let by_both = found[0].iter().filter(|seed| found[1].contains(seed)).count();
    assert!(by_both >= 4, "{found:?}");
}
