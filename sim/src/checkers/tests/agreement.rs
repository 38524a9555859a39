//! Compares the search for a linearizable order with two others: one that tries every order, and
//! that of another library.

use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History as TheirHistory};
use todc_utils::specifications::etcd::{EtcdOperation, EtcdSpecification, EtcdStatus};

use super::*;
use crate::checkers::history::ValueId;
use crate::rng::Rng;

/// Searches as the checkers do, but without known versions.
fn our_checker_accepts(operations: &[&Operation]) -> bool {
    let first = model::State::first(false);
    linearizability::check(first, operations, &model::Versions::default(), 1_000_000) == Verdict::Linearizable
}

/// On small random histories, the search and one that tries every order agree whether they are
/// linearizable.
#[test]
fn the_search_agrees_with_an_exhaustive_one() {
    let (mut broken, mut fine) = (0, 0);
    for seed in 0..3000 {
        let builder = random_history(seed);
        let operations: Vec<&Operation> = builder.history.operations.iter().collect();
        let expected = all_orders(&operations, &mut vec![false; operations.len()], model::State::first(false));
        assert_eq!(our_checker_accepts(&operations), expected, "seed {seed}: {operations:#?}");
        if expected { fine += 1 } else { broken += 1 }
    }
    assert!(broken > 300 && fine > 300, "{broken} broken, {fine} fine");
}

fn random_history(seed: u64) -> HistoryBuilder {
    let mut rng = Rng::new(seed);
    let mut builder = HistoryBuilder::new();
    let mut called = 0;
    for number in 1..=7u32 {
        called += rng.between(0, 2);
        let at = (called, called + rng.between(0, 5));
        let written = rng.between(1, u64::from(number)) as u32;
        builder = match rng.below(6) {
            0 => builder.get(at, None),
            1 | 2 => builder.get(at, Some((written, u64::from(written)))),
            3 => builder.put_unknown(at, number),
            4 => builder.delete(at, rng.chance(500), 0),
            _ => builder.put(at, number, u64::from(number)),
        };
    }
    builder
}

/// Tries every order that respects the times.
fn all_orders(operations: &[&Operation], placed: &mut Vec<bool>, state: model::State) -> bool {
    let definite = |at: usize| operations[at].outcome != Outcome::Unknown;
    if (0..operations.len()).all(|at| placed[at] || !definite(at)) {
        return true;
    }
    let deadline =
        (0..operations.len()).filter(|&at| !placed[at] && definite(at)).map(|at| operations[at].returned).min();
    for at in 0..operations.len() {
        if placed[at] || Some(operations[at].called) > deadline {
            continue;
        }
        if let Some(next) = model::step(state, operations[at], &model::Versions::default()) {
            placed[at] = true;
            let found = all_orders(operations, placed, next);
            placed[at] = false;
            if found {
                return true;
            }
        }
    }
    false
}

/// An operation on a register: a read, a write, or a compare-and-swap.
#[derive(Clone, Copy, Debug)]
enum RegisterOp {
    Read(Option<ValueId>),
    Write(ValueId),
    Swap { expected: ValueId, value: ValueId, swapped: bool },
}

/// An operation in progress.
#[derive(Clone, Copy, Debug)]
struct InProgress {
    register_op: RegisterOp,
    called: u64,
    happened: bool,
}

/// A finished operation. `returned` is `None` if its outcome is unknown.
#[derive(Clone, Copy, Debug)]
struct Finished {
    register_op: RegisterOp,
    called: u64,
    returned: Option<u64>,
}

/// Lets several processes use a correct register. In each step, one of them calls an operation,
/// performs it, or returns. There are only a few values, so that many wrong results are plausible.
fn use_register(rng: &mut Rng) -> Vec<Finished> {
    let processes = rng.between(2, 5) as usize;
    let (mut in_progress, mut finished) = (vec![None::<InProgress>; processes], Vec::new());
    let mut register = None;
    for now in 1..rng.between(20, 60) {
        let process = rng.below(processes as u64) as usize;
        let value = |rng: &mut Rng| rng.between(1, 4) as ValueId;
        in_progress[process] = match in_progress[process] {
            None => {
                let register_op = match rng.below(5) {
                    0 | 1 => RegisterOp::Read(None),
                    2 => RegisterOp::Write(value(rng)),
                    _ => RegisterOp::Swap { expected: value(rng), value: value(rng), swapped: false },
                };
                Some(InProgress { register_op, called: now, happened: false })
            }
            // The process gives up. The operation may already have happened. If not, it never will.
            Some(InProgress { register_op, called, .. })
                if !matches!(register_op, RegisterOp::Read(_)) && rng.chance(80) =>
            {
                finished.push(Finished { register_op, called, returned: None });
                None
            }
            Some(InProgress { register_op, called, happened: false }) => {
                Some(InProgress { register_op: apply_to_register(register_op, &mut register), called, happened: true })
            }
            Some(InProgress { register_op, called, happened: true }) => {
                finished.push(Finished { register_op, called, returned: Some(now) });
                None
            }
        };
    }
    for left in in_progress {
        let left = left.filter(|left| !matches!(left.register_op, RegisterOp::Read(_)));
        finished.extend(left.map(|InProgress { register_op, called, .. }| Finished {
            register_op,
            called,
            returned: None,
        }));
    }
    finished.sort_unstable_by_key(|finished| finished.called);
    finished
}

