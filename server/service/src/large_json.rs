//! Limits the time that an executor spends on large JSON.
//!
//! Large JSON takes milliseconds to parse and to write, during which the executor does nothing
//! else. Many connections with large JSON could delay all others, and the shards. So each executor
//! processes one large text at a time, and spends at most half of its time on them.

use std::any::Any;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use drey_node::{mailbox, runtime};
use futures_lite::future::Boxed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budgets::USUAL_BYTES_MAX;

/// Up to this size, data is processed without waiting.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// A request with more operations is oversized, and is decoded [on its own thread](on_own_thread).
pub const ITEMS_ON_EXECUTOR_MAX: usize = 20_000;

thread_local! {
    static TURN: Arc<Semaphore> = Arc::new(Semaphore::new(1));
    static THREAD: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Runs `work`, which processes this much data. With large data, it first waits for its turn, in
/// the order of the calls. The number of waiting calls is limited by the memory that each has
/// reserved.
pub async fn process<T>(data_bytes: usize, work: impl FnOnce() -> T) -> T {
    let _turn = if data_bytes > SMALL_BYTES_MAX { Some(Turn::wait().await) } else { None };
    work()
}

/// Like [`process`], but oversized data gets a thread of its own. An executor has one such thread at a time,
/// because the result can be several times as large as the data that its call has reserved.
pub async fn process_any<T: Send + 'static>(data_bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if data_bytes <= USUAL_BYTES_MAX {
        return process(data_bytes, work).await;
    }
    result_of(run_on_thread(erase(work), Some(THREAD.with(Arc::clone))).await)
}

/// Runs work on an oversized request or reply. If no thread can be started, it runs here: the write may
/// have been applied already.
pub async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    result_of(run_on_thread(erase(work), None).await)
}

/// Work with any type of result, so that all types share the code that starts a thread.
type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

fn erase<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Work {
    Box::new(|| Box::new(work()))
}

fn result_of<T: 'static>(result: Box<dyn Any + Send>) -> T {
    *result.downcast().expect("the work returns this type")
}

/// Runs work on a new thread, which holds a permit of `threads` even if its call is cancelled.
fn run_on_thread(work: Work, threads: Option<Arc<Semaphore>>) -> Boxed<Box<dyn Any + Send>> {
    Box::pin(async move {
        let permit = match threads {
            Some(threads) => threads.acquire_owned().await.ok(),
            None => None,
        };
        let (to_thread, works) = mpsc::channel::<Work>();
        let (sender, done) = mailbox::reply();
        let serve = move || {
            let _permit = permit;
            drop(works.recv().map(|work| sender.send(work())));
        };
        drop(std::thread::Builder::new().name("drey-codec".to_owned()).spawn(serve));
        match to_thread.send(work) {
            Ok(()) => done.await.expect("the thread does not panic"),
            Err(mpsc::SendError(work)) => work(),
        }
    })
}

/// Returns the most objects and lists that a text can have, if they can matter.
pub fn count_parts(text: &[u8]) -> usize {
    if text.len() <= SMALL_BYTES_MAX { 0 } else { text.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() }
}

/// The right to process large data. When it is dropped, the next one waits for as long as this one was held.
struct Turn {
    permit: Option<OwnedSemaphorePermit>,
    began: Instant,
}

impl Turn {
    async fn wait() -> Turn {
        let permit = TURN.with(Arc::clone).acquire_owned().await.ok();
        Turn { permit, began: Instant::now() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let pause = self.began.elapsed();
        let permit = self.permit.take();
        runtime::spawn(async move {
            runtime::sleep(pause).await;
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::thread::sleep;
    use std::time::Duration;

    use drey_node::runtime::{ExecutorConfig, RuntimeKind};
    use futures_lite::future::{poll_once, zip};

    use super::*;

    #[test]
    fn large_data_leaves_others_half_of_the_time() {
        const WORK: Duration = Duration::from_millis(20);
        let body = |_| async {
            let ended = Cell::new(None);
            let first = process(1 << 20, || {
                sleep(WORK);
                ended.set(Some(Instant::now()));
            });
            let second = process(1 << 20, || ended.get().map(|ended| ended.elapsed()));
            let ((), pause) = zip(first, second).await;
            assert!(pause.unwrap() >= WORK, "{pause:?}");
            assert!(poll_once(process(100, || ())).await.is_some());
        };
        let config = ExecutorConfig::new("large-json", RuntimeKind::best());
        let ended = runtime::start(&config, vec![body]).unwrap().join();
        assert!(ended.iter().all(Result::is_ok), "{ended:?}");
    }
}
