//! The table of feature pairs: each state of a bucket meets each thing that can happen to a bucket.
//!
//! `states.rs` brings a bucket into a state, and probes how it behaves. `writes.rs` and `procedures.rs` have the
//! events. `table.txt` has the expected outcome of each pair. A new feature adds a state or an event, and then fails
//! these tests until it has its cells.

mod access;
mod details;
mod procedures;
mod screens;
mod states;
mod subject;
mod table;
mod writes;

use std::thread;
use std::time::{Duration, Instant};

use states::{STATES, State};
use subject::{Outcome, Subject};
use table::{Cell, Table};

use crate::support::processes::Cluster;

/// The time in which a node must notice that a bucket is full, or evict a key.
const WITHIN: Duration = Duration::from_secs(20);

/// Something that happens to one bucket.
struct Event {
    name: &'static str,
    /// Prepares what the event needs. A bucket may refuse this without failing the event.
    prepare: fn(&Subject),
    /// Returns the bucket that should now behave like the original, or the reason of a refusal.
    run: fn(&Subject) -> Outcome<Subject>,
}

/// Something that happens to a cluster with a bucket in each state.
struct ClusterEvent {
    name: &'static str,
    /// Returns the cluster that has the buckets now, and what the operator was told.
    run: fn(Cluster) -> (Cluster, String),
}

/// Returns the differences between the behavior of a bucket and what its cell expects.
fn judge(state: &State, subject: &Subject, lost: &[&str]) -> Vec<String> {
    let mut faults = Vec::new();
    if !becomes_true(|| counts_exactly(subject)) {
        faults.push("`DBSIZE` differs from the number of its keys".to_owned());
    }
    for (behavior, probe) in state.behaviors() {
        if lost.contains(&behavior) {
            if probe(subject) {
                faults.push(format!("it still has the behavior `{behavior}`"));
            }
            continue;
        }
        if !becomes_true(|| probe(subject)) {
            faults.push(format!("it has lost the behavior `{behavior}`"));
        }
    }
    faults
}

fn becomes_true(probe: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + WITHIN;
    while !probe() {
        if Instant::now() > deadline {
            return false;
        }
        thread::sleep(Duration::from_millis(20));
    }
    true
}

/// After a first count, a node keeps a tally of a bucket's keys, which each event must keep exact. A bucket that cannot be
/// listed cannot be counted either.
fn counts_exactly(subject: &Subject) -> bool {
    let listed = subject.redis(&["KEYS *"]).map(|keys| format!(":{}", keys.split_whitespace().count()));
    subject.redis(&["DBSIZE"]).ok() == listed.ok()
}

fn try_pair(table: &Table, state: &State, event: &Event, subject: &Subject) -> Vec<String> {
    (state.enter)(subject);
    (event.prepare)(subject);
    assert!(becomes_true(|| counts_exactly(subject)), "{}, {}: the first count", event.name, state.name);
    let before = subject.contents();
    match (table.cell(event.name, state), (event.run)(subject)) {
        (Cell::Loses(lost), Ok(after)) => judge(state, &after, &lost),
        (Cell::Loses(_), Err(refusal)) => vec![format!("it is refused: {refusal}")],
        (Cell::Refused(_), Ok(_)) => vec!["it is not refused".to_owned()],
        (Cell::Refused(reason), Err(refusal)) if !refusal.contains(reason) => {
            vec![format!("it is refused for another reason: {refusal}")]
        }
        (Cell::Refused(_), Err(_)) if subject.contents() != before => vec!["the refused event changed it".to_owned()],
        (Cell::Refused(_), Err(_)) => judge(state, subject, &[]),
    }
}

/// Runs a check for all states at once, so that their writes share syncs, and fails with all faults that it has found.
fn for_all_states(check: impl Fn(&State) -> Vec<String> + Sync) {
    let faults: Vec<String> = thread::scope(|scope| {
        let checks: Vec<_> = STATES.iter().map(|state| scope.spawn(|| check(state))).collect();
        checks.into_iter().flat_map(|check| check.join().unwrap()).collect()
    });
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

fn try_events(events: &[Event]) {
    let table = Table::read();
    let cluster = subject::start_node();
    for_all_states(|state| {
        let faults_of = |(number, event): (usize, &Event)| {
            let subject = Subject::new(&cluster, format!("{}-{number}", state.name));
            let faults = try_pair(&table, state, event, &subject);
            faults.into_iter().map(|fault| format!("{}, {}: {fault}", event.name, state.name)).collect::<Vec<_>>()
        };
        events.iter().enumerate().flat_map(faults_of).collect()
    });
}

/// Gives a cluster a bucket in each state, which has the name of that state.
fn enter_all_states(cluster: &Cluster) {
    for_all_states(|state| {
        (state.enter)(&Subject::new(cluster, state.name.to_owned()));
        Vec::new()
    });
}

/// Checks all buckets after an event that nothing refuses. The operator must have been told of each loss.
fn judge_cluster(event: &str, cluster: &Cluster, told: &str) {
    let table = Table::read();
    for_all_states(|state| {
        let Cell::Loses(lost) = table.cell(event, state) else { panic!("one bucket must not block `{event}`") };
        let mut faults = judge(state, &Subject::new(cluster, state.name.to_owned()), &lost);
        if lost.contains(&"import") && !told.contains(&format!("bucket {}", state.name)) {
            faults.push(format!("the loss is not reported: {told}"));
        }
        faults.into_iter().map(|fault| format!("{event}, {}: {fault}", state.name)).collect()
    });
}

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_write_meets_each_state() {
    try_events(writes::EVENTS);
}

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_procedure_on_a_bucket_meets_each_state() {
    try_events(procedures::EVENTS);
}

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_procedure_on_a_cluster_meets_each_state() {
    for event in procedures::CLUSTER_EVENTS {
        let cluster = subject::start_node();
        enter_all_states(&cluster);
        let (cluster, told) = (event.run)(cluster);
        judge_cluster(event.name, &cluster, &told);
    }
}

#[test]
fn an_upgrade_meets_each_state() {
    judge_cluster(procedures::UPGRADE, &procedures::upgrade(), "");
}

/// A probe that any bucket passes would prove nothing.
#[test]
fn a_plain_bucket_has_no_behavior_of_another_state() {
    let cluster = subject::start_node();
    for_all_states(|state| {
        let subject = Subject::new(&cluster, state.name.to_owned());
        (STATES[0].enter)(&subject);
        let own: Vec<_> = state.own_behaviors.iter().map(|(name, _)| *name).collect();
        judge(state, &subject, &own).into_iter().map(|fault| format!("{}: {fault}", state.name)).collect()
    });
}

#[test]
fn the_table_has_exactly_the_states_and_events_of_the_tests() {
    let events = writes::EVENTS.iter().chain(procedures::EVENTS).map(|event| event.name);
    let cluster_events = procedures::CLUSTER_EVENTS.iter().map(|event| event.name);
    let table = Table::read();
    assert_eq!(table.events(), Vec::from_iter(events.chain(cluster_events).chain([procedures::UPGRADE])));
    assert_eq!(table.states(), Vec::from_iter(STATES.iter().map(|state| state.name)));
}
