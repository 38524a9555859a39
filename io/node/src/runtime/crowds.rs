//! Keeps a crowd of clients from delaying heartbeats and votes.
//!
//! An executor runs its ready tasks in order. When thousands are ready at once, for example with a TLS handshake each,
//! the shard's loop and its links would wait for seconds. So when the [watchdog] finds an executor late,
//! only its urgent tasks run freely. All others wait in a line, and are called a few at a time. After each slice of
//! time, the executor looks at its timers and sockets. This ends as soon as the whole line fits into one slice.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::Waker;
use std::time::{Duration, Instant};

use super::{sleep, spawn_urgent, watchdog, yield_now};

const SLICE: Duration = Duration::from_millis(20);
/// The time between two slices, in which a timer, a turn and a message can follow each other.
const PAUSE: Duration = Duration::from_millis(1);
/// So many handshakes with a large RSA key take about the time between two heartbeats.
const CALLED_AT_ONCE: usize = 16;

thread_local! {
    static IS_CROWDED: Cell<bool> = const { Cell::new(false) };
    static LINE: RefCell<VecDeque<Waker>> = const { RefCell::new(VecDeque::new()) };
    /// The number of the last ticket that was called.
    static CALLED: Cell<u64> = const { Cell::new(0) };
}

/// A task's place in the line. It waits there only once, however often it is woken.
#[derive(Default)]
pub(super) struct Ticket(Option<u64>);

impl Ticket {
    /// Returns whether a task that is not urgent may run now. Otherwise, it is woken in its turn.
    #[inline]
    pub(super) fn admits(&mut self, waker: &Waker) -> bool {
        (!IS_CROWDED.get() && !watchdog::is_late()) || self.admits_in_crowd(waker)
    }

    #[cold]
    fn admits_in_crowd(&mut self, waker: &Waker) -> bool {
        if self.0.is_some() {
            return self.0.take_if(|number| *number <= CALLED.get()).is_some();
        }
        if !IS_CROWDED.replace(true) {
            spawn_urgent(serve_line());
        }
        LINE.with_borrow_mut(|line| line.push_back(waker.clone()));
        self.0 = Some(last_ticket());
        false
    }
}

fn last_ticket() -> u64 {
    CALLED.get() + LINE.with_borrow(VecDeque::len) as u64
}

fn call(count: usize) {
    for waker in std::iter::from_fn(|| LINE.with_borrow_mut(VecDeque::pop_front)).take(count) {
        CALLED.set(CALLED.get() + 1);
        waker.wake();
    }
}

async fn serve_line() {
    loop {
        sleep(PAUSE).await;
        let last = last_ticket();
        let end = Instant::now() + SLICE;
        while CALLED.get() < last && Instant::now() < end {
            call(CALLED_AT_ONCE);
            yield_now().await;
        }
        if Instant::now() < end {
            return end_line();
        }
    }
}

/// Lets all tasks run freely again.
pub(super) fn end_line() {
    IS_CROWDED.set(false);
    call(usize::MAX);
}
