//! Runs a task with [operations](drey_types::collection::operation) in a round, beside scripts and blocked clients.

use drey_types::codec::Codec;
use drey_types::collection::operation::{Answer, Operation, Origin, Returned};
use drey_types::error::failure::Failure;

use super::overlay::limits::TaskView;
use super::{Outcome, Overlay, Task};

/// Runs a task with [`Task::has_operations`], up to the first operation that is refused. Its caller learns the reason
/// by sending that one as a command.
pub fn run_operations(task: &Task, view: &mut Overlay) -> Outcome {
    let mut reply = Vec::with_capacity(64);
    let mut popped_bytes = 0;
    let mut only_takes = true;
    for operation in Operation::all_of(&task.program) {
        // Blocked clients get new elements before a later command of the pipeline does.
        if operation.verb.is_pop() && !reply.is_empty() && view.has_woken() {
            break;
        }
        let writes = view.writes();
        let Some(answer) = run(&operation, view, &mut popped_bytes) else { break };
        only_takes &= operation.verb.is_pop() || view.writes() == writes;
        answer.put(&mut reply);
    }
    if only_takes {
        view.mark_as_worker();
    }
    Outcome::Replied(reply.into())
}

/// If a read fails, the round knows why, and fails the task.
fn run(operation: &Operation<'_>, view: &mut Overlay, popped_bytes: &mut usize) -> Option<Answer> {
    view.check_writable().ok()?;
    let key = operation.key().ok()?;
    let mut collection = match view.collection(&key).ok()? {
        Some(found) => found,
        None if view.entry(&key).ok()?.is_some() => return None,
        None => view.new_collection(operation.verb.kind()).ok()?,
    };
    let ran = Failure::split(operation.run(&mut collection, popped_bytes));
    let returned = ran.map_err(|error| view.fail(error)).ok()?.ok()?;
    view.save(&key, &mut collection, operation.verb.event()).ok()?;
    let position = if matches!(returned, Returned::Element(Some(_))) { view.position() } else { None };
    let origin =
        position.map(|(data_version, position)| Origin { data_version, position, ttl_ms: view.saved_ttl_ms() });
    Some(Answer { returned, origin })
}
