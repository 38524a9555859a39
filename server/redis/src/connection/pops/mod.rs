//! Puts back the elements of pops whose replies reach no client.
//!
//! The report of a task says which of its replies have popped elements. It has one owner at a time, so an
//! element goes back at most once, and never after a byte of its reply was sent:
//!
//! 1. [`in_flight`] waits for the report, also after the client has gone;
//! 2. [`UnsentPops`] keeps it until the connection begins to send these replies;
//! 3. [`requeue`] gets it from either, and runs the [`inverse`] of each pop.

mod in_flight;
mod inverse;
mod requeue;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::Bytes;
use drey_core::executor::Task;
use drey_service::budgets::{Held, Resource};
use drey_service::{Backend, Call};

pub(super) use in_flight::execute;
use requeue::Ticket;

use crate::value::Protocol;

/// How long a node tries to learn the outcome of a pop, and then to put its elements back.
const RECOVERY_MS_MAX: u64 = drey_core::limits::SESSION_IDLE_MS_MIN;

/// The pops of a connection whose replies wait to be sent. Dropping it puts their elements back.
///
/// Its offsets count the bytes of the connection's output.
pub(crate) struct UnsentPops {
    backend: Backend,
    tasks: RefCell<VecDeque<Answered>>,
    /// The offset of the next reply.
    end: Cell<u64>,
    /// The offset of the first byte that was not sent.
    sent: Cell<u64>,
}

/// A task that has popped elements.
pub(super) struct Popped {
    pub task: Task,
    pub report: Bytes,
    /// The protocol in which the answers to operations are sent. Other replies are encoded already.
    pub protocol: Protocol,
}

impl Popped {
    pub(super) fn of(task: Task, report: Bytes) -> Popped {
        Popped { task, report, protocol: Protocol::default() }
    }
}

/// The replies to such a task in the connection's output.
struct Answered {
    popped: Popped,
    /// The offset of its first reply.
    start: u64,
    /// The offset of its last reply with elements.
    last_pop: u64,
    _memory: Option<Held>,
}

impl UnsentPops {
    pub(super) fn new(backend: Backend) -> UnsentPops {
        UnsentPops { backend, tasks: RefCell::default(), end: Cell::new(0), sent: Cell::new(0) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.borrow().is_empty()
    }

    /// Keeps the report of a task, whose replies must be the connection's next output.
    /// So many of their bytes precede the last reply with elements.
    pub(super) fn keep(&self, call: &Call, mut popped: Popped, bytes_before_last: usize) {
        let mut memory = None;
        if !self.is_empty() {
            // The client reads slowly. Without memory, its further replies count as sent.
            let bytes = size_of::<Answered>() + popped.task.program.len() + popped.report.len();
            let Ok(held) = call.client().hold(Resource::HeldBytes, bytes) else { return };
            memory = Some(held);
            // The report can be a part of a much larger buffer.
            popped.report = Bytes::copy_from_slice(&popped.report);
        }
        let start = self.end.get();
        let last_pop = start + bytes_before_last as u64;
        self.tasks.borrow_mut().push_back(Answered { popped, start, last_pop, _memory: memory });
    }

    pub(super) fn count_output(&self, bytes: usize) {
        self.end.set(self.end.get() + bytes as u64);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent.set(self.sent.get() + bytes as u64);
        let mut tasks = self.tasks.borrow_mut();
        while tasks.front().is_some_and(|first| first.last_pop < self.sent.get()) {
            tasks.pop_front();
        }
    }
}

impl Drop for UnsentPops {
    fn drop(&mut self) {
        for Answered { popped, start, .. } in self.tasks.take() {
            let ticket = Ticket::new(&self.backend, &popped.task);
            ticket.put_back(inverse::of_task(&popped, self.sent.get().saturating_sub(start)));
        }
    }
}
