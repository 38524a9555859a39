//! What the program around a node adds to it: the meaning of [tasks](drey_core::executor), and the
//! answers to questions of the other members' programs.
//!
//! [`pool`] has the threads that run tasks, and [`questions`] asks the other members.

mod distances;
pub(crate) mod pool;
mod queries;
pub mod questions;

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::executor::{Interpreter, Outcome, Overlay, Task, Waiter, run_operations};
use drey_core::limits::VALUE_BYTES_MAX;
use drey_core::name::BucketName;
use drey_core::operation::{Owner, Reply};
use drey_core::placement::{group_of, shard_of};
use drey_core::{Error, ShardId};

use crate::calls::wrong_reply;
use crate::extension::questions::Awaited;
use crate::node::handle::{NodeHandle, unanswered};
use crate::node::quorum_error;
use crate::node::shared::Shared;
use crate::read_pool::ClientId;
use crate::shard::handle::ShardHandle;
use crate::shard::mail::Mail;
use crate::shard::published::Latest;
use crate::shard::rounds::WaitingRound;
use crate::shard::waiting::Caller;
use crate::threads::mailbox::{self, reply};
use questions::Request;

/// No further task joins a round that has run for this long.
const ROUND_MAX: Duration = Duration::from_millis(10);

/// The program around a node. Its methods must not panic.
pub trait Extension: Sync {
    /// Runs a task, on a thread for tasks: see [`Interpreter::run`].
    fn run(&self, task: &Task, view: &mut Overlay) -> Outcome;

    /// Wakes the blocked clients of this node. Returns a question that wakes those of other members.
    fn wake(&self, _woken: &[Waiter]) -> Option<Bytes> {
        None
    }

    /// Answers a question of [`NodeHandle::ask_members`]. This runs on a shard, so it must be quick.
    fn answer(&self, question: Bytes) -> Bytes;
}

/// An extension that lives as long as the process, or as its node.
pub(crate) type SharedExtension = Arc<dyn Deref<Target = dyn Extension> + Send + Sync>;

struct OfNode<T>(Arc<T>);

impl<T: Extension + 'static> Deref for OfNode<T> {
    type Target = dyn Extension;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// Like [`NodeHandle::extend`], for an extension with a state of its own.
pub fn extend_with(node: &NodeHandle, extension: Arc<impl Extension + Send + 'static>) {
    node.shared.extension.get_or_init(|| Arc::new(OfNode(extension)));
}

impl NodeHandle {
    /// Gives the node an extension, unless it has one.
    pub fn extend(&self, extension: &'static dyn Extension) {
        self.shared.extension.get_or_init(|| Arc::new(extension));
    }

    /// Runs a task at the leader of its bucket, once, and returns its reply.
    pub async fn execute(&self, task: Task, timeout_ms: u64) -> Result<Bytes, Error> {
        self.execute_from(None, task, timeout_ms).await
    }

    async fn execute_from(&self, own: Option<&ShardHandle>, task: Task, timeout_ms: u64) -> Result<Bytes, Error> {
        let group = group_of(&task.bucket, self.groups());
        let (shard, (sender, answer)) = (shard_of(group, self.shared.shards), reply());
        let caller = Caller::new(ClientId::default(), sender);
        match own {
            Some(own) if own.shard == shard => own.accept_task(task, timeout_ms, caller),
            _ => self
                .send_mail(shard, Mail::Task(task, timeout_ms, Caller { shard: own.map(|own| own.shard), ..caller }))?,
        }
        match answer.await.unwrap_or_else(|_| Err(unanswered(true))) {
            Ok(Reply::Task(reply)) => Ok(reply),
            Ok(other) => Err(wrong_reply(&other)),
            Err(error) => {
                let ask = |operation, timeout_ms| self.call_shard(shard, operation, timeout_ms);
                Err(Box::pin(quorum_error::explain(&self.shared, group, error, ask)).await)
            }
        }
    }

