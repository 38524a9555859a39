//! Lets the watchers of a shard that wait for the same changes share one read. So the shard of their bucket and its storage
//! thread handle a change once for each shard, however many watchers it has.
//!
//! A read has a task of its own, so that a watcher whose client is slow holds up no other. Each watcher checks its own
//! permission before and after the read.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};

use drey_core::Error;
use drey_core::operation::{Operation, Reply};
use drey_node::{ClientId, runtime};
use tokio::sync::Notify;

use crate::{Backend, TIMEOUT_DEFAULT_MS};

thread_local! {
    /// The latest read for each subject. An executor belongs to one node.
    static WAITS: RefCell<HashMap<Rc<Operation>, Weak<Wait>>> = RefCell::default();
}

/// A read that waits for a change. It ends with its reply, or with its last watcher.
pub(crate) struct Wait {
    /// Its operation, without the number of a watcher.
    subject: Rc<Operation>,
    end_ms: u64,
    reply: OnceCell<Result<Reply, Error>>,
    answered: Notify,
    /// Asks the shard to end the wait, if its kind of read allows that.
    interrupt: Option<Box<dyn Fn()>>,
}

/// The operations of a new [`Wait`].
pub(crate) struct Operations {
    pub(crate) read: Operation,
    pub(crate) interrupt: Option<Operation>,
}

impl Wait {
    /// Joins the read of this subject, unless that would take longer than `wait_ms`. Otherwise, sends a new one.
    pub(crate) fn join(
        backend: &Backend,
        subject: &Operation,
        wait_ms: u64,
        operations: impl FnOnce() -> Operations,
    ) -> Rc<Wait> {
        let end_ms = runtime::now().mono_ms + wait_ms;
        let running = WAITS.with_borrow(|waits| waits.get(subject)?.upgrade());
        if let Some(wait) = running.filter(|wait| wait.end_ms <= end_ms) {
            return wait;
        }
        let Operations { read, interrupt } = operations();
        let wait = Rc::new(Wait {
            subject: Rc::new(subject.clone()),
            end_ms,
            reply: OnceCell::new(),
            answered: Notify::new(),
            interrupt: interrupt.map(|operation| sender_of(backend.clone(), operation)),
        });
        WAITS.with_borrow_mut(|waits| waits.insert(Rc::clone(&wait.subject), Rc::downgrade(&wait)));
        let backend = backend.clone();
        let of_watchers = Rc::downgrade(&wait);
        runtime::spawn(async move {
            let reply = backend.request(ClientId::default(), read, wait_ms).await;
            if let Some(wait) = of_watchers.upgrade() {
                wait.close();
                wait.reply.get_or_init(|| reply);
                wait.answered.notify_waiters();
            }
        });
        wait
    }

    pub(crate) async fn reply(&self) -> Result<Reply, Error> {
        loop {
            if let Some(reply) = self.reply.get() {
                return reply.clone();
            }
            self.answered.notified().await;
        }
    }

    /// Lets the read end soon, for all its watchers. It then tells them up to which version they have missed nothing.
    pub(crate) fn interrupt(&self) {
        if let (Some(interrupt), true) = (&self.interrupt, self.reply.get().is_none()) {
            self.close();
            interrupt();
        }
    }

    /// Lets no further watcher join.
    fn close(&self) {
        // At the end of a thread, the table may be gone.
        let _ = WAITS.try_with(|waits| {
            let mut waits = waits.borrow_mut();
            if waits.get(&self.subject).is_some_and(|latest| std::ptr::eq(latest.as_ptr(), self)) {
                waits.remove(&self.subject);
            }
        });
    }
}

impl Drop for Wait {
    /// Otherwise, a client that cancels watches could fill its shard with waiting reads.
    fn drop(&mut self) {
        if self.reply.get().is_none() {
            self.close();
            self.interrupt();
        }
    }
}

fn sender_of(backend: Backend, operation: Operation) -> Box<dyn Fn()> {
    Box::new(move || {
        let backend = backend.clone();
        let operation = operation.clone();
        // If this fails, the read ends at its deadline.
        runtime::spawn_boxed(
            async move { drop(backend.request(ClientId::default(), operation, TIMEOUT_DEFAULT_MS).await) },
        );
    })
}