fn apply_to_register(register_op: RegisterOp, register: &mut Option<ValueId>) -> RegisterOp {
    match register_op {
        RegisterOp::Read(_) => RegisterOp::Read(*register),
        RegisterOp::Write(value) => {
            *register = Some(value);
            register_op
        }
        RegisterOp::Swap { expected, value, .. } => {
            let swapped = *register == Some(expected);
            if swapped {
                *register = Some(value);
            }
            RegisterOp::Swap { expected, value, swapped }
        }
    }
}

/// Changes one result.
fn change_reply(finished: &mut [Finished], rng: &mut Rng) {
    let answered: Vec<usize> = (0..finished.len()).filter(|&at| finished[at].returned.is_some()).collect();
    if answered.is_empty() {
        return;
    }
    let changed = &mut finished[*rng.pick(&answered)];
    changed.register_op = match changed.register_op {
        RegisterOp::Read(_) => RegisterOp::Read(Some(rng.between(1, 4) as ValueId)),
        RegisterOp::Write(_) => RegisterOp::Write(rng.between(1, 4) as ValueId),
        RegisterOp::Swap { expected, value, swapped } => RegisterOp::Swap { expected, value, swapped: !swapped },
    };
}

fn our_history(finished: &[Finished]) -> HistoryBuilder {
    finished.iter().fold(HistoryBuilder::new(), |builder, Finished { register_op, called, returned }| {
        let (call, outcome) = match *register_op {
            RegisterOp::Read(value) => (Call::Read(vec![0]), Outcome::Read(vec![value.map(|value| (value, 1))])),
            RegisterOp::Write(value) => {
                let outcome = Outcome::Put { applied: true, version: 1, previous: None };
                (Call::Put { slot: 0, value, guard: None }, outcome)
            }
            RegisterOp::Swap { expected, value, swapped } => {
                let (compare, success) = (vec![(0, Guard::ValueIs(expected))], vec![Step::Put(0, value)]);
                let results = if swapped { vec![(1, None)] } else { Vec::new() };
                let outcome = Outcome::Txn { succeeded: swapped, version: 1, results };
                (Call::Txn { compare, success, failure: Vec::new() }, outcome)
            }
        };
        let outcome = if returned.is_some() { outcome } else { Outcome::Unknown };
        builder.operation((*called, returned.unwrap_or(1_000)), call, outcome)
    })
}

/// The other library needs a return for each call. Operations with an unknown outcome return at the
/// end, where they have no influence any more. Each operation has its own process.
fn their_history(finished: &[Finished]) -> TheirHistory<EtcdOperation> {
    let mut actions = Vec::new();
    for (process, Finished { register_op, called, returned }) in finished.iter().enumerate() {
        let operation = |status| match *register_op {
            RegisterOp::Read(value) => EtcdOperation::Read(status, value),
            RegisterOp::Write(value) => EtcdOperation::Write(status, value),
            RegisterOp::Swap { expected, value, .. } => EtcdOperation::CompareAndSwap(status, (expected, value)),
        };
        let status = match (returned, register_op) {
            (None, _) => EtcdStatus::Unknown,
            (_, RegisterOp::Swap { swapped: false, .. }) => EtcdStatus::Fail,
            _ => EtcdStatus::Okay,
        };
        actions.push((*called, (process, Action::Call(operation(EtcdStatus::Invoke)))));
        actions.push((returned.unwrap_or(1_000), (process, Action::Response(operation(status)))));
    }
    actions.sort_by_key(|(at, _)| *at);
    TheirHistory::from_actions(actions.into_iter().map(|(_, action)| action).collect())
}

#[test]
fn the_search_agrees_with_another_library() {
    let (mut broken, mut fine, mut unknown) = (0, 0, 0);
    for seed in 0..6_000 {
        let rng = &mut Rng::stream(seed, "register", 0);
        let mut finished = use_register(rng);
        if finished.is_empty() {
            continue;
        }
        let is_changed = rng.chance(700);
        if is_changed {
            change_reply(&mut finished, rng);
        }
        let builder = our_history(&finished);
        let operations: Vec<&Operation> = builder.history.operations.iter().collect();
        let expected = WGLChecker::<EtcdSpecification>::is_linearizable(their_history(&finished));
        assert!(expected || is_changed, "seed {seed}: the register does what it should: {finished:#?}");
        assert_eq!(our_checker_accepts(&operations), expected, "seed {seed}: {finished:#?}");
        unknown += usize::from(finished.iter().any(|finished| finished.returned.is_none()));
        if expected { fine += 1 } else { broken += 1 }
    }
    assert!(
        broken > 1_500 && fine > 1_500 && unknown > 1_500,
        "{broken} broken, {fine} fine, {unknown} with unknown outcomes"
    );
}
