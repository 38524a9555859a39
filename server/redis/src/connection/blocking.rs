//! Commands that wait for elements, such as `BLPOP`.
//!
//! The bucket's executor decides whose turn it is ([`Waiter`]), and wakes that client. Only then does
//! its connection send the command again, so a client that has disconnected takes nothing.
//!
//! A command may wait for ever. So it returns its memory for requests, which others wait for, and
//! holds memory like a subscription.

use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Waiter;
use drey_node::mailbox::{self, Reply};
use drey_node::runtime;
use drey_service::budgets::{Held, Resource};
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::FutureExt;

use super::batch::{self, Batch};
use super::output::Connection;
use super::task::{self, Attempt};
use crate::commands::{Invocation, Wait};
use crate::databases::is_unwritten;
use crate::refusal::Refusal;
use crate::value::Value;
use crate::waiters;

/// The node, the executor and each poll have a copy of a command.
const COPIES: usize = 3;
/// Requests up to this size wait without holding memory, so that workers are never refused.
const FREE_BYTES_MAX: usize = 4 << 10;

/// A blocking command in progress.
struct Blocked<'a> {
    call: &'a Call,
    batch: Batch<'a>,
    arguments: Vec<Bytes>,
    waiter: Waiter,
    /// Some while the executor counts it among its waiters.
    wait: Option<Wait>,
    memory: Option<Held>,
}

enum Event {
    Ready,
    TimedOut,
    Disconnected,
    /// The client has sent more behind the command than the node can keep.
    Overflowed(Error),
    Interrupted(Interruption),
}

/// Why a wait ends, apart from the client and its keys.
pub(crate) enum Interruption {
    Close,
    Unblock { fails: bool },
}

/// Runs the only command of a batch, and sends its reply. Returns whether the connection stays open.
pub(crate) async fn run(
    call: &Call,
    batch: Batch<'_>,
    connection: &Connection,
    interrupted: impl Future<Output = Interruption>,
) -> bool {
    let mut interrupted = pin!(async { Event::Interrupted(interrupted.await) });
    let (began, since_us) = (Instant::now(), UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64);
    let waiter = Waiter { since_us, number: RandomState::new().hash_one(since_us) };
    let mut blocked =
        Blocked { call, batch, arguments: batch.invocations[0].arguments.to_vec(), waiter, wait: None, memory: None };
    loop {
        let (part, woken) = (call.new_part(TIMEOUT_DEFAULT_MS), blocked.listen());
        match blocked.attempt(&part, false).await {
            Ok(Attempt::Blocked(wait)) => blocked.keep(wait),
            Ok(Attempt::Done(reply)) => {
                blocked.wait = None;
                connection.reply(&part, batch.protocol, [&reply]);
                return true;
            }
            Err(error) if blocked.wait.is_some() && is_postponed(&error) => {}
            // Workers of queues connect again, perhaps to another node. At an error, some would exit.
            Err(error) if is_cut_off(&error) => return false,
            Err(error) => {
                connection.reply(call, batch.protocol, [&Value::Error(error.into())]);
                return true;
            }
        }
        drop(part);
        if let Err(error) = blocked.hold_memory(connection.pending_bytes.get()) {
            connection.reply(call, batch.protocol, [&Value::Error(error.into())]);
            return true;
        }
        let disconnected =
            async { connection.wait_for_end(call).await.map_or_else(Event::Overflowed, |()| Event::Disconnected) };
        let woken = async {
            let _ = woken.await;
            Event::Ready
        };
        match disconnected.or(interrupted.as_mut()).or(blocked.time_out(began)).or(woken).or(blocked.poll()).await {
            Event::Ready => {}
            Event::Disconnected | Event::Interrupted(Interruption::Close) => return false,
            Event::Interrupted(Interruption::Unblock { fails: true }) => {
                let unblocked = Refusal::new("UNBLOCKED client unblocked via CLIENT UNBLOCK");
                connection.reply(call, batch.protocol, [&Value::Error(unblocked)]);
                return true;
            }
            Event::Overflowed(error) => {
                connection.reply(call, batch.protocol, [&Value::Error(error.into())]);
                return false;
            }
            Event::TimedOut | Event::Interrupted(Interruption::Unblock { fails: false }) => {
                connection.reply(call, batch.protocol, [&Value::NullArray]);
                return true;
            }
        }
    }
}

