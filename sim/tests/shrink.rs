//! A failing run is reduced to a smaller one that breaks the same invariant, and the printed
//! command repeats it.

use std::process::Command;

use drey_sim::driver::DriverKind;
use drey_sim::plan::Plan;
use drey_sim::plan::overrides::Overrides;
use drey_sim::run::report;
use drey_sim::run::{Report, run_plan};
use drey_sim::search::shrink::{differences, shrink};
use drey_sim::trace::Text;

/// Returns a plan whose disks ignore syncs.
fn ignoring_syncs(seed: u64) -> Plan {
    Overrides { disks_lie: true, ..Overrides::default() }.plan(seed)
}

fn invariant(report: &Report) -> Option<&'static str> {
    report.verdict.as_ref().err().map(|violation| violation.law)
}

#[test]
fn a_failing_plan_is_reduced() {
    let whole = ignoring_syncs(0);
    let failed = run_plan(&whole, DriverKind::Queue, Text::None);
    let mut steps = Vec::new();
    let shrunk = shrink(&whole, DriverKind::Queue, |step| steps.push(step.to_owned())).expect("it fails");
    let plan = &shrunk.report.plan;
    assert!(invariant(&failed).is_some());
    assert_eq!(invariant(&shrunk.report), invariant(&failed));
    assert!(steps.len() > 5, "{steps:#?}");
    assert!(plan.overrides.without.len() > 8, "{:?}", plan.overrides);
    assert!(plan.nodes <= whole.nodes && plan.clients.clients < whole.clients.clients, "{:?}", plan.overrides);
    assert!(plan.faults_ms < whole.faults_ms / 2, "{:?}", plan.overrides);
    assert!(shrunk.report.operations < failed.operations, "{:?}", plan.overrides);
    assert!(differences(&whole, plan).len() > 3);

    // The same plan, given on a command line, is the same run.
    let line = report::command(&shrunk.report, "run");
    let arguments: Vec<&str> = line.split(" -- ").nth(1).expect("what cargo hands on").split(' ').collect();
    let output = Command::new(env!("CARGO_BIN_EXE_drey-sim")).args(&arguments).output().expect("the simulator starts");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains(&format!("trace {:016x}", shrunk.report.hash)), "{line}\n{said}");
    assert!(said.contains(&format!("breaks an invariant: {}", invariant(&failed).unwrap_or_default())), "{said}");
    assert!(said.contains(&line), "{said}");
}

#[test]
fn a_passing_plan_is_not_reduced() {
    assert!(shrink(&Plan::draw(1), DriverKind::Queue, |step| panic!("{step}")).is_none());
}
