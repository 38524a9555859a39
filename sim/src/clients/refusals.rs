//! Refusals for lack of space that must not happen.

use drey_core::Error;
use drey_core::operation::{BatchOp, Operation, Reply, Write};

use crate::workloads::programs::{Verb, task_of};

/// Returns the invariant that a refusal breaks, if it breaks one.
pub(super) fn wrong_refusal(
    operation: &Operation,
    answer: &Result<Reply, Error>,
    has_large_writes: bool,
) -> Option<&'static str> {
    match answer {
        // All writes in progress are far below the limit, unless there are large ones.
        Err(Error::Overloaded(why)) if why.contains("waiting for a majority") && !has_large_writes => {
            Some("no more is waiting than there may be")
        }
        Err(Error::QuotaExceeded(why)) if why.starts_with("bucket") && only_removes(operation) => {
            Some("a full bucket lets go of what it has")
        }
        _ => None,
    }
}

fn only_removes(operation: &Operation) -> bool {
    let removes = |op: &BatchOp| matches!(op, BatchOp::Delete { .. } | BatchOp::DeleteRange { .. });
    match operation {
        _ if task_of(operation).is_some_and(|(program, _)| matches!(program.verb, Verb::Pop | Verb::PopOperation)) => {
            true
        }
        Operation::Write(command) => match &command.write {
            Write::Delete { .. } | Write::DeleteRange { .. } => true,
            Write::Batch { ops } => ops.iter().all(removes),
            _ => false,
        },
        _ => false,
    }
}