    /// Withdraws the tasks of a client that has left, as far as they still wait. A shard whose mailbox is full runs them.
    pub fn withdraw_tasks(&self, bucket: &BucketName, client: u64) {
        let shard = shard_of(group_of(bucket, self.groups()), self.shared.shards);
        drop(self.send_mail(shard, Mail::Visit(Box::new(move |shard| shard.withdraw_tasks(client)))));
    }

    /// Does work that needs no bucket on a thread for tasks. It must not panic.
    pub async fn compute<T: Send + 'static>(
        &self,
        owner: Owner,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, result) = mailbox::reply();
        let job = move || {
            if !sender.is_abandoned() {
                drop(sender.send(work()));
            }
        };
        self.shared.task_pool.try_submit(owner, self.shared.has_identities(), Box::new(job))?;
        result.await.map_err(|_| unanswered(false))
    }

    /// Asks the extensions of all other members. They get the questions of this node in order, each
    /// at most once. Returns the answers that arrive within a second.
    pub async fn ask_members(&self, question: impl FnOnce() -> Bytes) -> Result<Vec<Bytes>, Error> {
        self.ask_and_await(Awaited::All, question).await
    }

    /// Like [`NodeHandle::ask_members`], and returns only the answers of the `awaited` members.
    pub async fn ask_and_await(&self, awaited: Awaited, question: impl FnOnce() -> Bytes) -> Result<Vec<Bytes>, Error> {
        if self.shared.roster.members().iter().nth(1).is_none() {
            return Ok(Vec::new());
        }
        let (question, (sender, answers)) = (question(), reply());
        /// It has room for any value.
        const QUESTION_BYTES_MAX: usize = VALUE_BYTES_MAX + (1 << 20);
        if question.len() > QUESTION_BYTES_MAX {
            return Err(Error::invalid(format!("a message between nodes may have {QUESTION_BYTES_MAX} bytes")));
        }
        self.send_mail(ShardId(0), Mail::Ask(Request::Ask(question, awaited, sender)))?;
        answers.await.map_err(|_| unanswered(false))
    }
}

impl Shared {
    fn has_identities(&self) -> bool {
        !self.roster.members().identities().is_empty()
    }
}

impl ShardHandle {
    /// See [`NodeHandle::execute`].
    pub fn execute(&self, task: Task, timeout_ms: u64) -> impl Future<Output = Result<Bytes, Error>> {
        self.node.execute_from(Some(self), task, timeout_ms)
    }

    /// Lets the pool run a round.
    pub(crate) fn start_round(&self, round: WaitingRound, latest: Arc<Latest>) {
        let (shared, owner) = (&self.node.shared, round.owner);
        let (extension, mailbox) =
            (shared.extension.get().cloned(), self.node.mailboxes[self.shard.0 as usize].clone());
        let questions = self.node.mailboxes[0].clone();
        let task_memory_bytes = shared.task_pool.task_memory_bytes;
        let job = move || {
            let mut interpreter = TimedInterpreter { extension, began: Instant::now(), task_memory_bytes };
            let finished = round.take().run(latest.view(), &mut interpreter);
            if !finished.woken().is_empty()
                && let Some(question) = interpreter.extension.and_then(|extension| extension.wake(finished.woken()))
            {
                // Clients that miss this ask again by themselves.
                let _ = questions.send(Mail::Ask(Request::Ask(question, Awaited::Near, reply().0)));
            }
            // A closed mailbox means that the node is stopping.
            let _ = mailbox.send_blocking(Mail::Round(Box::new(finished)));
        };
        shared.task_pool.submit(owner, shared.has_identities(), Box::new(job));
    }
}

struct TimedInterpreter {
    extension: Option<SharedExtension>,
    began: Instant,
    task_memory_bytes: usize,
}

impl Interpreter for TimedInterpreter {
    fn run(&mut self, task: &Task, view: &mut Overlay) -> Outcome {
        if task.has_operations {
            return run_operations(task, view);
        }
        self.extension.as_ref().map_or(Outcome::Unsupported, |extension| extension.run(task, view))
    }

    fn has_time(&mut self) -> bool {
        self.began.elapsed() < ROUND_MAX
    }

    fn task_memory_bytes(&self) -> usize {
        self.task_memory_bytes
    }
}
