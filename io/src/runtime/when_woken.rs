//! A task polls all its futures whenever one of them wakes it. This spares those that are almost never due, such as the
//! timers of a connection, which would otherwise read the clock and register again for each request.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct Alarm {
    is_due: AtomicBool,
    task: Waker,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Polls a future only after it has woken its task, or if that task has another waker.
pub async fn when_woken<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut alarm: Option<Arc<Alarm>> = None;
    poll_fn(|context| {
        if alarm.as_ref().is_some_and(|set| !set.is_due.load(Ordering::Acquire) && set.task.will_wake(context.waker()))
        {
            return Poll::Pending;
        }
        let set = alarm.insert(Arc::new(Alarm { is_due: AtomicBool::new(false), task: context.waker().clone() }));
        future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(set))))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn a_future_is_polled_again_after_it_wakes_its_task() {
        let wakers = RefCell::new(Vec::new());
        let mut waiting = pin!(when_woken(poll_fn(|context| {
            wakers.borrow_mut().push(context.waker().clone());
            if wakers.borrow().len() < 2 { Poll::Pending } else { Poll::Ready(()) }
        })));
        let task = Arc::new(Alarm { is_due: AtomicBool::new(false), task: Waker::noop().clone() });
        let waker = Waker::from(Arc::clone(&task));
        let context = &mut Context::from_waker(&waker);
        assert!((0..3).all(|_| waiting.as_mut().poll(context).is_pending()));
        wakers.borrow()[0].wake_by_ref();
        assert!(task.is_due.load(Ordering::Acquire) && waiting.as_mut().poll(context).is_ready());
    }
}
