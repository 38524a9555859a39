//! Tests the totals of a search. A unit test that ran a seed would compile the simulator twice.

use drey_sim::driver::DriverKind;
use drey_sim::faults::Fault;
use drey_sim::run::run;
use drey_sim::search::totals::{SEEDS_TO_FAIL_ON_MISSING, SEEDS_TO_REPORT_MISSING, Totals};
use drey_sim::trace::Text;

#[test]
fn missing_kinds_are_reported_after_enough_seeds() {
    let report = run(1, DriverKind::Queue, Text::None);
    let mut totals = Totals::default();
    totals.add(&report);
    assert!(totals.missing().is_empty() && !totals.misses_kinds(), "one seed tells nothing");
    (1..SEEDS_TO_REPORT_MISSING).for_each(|_| totals.add(&report));
    let missing = totals.missing();
    assert!(!missing.is_empty() && !totals.misses_kinds());
    let seen = Fault::ALL.iter().find(|fault| report.faults.count(**fault) > 0).expect("something went wrong");
    let unseen = Fault::ALL.iter().find(|fault| report.faults.count(**fault) == 0).expect("but not everything");
    assert!(!missing.contains(&("fault", seen.name())));
    assert!(missing.contains(&("fault", unseen.name())));
    assert!(!missing.contains(&("raft message", "Append")));
    assert!(totals.to_string().contains(&format!("never occurred: fault {}", unseen.name())));
    (SEEDS_TO_REPORT_MISSING..SEEDS_TO_FAIL_ON_MISSING).for_each(|_| totals.add(&report));
    assert!(totals.misses_kinds());
}
