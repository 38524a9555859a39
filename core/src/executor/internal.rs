//! What drey's own crates need of views and rounds. Nothing here is promised to other programs.

pub use super::meter::{STEPS_PER_COMMAND_MAX, TimeCheck};
pub use super::operations::run_operations;
pub use super::overlay::limits::TaskView;
pub use crate::machine::deletions::TaskPosition;

/// Drops the tasks of a waiting round for which nobody waits any more. The round must run even without tasks.
pub fn drop_abandoned_tasks(round: &mut super::Round, now_ms: u64) {
    round.tasks.retain(|queued| now_ms < queued.awaited_until_ms());
}
