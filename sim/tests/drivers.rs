//! Runs the same seeds on both drivers. Correct code passes on both, and a planted bug is found on
//! both. All commands choose the same driver for a seed.

use std::process::Command;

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
#[ignore = "long: .ci/full long-tests"]
fn correct_code_passes_on_both_drivers() {
    for seed in 200..202 {
        let [turmoil, queue] = BOTH.map(|driver| run(seed, driver, Text::None));
        [&turmoil, &queue].into_iter().for_each(holds);
        assert_ne!(turmoil.hash, queue.hash, "seed {seed}: the drivers have different races");
        let kinds = [&turmoil, &queue].map(|report| report.faults.kinds());
        assert!(kinds[0].abs_diff(kinds[1]) < 10, "seed {seed}: {kinds:?} kinds of faults");
    }
}

/// Disks ignore syncs, so that a power cut sooner or later loses acknowledged writes.
#[test]
fn ignored_syncs_are_found_on_both_drivers() {
    let ignoring_syncs = |seed| Plan { disks_lie: true, ..Plan::draw(seed) };
    let is_found = |seed, driver| run_plan(&ignoring_syncs(seed), driver, Text::None).verdict.is_err();
    let by_both = (0..10).filter(|&seed| BOTH.iter().all(|&driver| is_found(seed, driver)));
    assert_eq!(by_both.take(2).count(), 2);
}

/// Runs the program, and returns its output. The runs are too short to count, so `explore` prints a
/// line for each.
fn short_runs(arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drey-sim"));
    let output = command.args(arguments.split(' ')).args(["--faults-ms", "500", "--clients", "1"]).output();
    String::from_utf8_lossy(&output.expect("the simulator starts").stdout).into_owned()
}

/// Returns the line that describes the run of a seed, including the hash of its trace.
fn line_of(output: &str, seed: u64) -> &str {
    let line = output.lines().find(|line| line.starts_with(&format!("seed {seed} on ")));
    line.unwrap_or_else(|| panic!("seed {seed} is missing in {output}"))
}

#[test]
fn every_fourth_seed_runs_on_turmoil_in_all_commands() {
    let explored = short_runs("explore --from 1 --seeds 4 --once");
    assert!(explored.contains("seeds by driver: 3 on queue, 1 on turmoil"), "{explored}");
    for (seed, driver) in [(3, "turmoil"), (4, "queue")] {
        let line = line_of(&explored, seed);
        assert!(line.starts_with(&format!("seed {seed} on {driver}:")), "{line}");
        assert_eq!(line_of(&short_runs(&format!("run --seed {seed}")), seed), line);
        assert_eq!(line_of(&short_runs(&format!("trace --seed {seed}")), seed), line);
        let shrunk = short_runs(&format!("shrink --seed {seed}"));
        assert_eq!(shrunk.trim(), format!("seed {seed} breaks no invariant on {driver}"));
    }
}

#[test]
fn an_explicit_driver_runs_all_seeds() {
    for (driver, counts) in [("queue", "2 on queue, 0 on turmoil"), ("turmoil", "0 on queue, 2 on turmoil")] {
        let explored = short_runs(&format!("explore --from 3 --seeds 2 --once --driver {driver}"));
        assert!(explored.contains(counts), "{explored}");
    }
}
