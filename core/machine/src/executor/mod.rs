//! Tasks: programs that read a bucket, compute, and write, such as scripts.
//!
//! Each bucket has one executor, at its leader. It runs all tasks that wait in one [`Round`], each
//! on the effects of those before it. The round becomes one write, which is conditional on all that
//! was read. So replicas never run a program, and more clients make larger rounds. The next round can
//! run while that write is committing.
//!
//! A shard makes all decisions (`shard/execution/`). Its caller:
//! 1. passes tasks to [`Inbox::task`](crate::Inbox::task). The answer is a [`Reply::Task`](drey_types::operation::Reply::Task);
//! 2. carries notices between the nodes;
//! 3. runs each round on any thread, with an [`Interpreter`], and passes the result to
//!    [`Inbox::round_finished`](crate::Inbox::round_finished);
//! 4. tells the [woken](FinishedRound::woken) clients, on any node, to send their tasks again.

pub mod message;
mod meter;
mod operations;
pub mod overlay;
pub mod predecessor;
pub mod query;
pub mod round;
mod source;
mod turns;
pub mod waiters;

use bytes::Bytes;

pub use message::Message;
pub use meter::{STEPS_PER_COMMAND_MAX, TimeCheck};
pub use operations::run_operations;
pub use overlay::Overlay;
pub use overlay::limits::TaskView;
pub use round::{FinishedRound, Round};
pub use source::ViewPages;
pub use turns::Turns;
pub use waiters::Waiter;

use drey_types::error::Error;
use drey_types::limits::TASK_PAGE_BYTES_MAX;
use drey_types::name::BucketName;
use drey_types::operation::Owner;

/// A program to run atomically, and at most once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Task {
    /// The bucket that it reads and writes.
    pub bucket: BucketName,
    /// Its caller. The owners of waiting tasks take turns.
    pub owner: Owner,
    /// Only the [`Interpreter`] knows the meaning of these bytes.
    pub program: Bytes,
    /// Its place among blocked clients, if it may wait for elements.
    pub waiter: Option<Waiter>,
    /// How much longer than usual it may take. Its node waits so much longer before it doubts the leader.
    pub extra_ms: u64,
    /// How long after its deadline its node still tries to learn the outcome. No attempt begins in that time.
    pub settle_ms: u64,
    /// Whether the program consists of operations on collections. An interpreter passes it to
    /// [`run_operations`], unless the leader logs it as it is.
    pub has_operations: bool,
    /// The number by which its node can [withdraw](crate::Shard::withdraw_tasks) it, or 0. Other nodes do not get it.
    pub client: u64,
}

impl Task {
    /// Creates a task.
    pub fn new(bucket: BucketName, owner: Owner, program: Bytes) -> Task {
        Task { bucket, owner, program, waiter: None, extra_ms: 0, settle_ms: 0, has_operations: false, client: 0 }
    }
}

/// Runs the programs of one round.
pub trait Interpreter {
    /// Runs a task. It may run again, so it must have no effect but on `view`.
    fn run(&mut self, task: &Task, view: &mut Overlay) -> Outcome;

    /// Returns whether the round has time for another task.
    fn has_time(&mut self) -> bool;

    /// Returns the memory for the pages, keys and values of a task. More than the default has no effect.
    fn task_memory_bytes(&self) -> usize {
        TASK_PAGE_BYTES_MAX
    }
}

/// The result of running a task. Its writes count only with [`Outcome::Replied`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The reply, which is sent when the round is committed.
    Replied(Bytes),
    /// The reply to a task that was stopped. It is sent at once, and the task never runs again.
    Stopped(Bytes),
    /// The task has failed.
    Failed(Error),
    /// This node cannot run the program. The node that has received the task then runs it.
    Unsupported,
}

/// Drops the tasks of a waiting round for which nobody waits any more. The round must run even without tasks.
pub fn drop_abandoned_tasks(round: &mut Round, now_ms: u64) {
    round.tasks.retain(|queued| now_ms < queued.awaited_until_ms());
}
