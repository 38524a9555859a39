//! Runs a task that only reads on a view of any replica. It gets the reply that a round without effects would.

use std::sync::Arc;

use bytes::Bytes;
use drey_types::GroupId;
use drey_types::error::Error;
use drey_types::format::FORMAT;

use super::TaskView;
use super::predecessor::Predecessor;
use super::source::{Moment, Source};
use super::waiters::Waiters;
use super::{Interpreter, Outcome, Overlay, Task};
use crate::view::StateView;

/// The view must have a read index that was requested after the task arrived. Returns `None` if the task writes after
/// all, or if this view or interpreter cannot run it.
pub fn run(
    view: Arc<StateView>,
    (group, clock_ms): (GroupId, u64),
    task: &Task,
    interpreter: &mut dyn Interpreter,
) -> Option<Result<Bytes, Error>> {
    if let Err(error) = view.catalog(group).ok()?.bucket(&task.bucket) {
        return Some(Err(error));
    }
    let memory_bytes = interpreter.task_memory_bytes();
    let source = Source::new(
        view,
        group,
        task.bucket.clone(),
        None,
        Moment::Present(clock_ms),
        memory_bytes,
        Predecessor::default(),
    );
    // The format only decides what may be written.
    let mut overlay = Overlay::on(source, Waiters::default(), FORMAT);
    overlay.begin_task(task);
    let outcome = interpreter.run(task, &mut overlay);
    let reads = overlay.take_reads();
    match reads.failure.transpose().ok()?.map_or(outcome, Outcome::Failed) {
        _ if overlay.writes() > 0 || reads.awaits_expiry => None,
        Outcome::Replied(reply) | Outcome::Stopped(reply) => Some(Ok(reply)),
        Outcome::Failed(error) => Some(Err(error)),
        Outcome::Unsupported => None,
    }
}