/// Returns whether a task had no effect, and may succeed later.
fn is_postponed(error: &Error) -> bool {
    matches!(error.plain(), Error::NoLeader | Error::NotReady(_) | Error::Overloaded(_))
}

/// Returns whether no leader has answered.
fn is_cut_off(error: &Error) -> bool {
    use Error::{DeadlineExceeded, NoLeader, NotReady, OutcomeUnknown};
    matches!(error.plain(), NoLeader | NotReady(_) | DeadlineExceeded | OutcomeUnknown)
}

impl Blocked<'_> {
    /// Exchanges the memory of the connection's requests, which have this size, for memory that may be held.
    fn hold_memory(&mut self, bytes: usize) -> Result<(), Error> {
        if self.memory.is_none() && bytes > FREE_BYTES_MAX {
            self.memory = Some(self.call.client().hold(Resource::HeldBytes, COPIES * bytes)?);
        }
        self.call.begin(None, TIMEOUT_DEFAULT_MS, false);
        Ok(())
    }

    fn listen(&self) -> Reply<()> {
        let (sender, woken) = mailbox::reply();
        waiters::registered().insert(self.waiter.number, Some(sender));
        woken
    }

    async fn attempt(&self, call: &Call, is_poll: bool) -> Result<Attempt, Error> {
        let invocations = [Invocation { arguments: &self.arguments, ..self.batch.invocations[0] }];
        let batch = Batch { invocations: &invocations, ..self.batch };
        loop {
            match task::attempt(call, batch, self.waiter, self.wait.clone(), is_poll).await {
                Err(error) if is_unwritten(batch.bucket, &error) => batch::create(call, batch.bucket).await?,
                attempt => return attempt,
            }
        }
    }

    fn keep(&mut self, mut wait: Wait) {
        self.arguments.truncate(self.arguments.len().saturating_sub(wait.last_arguments.len()));
        self.arguments.append(&mut wait.last_arguments);
        self.wait = Some(wait);
    }

    async fn time_out(&self, began: Instant) -> Event {
        /// Timers have limits of their own.
        const SLEEP_MAX: Duration = Duration::from_secs(3_600);
        let timeout_ms = self.wait.as_ref().map(|wait| wait.timeout_ms).filter(|timeout_ms| *timeout_ms > 0);
        while let Some(left) = timeout_ms.map_or(Duration::MAX, Duration::from_millis).checked_sub(began.elapsed()) {
            runtime::sleep(left.min(SLEEP_MAX)).await;
        }
        Event::TimedOut
    }

    /// Keeps the client's place, also at a new leader. A poll has no effect, so it can be abandoned.
    async fn poll(&self) -> Event {
        loop {
            // The polls of all clients share a few rounds.
            let now_ms = runtime::now().mono_ms;
            runtime::sleep(Duration::from_millis((now_ms + 1).next_multiple_of(Waiter::POLL_MS) - now_ms)).await;
            match self.attempt(&self.call.new_part(TIMEOUT_DEFAULT_MS), true).await {
                Ok(Attempt::Blocked(_)) => {}
                Err(error) if is_postponed(&error) || is_cut_off(&error) => {}
                _ => return Event::Ready,
            }
        }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        waiters::registered().remove(&self.waiter.number);
        if self.wait.is_some() {
            // An empty program ends the wait. If it is lost, the executor soon forgets the client.
            let (call, bucket, waiter) = (self.call.new_part(Waiter::POLL_MS), self.batch.bucket.clone(), self.waiter);
            runtime::spawn(async move {
                let send = |task, timeout_ms| call.backend().execute(task, timeout_ms);
                drop(call.execute_with(&bucket, None, Bytes::new(), Some(waiter), send).await);
            });
        }
    }
}
