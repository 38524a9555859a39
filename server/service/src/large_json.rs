//! Limits the time that an executor spends on large JSON.
//!
//! Large JSON takes milliseconds to parse and to write, during which the executor does nothing
//! else. Many connections with large JSON could delay all others, and the shards. So each executor
//! processes one large text at a time, and spends at most half of its time on them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_io::{mailbox, runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budgets::USUAL_BYTES_MAX;

/// Up to this size, data is processed without waiting.
const SMALL_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static TURN: Arc<Semaphore> = Arc::new(Semaphore::new(1));
}

/// Runs `work`, which processes this much data. With large data, it first waits for its turn, in
/// the order of the calls. The number of waiting calls is limited by the memory that each has
/// reserved.
pub async fn process<T>(data_bytes: usize, work: impl FnOnce() -> T) -> T {
    if data_bytes <= SMALL_BYTES_MAX {
        return work();
    }
    let turn = TURN.with(Arc::clone).acquire_owned().await;
    let began = Instant::now();
    let done = work();
    release_after(began.elapsed(), turn.ok());
    done
}

/// Like [`process`], but oversized data gets a thread of its own. The memory for requests and replies limits
/// the number of these threads.
#[doc(hidden)]
pub async fn process_any<T: Send + 'static>(
    data_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    if data_bytes <= USUAL_BYTES_MAX {
        return Ok(process(data_bytes, work).await);
    }
    let (sender, done) = mailbox::reply();
    drop(std::thread::Builder::new().name("drey-codec".to_owned()).spawn(move || drop(sender.send(work()))));
    done.await.map_err(|_| Error::Overloaded("no thread can be started".to_owned()))
}

/// Returns the most objects and lists that a text can have, if they can matter.
#[doc(hidden)]
pub fn count_parts(text: &[u8]) -> usize {
    if text.len() <= SMALL_BYTES_MAX { 0 } else { text.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() }
}

/// Keeps the turn for `pause`. This is not generic, so that all callers share one type of task.
fn release_after(pause: Duration, turn: Option<OwnedSemaphorePermit>) {
    runtime::spawn(async move {
        runtime::sleep(pause).await;
        drop(turn);
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::thread::sleep;

    use drey_io::runtime::{ExecutorConfig, RuntimeKind};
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
