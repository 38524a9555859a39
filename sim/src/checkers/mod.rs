//! The invariants that must hold in every run. Each file checks one invariant or a few related
//! ones. Tests run each checker on fixed histories, good and broken, so that a checker that
//! accepts everything is noticed.
//!
//! `replica_state.md` in this folder lists which invariant notices a stale value in each field of
//! core's state.

pub(crate) mod clock_offsets;
pub(crate) mod collections;
pub mod corruptions;
pub mod counters;
pub mod divergence;
pub mod durability;
pub mod expiry;
pub mod false_replies;
pub mod history;
pub mod journals;
pub mod judges;
pub(crate) mod keyspaces;
pub mod leaders;
pub mod linearizability;
pub mod local_reads;
pub mod locks;
pub(crate) mod membership;
pub mod model;
pub(crate) mod past;
pub mod quiescence;
pub mod scans;
pub mod states;
pub mod versions;
pub(crate) mod waiters;

#[cfg(test)]
mod tests;

use std::fmt;

use drey_core::{GroupId, NodeId};

use crate::checkers::history::{History, ObjectId, Operation};
use linearizability::Verdict;

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub law: &'static str,
    /// What was observed.
    pub seen: String,
    /// The simulated time at which the violation was first visible, if that was before the end of
    /// the run.
    pub at_ms: Option<u64>,
    /// The group, if it concerns only one.
    pub group: Option<GroupId>,
}

pub(crate) fn ensure(holds: bool, invariant: &'static str, seen: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, seen())) }
}

impl Violation {
    /// Creates a violation of an invariant.
    pub fn new(invariant: &'static str, seen: impl Into<String>) -> Violation {
        Violation { law: invariant, seen: seen.into(), at_ms: None, group: None }
    }

    /// Adds the time and the group of the operation whose reply shows the violation.
    pub fn seen_in(self, operation: &Operation, group: GroupId) -> Violation {
        let answered_ms = Some(operation.returned_ms).filter(|returned_ms| *returned_ms < u64::MAX);
        Violation { at_ms: answered_ms.or(Some(operation.called_ms)), group: Some(group), ..self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.law, self.seen)
    }
}

/// The invariant that no value has two versions.
pub const ONE_VERSION: &str = "one version for each value";
/// The "invariant" that is reported if the search for an order takes too long. It does not prove a
/// bug.
pub const UNDECIDED: &str = "linearizability can be decided";
/// The most steps of the search for one object. Histories here need some thousands.
const STEPS_MAX: u64 = 3_000_000;

/// Checks all invariants about the operations on objects.
pub fn check_history(history: &History) -> Result<(), Violation> {
    let objects = history.by_object();
    let check = |(object, operations): (usize, &Vec<&Operation>)| check_object(history, ObjectId(object), operations);
    let checked = versions::check(history).and_then(|()| durability::check(history));
    let checked = checked.and_then(|()| scans::check(history)).and_then(|()| local_reads::check(history));
    checked.map_err(|violation| {
        // The search for an order finds the earliest time at which the violation was visible.
        let broken = objects.iter().enumerate().filter_map(|broken| check(broken).err());
        let first = broken.filter(|broken| broken.at_ms.is_some()).min_by_key(|broken| broken.at_ms);
        first.map_or(violation.clone(), |Violation { at_ms, group, .. }| Violation { at_ms, group, ..violation })
    })?;
    objects.iter().enumerate().try_for_each(check)
}

fn check_object(history: &History, object: ObjectId, operations: &[&Operation]) -> Result<(), Violation> {
    let gather = |operations: &[&Operation]| model::Versions::gather(operations.iter().copied());
    let known = gather(operations).map_err(|seen| {
        let violation = Violation::new(ONE_VERSION, describe(history, object, operations, &[], &seen));
        let at = (1..=operations.len()).find(|&count| gather(&operations[..count]).is_err()).unwrap_or(1) - 1;
        violation.seen_in(operations[at], history.groups[object.0])
    })?;
    let first = model::State::first(history.own_buckets[object.0]);
    match linearizability::check(first, operations, &known, STEPS_MAX) {
        Verdict::Linearizable => Ok(()),
        Verdict::Broken(longest) => {
            let seen =
                describe(history, object, operations, &longest, "no order of the operations explains the answers");
            let at = &operations[first_unplaced(operations, &longest)];
            Err(Violation::new("linearizability", seen).seen_in(at, history.groups[object.0]))
        }
        Verdict::Undecided => Err(Violation::new(
            UNDECIDED,
            describe(history, object, operations, &[], "undecided: the search ran out of steps"),
        )),
    }
}

/// The number of operations that are shown around the one that the search could not place.
const SHOWN_MAX: usize = 40;

/// Returns the first operation that the search could not place.
fn first_unplaced(operations: &[&Operation], longest: &[usize]) -> usize {
    let is_left = |position: &usize| operations[*position].is_completed() && !longest.contains(position);
    (0..operations.len()).find(is_left).unwrap_or(0)
}

fn describe(history: &History, object: ObjectId, operations: &[&Operation], longest: &[usize], what: &str) -> String {
    use std::fmt::Write as _;
    let mut text = format!("{what}; keys {:?} of group {}", history.names[object.0], history.groups[object.0]);
    let first = first_unplaced(operations, longest).saturating_sub(SHOWN_MAX / 2);
    for (position, operation) in operations.iter().enumerate().skip(first).take(SHOWN_MAX) {
        let Operation { client, node, call, called, returned, outcome, called_ms, returned_ms, .. } = operation;
        let place = longest.iter().position(|&placed| placed == position);
        let place = place.map_or_else(|| "-".to_owned(), |place| place.to_string());
        let _ = write!(
            text,
            "\n  {place:>4} [{called}..{returned}] {called_ms}..{returned_ms} ms client {client} node {node}: {call:?} -> {outcome:?}"
        );
    }
    text
}

/// Checks what the nodes report while they run.
#[derive(Default)]
pub struct ClusterChecker {
    leaders: leaders::Leaders,
    states: states::States,
}

impl ClusterChecker {
    /// A node reports that it became the leader.
    pub fn leads(&mut self, group: GroupId, term: u64, node: NodeId) -> Result<(), Violation> {
        self.leaders.leads(group, term, node)
    }

    /// A node's replica has this state at this index.
    pub fn state(&mut self, group: GroupId, applied: u64, node: NodeId, hash: u64) -> Result<(), Violation> {
        self.states.state(group, applied, node, hash)
    }

    /// Discards all states, because other entries will have the same indexes.
    pub fn forget_states(&mut self) {
        self.states.forget();
    }

    /// One node continues without the others, and may have other leaders and entries than they had.
    pub fn begin_epoch(&mut self) {
        self.leaders.begin_epoch();
        self.forget_states();
    }

    /// Returns how many states were compared with one of another node.
    pub fn states_compared(&self) -> u64 {
        self.states.compared()
    }

    /// Returns how many elections were won.
    pub fn elections(&self) -> usize {
        self.leaders.elections()
    }
}
