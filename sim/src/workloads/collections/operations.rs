//! The tasks of the [queues](crate::workloads::queues) that consist of operations, so that their leader can log them.
//!
//! A marked element is also added to a hash, a set and a sorted set. It must be new in each, and a script that pops it
//! must find it there.

use bytes::Bytes;
use drey_core::collection::operation::{Answer, Operation, ProgramBuilder, Returned, Verb};
use drey_core::executor::{Outcome, Overlay, Task, run_operations};

use crate::checkers::waiters::{Blocked, Queue};
use crate::workloads::programs::{Stop, key};
use crate::workloads::queues::{key_of, queue_of};

/// The bit that marks an element.
pub(crate) const IS_INDEXED: u64 = 1 << 40;
const INDEXES: [Verb; 3] = [Verb::SetFields, Verb::AddMembers, Verb::SetScores];

fn bytes_of(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn indexes_of(element: u64) -> &'static [Verb] {
    if element & IS_INDEXED == 0 { &[] } else { &INDEXES }
}

pub(crate) fn push(element: u64) -> Bytes {
    let score = bytes_of((element as f64).to_bits());
    let indexed = indexes_of(element).iter().try_fold(ProgramBuilder::default(), |program, verb| {
        let arguments = match verb {
            Verb::SetFields => vec![bytes_of(element), score.clone()],
            Verb::SetScores => vec![score.clone(), bytes_of(element)],
            _ => vec![bytes_of(element)],
        };
        program.with(*verb, &key(verb.event()), &arguments)
    });
    let pushed =
        indexed.and_then(|program| program.with(Verb::PushBack, &key_of(queue_of(element)), &[bytes_of(element)]));
    pushed.expect("it is small").finish()
}

pub(crate) fn pop(queue: Queue) -> Bytes {
    ProgramBuilder::default().with(Verb::PopFront, &key_of(queue), &[]).expect("it is small").finish()
}

/// Returns what the operations of a task have returned. A cluster with an older format runs none.
pub(crate) fn returned(reply: &Bytes) -> Vec<Returned> {
    Answer::all_of(reply.clone())
        .expect("a leader has encoded them")
        .into_iter()
        .map(|answer| answer.returned)
        .collect()
}

/// Returns whether a push has run completely, and for the first time.
pub(crate) fn is_first_push(element: u64, returned: &[Returned]) -> bool {
    matches!(returned, [indexed @ .., Returned::Count(1..)] if *indexed == vec![Returned::Count(1); indexes_of(element).len()])
}

/// Runs such a task in a round.
pub(crate) fn run(task: &Task, view: &mut Overlay, blocked: &mut Blocked) -> Outcome {
    let outcome = run_operations(task, view);
    let last = Operation::all_of(&task.program).last().expect("it has one");
    let Some(queue) = (0..2).find(|queue| last.key() == Ok(key_of(*queue))) else { return outcome };
    match view.collection(&key_of(queue)) {
        Ok(list) => blocked.leaves(queue, list.map_or(0, |list| list.len()), !last.verb.is_pop()),
        Err(_) => blocked.forget_lens(),
    }
    outcome
}

/// Removes an element from its indexes, as a part of the script that has popped it.
pub(crate) fn remove_from_indexes(element: u64, view: &mut Overlay) -> Result<(), Stop> {
    for verb in indexes_of(element) {
        let lacks = || Stop::Differs(format!("{verb:?} has not stored {element}"));
        let mut index = view.collection(&key(verb.event()))?.ok_or_else(lacks)?;
        let member = bytes_of(element);
        let was_stored = match verb {
            Verb::SetScores => index.score(&member)? == Some(element as f64) && index.remove_scored(&member)?,
            _ => index.remove(&member)?,
        };
        if !was_stored {
            return Err(lacks());
        }
        view.save(&key(verb.event()), &mut index, "remove")?;
    }
    Ok(())
}
