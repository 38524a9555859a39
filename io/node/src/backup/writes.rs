//! The writes of a restore that are in flight, while it reads the next parts of its archive.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use drey_core::Error;
use drey_core::operation::cost::Cost;
use drey_core::operation::{BucketInfo, Command, Operation, Reply, Write};

use super::repeat::{PATIENCE, is_temporary, repeat};
use crate::node::handle::NodeHandle;

/// The next write waits while those in flight take this much memory. A smaller one counts as a full batch.
const IN_FLIGHT_BYTES_MAX: usize = 12 << 20;
const WRITE_BYTES_MIN: usize = 256 << 10;

struct Pending {
    /// It must be applied before any later write.
    is_ordered: bool,
    bytes: usize,
    reply: Pin<Box<dyn Future<Output = Result<Reply, Error>>>>,
}

#[derive(Default)]
pub(super) struct Writes {
    pending: Vec<Pending>,
    /// The bucket after the last part of a history.
    pub replayed: Option<BucketInfo>,
}

impl Writes {
    /// Sends a write as soon as its order allows, and does not wait for its reply.
    pub(super) async fn begin(&mut self, node: &NodeHandle, command: Command) -> Result<(), Error> {
        self.wait_until(|pending| !pending.iter().any(|write| write.is_ordered)).await?;
        let is_ordered = !matches!(command.write, Write::Batch { .. });
        let bytes = Cost::of(&command).memory_bytes().max(WRITE_BYTES_MIN);
        let node = node.clone();
        let operation = Operation::Write(command);
        let reply = async move { repeat(PATIENCE, is_temporary, || node.perform(operation.clone())).await };
        self.pending.push(Pending { is_ordered, bytes, reply: Box::pin(reply) });
        self.wait_until(|pending| pending.iter().map(|write| write.bytes).sum::<usize>() < IN_FLIGHT_BYTES_MAX).await
    }

    /// Waits until no write is in flight.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        self.wait_until(<[Pending]>::is_empty).await
    }

    async fn wait_until(&mut self, holds: impl Fn(&[Pending]) -> bool) -> Result<(), Error> {
        poll_fn(|context| {
            let mut outcome = Ok(());
            self.pending.retain_mut(|write| {
                match write.reply.as_mut().poll(context) {
                    Poll::Pending => return true,
                    Poll::Ready(Ok(Reply::Created { bucket, .. })) => self.replayed = Some(bucket),
                    Poll::Ready(Err(error)) if outcome.is_ok() => outcome = Err(error),
                    Poll::Ready(_) => {}
                }
                false
            });
            if outcome.is_err() || holds(&self.pending) { Poll::Ready(outcome) } else { Poll::Pending }
        })
        .await
    }
}
