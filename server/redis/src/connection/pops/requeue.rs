//! Runs the commands that undo pops.
//!
//! A list gets its former order only if the latest pop is undone first. A stall ends many connections at
//! once, on all threads. So a node gathers their commands in one backlog for each bucket.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::executor::Task;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_core::{Error, NodeId};
use drey_node::runtime;
use drey_service::programs::{Line, Program, Report};
use drey_service::{Backend, TIMEOUT_DEFAULT_MS};
use prost::Message;

use super::RECOVERY_MS_MAX;

/// The time in which other connections can add their commands, and the pause after a refusal.
const PAUSE: Duration = Duration::from_millis(250);
/// The longest time for which commands wait for the outcomes of other pops.
const GATHER_MAX: Duration = Duration::from_secs(5);
/// The backlogs take no further commands once they have this size together.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A program takes no further command once it has this size.
const PROGRAM_BYTES_MAX: usize = 128 << 10;

static BACKLOGS: Mutex<BTreeMap<Destination, Backlog>> = Mutex::new(BTreeMap::new());

/// A process can have several nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    cluster: u64,
    node: NodeId,
    bucket: BucketName,
}

/// A backlog exists as long as it has a [`Ticket`].
#[derive(Default)]
struct Backlog {
    lines: Vec<Line>,
    /// The memory of the commands, including those that are running.
    bytes: usize,
    tickets: usize,
    /// Whether one of the tickets runs the commands.
    is_draining: bool,
}

/// Announces that commands may be added to a backlog, which waits for them.
pub(super) struct Ticket {
    backend: Backend,
    destination: Destination,
    owner: Owner,
}

impl Ticket {
    /// Returns `None` for a backend without a node.
    pub(super) fn new(backend: &Backend, task: &Task) -> Ticket {
        let node = backend.node();
        let destination =
            Destination { cluster: node.cluster_number(), node: node.node_id(), bucket: task.bucket.clone() };
        backlogs().entry(destination.clone()).or_default().tickets += 1;
        Ticket { backend: backend.clone(), destination, owner: task.owner }
    }

    /// Lets these commands run soon, the last one first.
    pub(super) fn put_back(self, lines: Vec<Line>) {
        if lines.is_empty() {
            return;
        }
        if backlogs().values().map(|backlog| backlog.bytes).sum::<usize>() >= BACKLOG_BYTES_MAX {
            return self.log_loss(lines.len(), &Error::Overloaded("too many elements wait to be put back".into()));
        }
        let bytes: usize = lines.iter().map(memory_of).sum();
        let was_draining = self.with_backlog(|backlog| {
            backlog.bytes += bytes;
            backlog.lines.extend(lines);
            std::mem::replace(&mut backlog.is_draining, true)
        });
        if !was_draining {
            runtime::spawn(self.drain());
        }
    }

    async fn drain(self) {
        loop {
            let began = Instant::now();
            runtime::sleep(PAUSE).await;
            while self.with_backlog(|backlog| backlog.tickets > 1) && began.elapsed() < GATHER_MAX {
                runtime::sleep(PAUSE).await;
            }
            let mut lines = self.with_backlog(|backlog| {
                backlog.is_draining = !backlog.lines.is_empty();
                std::mem::take(&mut backlog.lines)
            });
            if lines.is_empty() {
                return;
            }
            lines.sort_by_key(|line| line.undoes.as_ref().map(|pop| pop.position()));
            lines.reverse();
            self.run_all(&lines).await;
            let bytes: usize = lines.iter().map(memory_of).sum();
            self.with_backlog(|backlog| backlog.bytes -= bytes);
        }
    }

    /// Repeats commands only after an error which says that they had no effect.
    async fn run_all(&self, mut lines: &[Line]) {
        let end = Instant::now() + Duration::from_millis(RECOVERY_MS_MAX);
        while !lines.is_empty() {
            let part = first_program(lines);
            match self.run(part).await.as_ref().map_err(Error::plain) {
                Ok(count) => lines = &lines[*count..],
                Err(Error::BucketNotFound(_)) => return,
                Err(Error::NoLeader | Error::NotReady(_) | Error::Overloaded(_) | Error::QuotaExceeded(_))
                    if Instant::now() < end =>
                {
                    runtime::sleep(PAUSE).await;
                }
                Err(error) => {
                    self.log_loss(part.len(), error);
                    lines = &lines[part.len()..];
                }
            }
        }
    }

    /// Returns how many of the commands have run. They need no permission beyond that of their pops.
    async fn run(&self, lines: &[Line]) -> Result<usize, Error> {
        let bucket = &self.destination.bucket;
        let program = Program { lines: lines.to_vec(), reply_bytes_max: u64::MAX, ..Program::default() };
        let mut task = Task::new(bucket.clone(), self.owner, program.encode_to_vec().into());
        task.settle_ms = RECOVERY_MS_MAX;
        let replies = Report::decode(self.backend.execute(task, TIMEOUT_DEFAULT_MS).await?).unwrap_or_default().replies;
        if !(1..=lines.len()).contains(&replies.len()) {
            return Err(Error::OutcomeUnknown);
        }
        let restored = replies.iter().filter(|reply| reply.encoded.starts_with(b":")).count();
        let discarded = replies.len() - restored;
        tracing::info!(%bucket, restored, discarded, "put back the elements of undelivered pops");
        Ok(replies.len())
    }

    fn log_loss(&self, pops: usize, error: &Error) {
        tracing::warn!(bucket = %self.destination.bucket, pops, %error, "the elements of undelivered pops may be lost");
    }

    fn with_backlog<T>(&self, change: impl FnOnce(&mut Backlog) -> T) -> T {
        change(backlogs().get_mut(&self.destination).expect("a ticket keeps its backlog"))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut backlogs = backlogs();
        match backlogs.get_mut(&self.destination) {
            Some(backlog) if backlog.tickets > 1 => backlog.tickets -= 1,
            _ => drop(backlogs.remove(&self.destination)),
        }
    }
}

/// Returns as many commands as one program takes.
fn first_program(lines: &[Line]) -> &[Line] {
    let mut bytes = 0;
    let last = lines.iter().position(|line| {
        bytes += memory_of(line);
        bytes >= PROGRAM_BYTES_MAX
    });
    last.map_or(lines, |last| &lines[..=last])
}

fn memory_of(line: &Line) -> usize {
    size_of::<Line>() + line.encoded_len() + line.arguments.len() * size_of::<Bytes>()
}

fn backlogs() -> MutexGuard<'static, BTreeMap<Destination, Backlog>> {
    BACKLOGS.lock().unwrap_or_else(PoisonError::into_inner)
}
