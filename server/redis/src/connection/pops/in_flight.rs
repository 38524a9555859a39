//! Waits for the outcome of a task with pops, also after its client has stopped waiting.

use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::Task;
use drey_node::runtime;
use drey_service::Backend;
use futures_lite::future::{self, BoxedLocal};

use super::requeue::Ticket;
use super::{Popped, RECOVERY_MS_MAX, inverse};

/// A shard that knows that a task had no effect gets so long after the deadline to say so.
const ANSWER_WITHIN_MS: u64 = 500;

/// A task at a shard. If this is dropped before the answer, the elements that the task pops go back.
struct InFlight<'a> {
    backend: &'a Backend,
    task: Task,
    answer: Option<BoxedLocal<Result<Bytes, Error>>>,
}

/// Like [`Backend::execute`], for a task with pops.
pub(in crate::connection) async fn execute(backend: &Backend, mut task: Task, timeout_ms: u64) -> Result<Bytes, Error> {
    task.settle_ms = RECOVERY_MS_MAX;
    let mut in_flight = InFlight { backend, task: task.clone(), answer: None };
    let backend = backend.clone();
    let answer = in_flight.answer.insert(Box::pin(async move { backend.execute(task, timeout_ms).await }));
    let late = async {
        runtime::sleep(Duration::from_millis(timeout_ms + ANSWER_WITHIN_MS)).await;
        None
    };
    let answer = future::or(async { Some(answer.await) }, late).await.ok_or(Error::DeadlineExceeded)?;
    in_flight.answer = None;
    answer
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let Some(answer) = self.answer.take() else { return };
        let ticket = Ticket::new(self.backend, &self.task);
        let task = self.task.clone();
        // The shard limits the number and the size of its unanswered tasks.
        runtime::spawn(async move {
            match answer.await.as_ref().map_err(Error::plain) {
                Ok(report) => ticket.put_back(inverse::of_task(&Popped::of(task, report.clone()), 0)),
                Err(
                    error
                    @ (Error::OutcomeUnknown | Error::DeadlineExceeded | Error::DataLoss(_) | Error::ReplyLost(_)),
                ) => {
                    tracing::warn!(bucket = %task.bucket, %error, "the elements of an undelivered pop may be lost");
                }
                Err(_) => {}
            }
        });
    }
}
