//! Lets identities take turns on an executor, with each other and with its shard.
//!
//! An executor runs all tasks that are ready, one after the other. If each of a thousand connections
//! took a millisecond, the shard would miss its heartbeats. So all tasks of one identity share a slice
//! of time. When it is used up, they wait in their order until all other tasks have run.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use drey_node::runtime;

use super::Client;
use super::shares::Tenant;

/// How long the tasks of one identity run before the others get a turn.
const SLICE: Duration = Duration::from_millis(5);

/// The fewest waiting tasks that are woken for a slice.
const WOKEN_MIN: usize = 16;

thread_local! {
    static SLICES: RefCell<BTreeMap<Tenant, Weak<Slice>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The time of one identity on this executor, and its tasks that wait for the next slice.
#[derive(Debug, Default)]
pub(super) struct Slice {
    used: Cell<Duration>,
    polls: Cell<usize>,
    /// By their tickets, which are in the order of their arrival.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    last_ticket: Cell<u64>,
    /// Whether a task is under way that begins the next slice.
    is_renewing: Cell<bool>,
}

/// The place of a task among those that wait. It keeps it until it has run.
struct Ticket {
    slice: Rc<Slice>,
    number: u64,
}

/// A task of a client, which runs in the slices of the client's identity.
pub struct InTurns<F> {
    client: Rc<Client>,
    ticket: Option<Ticket>,
    future: Pin<Box<F>>,
}

impl Client {
    /// Lets a task of this client take turns with those of other identities.
    pub fn in_turns<F: Future>(self: &Rc<Self>, future: F) -> InTurns<F> {
        InTurns { client: Rc::clone(self), ticket: None, future: Box::pin(future) }
    }

    /// Returns whether [`Client::in_turns`] has an effect now. It has none in a cluster without identities.
    pub fn takes_turns(&self) -> bool {
        self.slice.borrow().is_some()
    }
}

impl Slice {
    /// Returns the slice of a tenant on this executor. Without identities, no task needs one.
    pub(super) fn of(tenant: Tenant) -> Option<Rc<Slice>> {
        (tenant != Tenant::Everybody).then(|| {
            SLICES.with_borrow_mut(|slices| {
                slices.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
                    let slice = Rc::default();
                    slices.retain(|_, slice| slice.strong_count() > 0);
                    slices.insert(tenant, Rc::downgrade(&slice));
                    slice
                })
            })
        })
    }

    /// Returns whether a task may run now. Otherwise, it is woken for a later slice.
    fn admits(self: &Rc<Self>, ticket: &mut Option<Ticket>, waker: &Waker) -> bool {
        ticket.take_if(|ticket| !Rc::ptr_eq(&ticket.slice, self));
        let is_next = match ticket {
            Some(ticket) => !self.waiting.borrow().contains_key(&ticket.number),
            None => self.waiting.borrow().is_empty(),
        };
        if is_next && self.used.get() < SLICE {
            *ticket = None;
            return true;
        }
        let ticket = ticket.get_or_insert_with(|| {
            self.last_ticket.update(|last| last + 1);
            Ticket { slice: Rc::clone(self), number: self.last_ticket.get() }
        });
        self.waiting.borrow_mut().insert(ticket.number, waker.clone());
        if !self.is_renewing.replace(true) {
            runtime::spawn_boxed(Rc::clone(self).renew());
        }
        false
    }

    /// Begins one slice after the other, as long as tasks wait.
    async fn renew(self: Rc<Self>) {
        loop {
            // This also lets the executor look at its sockets and timers.
            runtime::yield_now().await;
            self.used.take();
            // Those that do not fit wait again, which is cheap, but not for thousands.
            let woken = (2 * self.polls.take()).max(WOKEN_MIN);
            let next = || self.waiting.borrow_mut().pop_first();
            std::iter::from_fn(next).take(woken).for_each(|(_, waker)| waker.wake());
            if self.waiting.borrow().is_empty() {
                return self.is_renewing.set(false);
            }
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // The waker is dropped after the borrow, because that may free a task.
        let waker = self.slice.waiting.borrow_mut().remove(&self.number);
        drop(waker);
    }
}

impl<F: Future> Future for InTurns<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let InTurns { client, ticket, future } = self.get_mut();
        // The future may change the client's identity, so the borrow ends first.
        let slice = client.slice.borrow().clone();
        let Some(slice) = slice else { return future.as_mut().poll(context) };
        if !slice.admits(ticket, context.waker()) {
            return Poll::Pending;
        }
        let began = Instant::now();
        let polled = future.as_mut().poll(context);
        slice.used.update(|used| used + began.elapsed());
        slice.polls.update(|polls| polls + 1);
        polled
    }
}

#[cfg(test)]
mod tests {
    use drey_core::operation::Owner;
    use drey_node::runtime::{ExecutorConfig, RuntimeKind};

    use super::*;
    use crate::{Budgets, Settings};

    #[test]
    fn another_task_waits_for_one_slice_of_an_identity_however_many_tasks_that_has() {
        const TASKS: usize = 40;
        let (sender, outcome) = std::sync::mpsc::channel();
        let test = move |_| async move {
            let (budgets, order) = (Budgets::new(&Settings::default()), Rc::new(RefCell::new(Vec::new())));
            for number in 0..TASKS {
                let (client, order) = (budgets.connect().0, Rc::clone(&order));
                client.serve(Tenant::Identity(Owner::ANONYMOUS), None);
                runtime::spawn(client.in_turns(async move {
                    std::thread::sleep(SLICE);
                    order.borrow_mut().push(number);
                }));
            }
            let mut most_at_once = 0;
            while order.borrow().len() < TASKS {
                let before = order.borrow().len();
                runtime::yield_now().await;
                most_at_once = most_at_once.max(order.borrow().len() - before);
            }
            sender.send((most_at_once, order.take())).unwrap();
        };
        let _executors = runtime::start(&ExecutorConfig::new("test", RuntimeKind::Epoll), vec![test]).unwrap();
        let (most_at_once, order) = outcome.recv().unwrap();
        assert!(most_at_once <= 2, "{most_at_once} ran in a row");
        assert_eq!(order, Vec::from_iter(0..TASKS));
    }
}
