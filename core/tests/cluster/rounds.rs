//! Runs the rounds of a shard's tasks. A round runs at once, but its shard gets the result only
//! with the node's other jobs, so a script can put writes and faults in between.

use std::sync::Arc;

use drey_core::executor::{FinishedRound, Round};
use drey_core::storage_jobs::StorageWorker;

use super::programs::Steps;
use super::store::SharedStore;

/// Runs a round on the present state of a store. Returns its result, and lines for the trace.
pub(crate) fn run(round: Round, worker: &StorageWorker<SharedStore>) -> (FinishedRound, Vec<String>) {
    let view = worker.view().expect("a memory store does not fail");
    let mut steps = Steps::default();
    let finished = round.run(Arc::new(view), &mut steps);
    let mut lines = steps.runs;
    lines.extend(finished.woken().iter().map(|waiter| format!("wakes waiter {}", waiter.since_us)));
    (finished, lines)
}
