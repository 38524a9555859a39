//! `Kv.Pipeline`: many calls over one stream.
//!
//! A stream of HTTP/2 costs more than a small call. Here, calls share one, and replies that are
//! ready together share a frame. Otherwise each is a call like any other, with its own permission
//! check, time limit and part of the client's budgets.
//!
//! The calls run as tasks, and not inside the response, which is only polled while the client reads
//! it. So a client that stops reading holds finished replies, by which the node recognizes it.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use drey_client::PIPELINED_BYTES_MAX;
use drey_client::proto::pipeline_request::Call as Asked;
use drey_client::proto::pipeline_response::Result as Answer;
use drey_client::proto::{PipelineRequest, PipelineResponse};
use drey_node::runtime;
use drey_service::budgets::client::SMALL_REPLY_BYTES_MAX;
use drey_service::budgets::in_transit::{CallGuard, PipelineGuard};
use drey_service::{Call, Outgoing, TIMEOUT_MAX_MS};
use futures_lite::Stream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::body::Messages;
use crate::calls::{get, write};
use crate::message::frame;
use crate::refusal::Refusal;
use crate::requests::{RequestBody, Requests};
use crate::timeout;

/// A reply, or the error that ends the stream. Each reply counts against its client's budgets,
/// which bound the queue.
type Finished = Result<Outgoing, Refusal>;

/// `Kv.Pipeline`.
pub(crate) fn pipeline(call: &Call, body: RequestBody) -> Result<Messages, Refusal> {
    let guard = call.client().begin_pipeline()?;
    let (sender, finished) = unbounded_channel();
    let stream = call.new_part(TIMEOUT_MAX_MS);
    runtime::spawn(async move {
        let started = start_calls(&stream, body, &sender);
        let cancelled = async {
            sender.closed().await;
            Ok(())
        };
        if let Err(refusal) = futures_lite::future::or(started, cancelled).await {
            // Here and below, sending fails only if the client is gone.
            let _ = sender.send(Err(refusal));
        }
    });
    Ok(Box::pin(Replies { call: Box::new(call.new_part(0)), finished, left_over: None, refusal: None, _guard: guard }))
}

/// Starts each call as it arrives, as long as the client reads the replies.
async fn start_calls(stream: &Call, body: RequestBody, finished: &UnboundedSender<Finished>) -> Result<(), Refusal> {
    let bytes_max = PIPELINED_BYTES_MAX.min(stream.client().limits().call_request_bytes.max() as usize);
    let mut requests = Requests::<PipelineRequest>::new(stream.client(), body, bytes_max);
    while let Some(request) = requests.next().await.transpose()? {
        let has_operations = matches!(request.call, Some(Asked::Batch(_) | Asked::Txn(_)));
        let call = stream.new_part(timeout::of_call(Some(request.timeout_ms).filter(|ms| *ms > 0)));
        let tag = request.tag;
        match call.client().begin() {
            Ok(guard) => {
                let finished = finished.clone();
                runtime::spawn(async move {
                    let reply = answer(&call, request.call).await.and_then(|answer| reply(&call, tag, answer, guard));
                    let _ = finished.send(reply.or_else(|refusal| refuse(&call, tag, refusal)));
                });
            }
            Err(error) => drop(finished.send(refuse(&call, tag, error.into()))),
        }
        // Thousands of operations take many times the memory of their message. Their call refuses
        // them before the next message is decoded.
        if has_operations {
            runtime::yield_now().await;
        }
        stream.catch_up().await?;
    }
    Ok(())
}

async fn answer(call: &Call, asked: Option<Asked>) -> Result<Answer, Refusal> {
    Ok(match asked {
        Some(Asked::Get(request)) => Answer::Get(get(call, request).await?),
        Some(Asked::Put(request)) => Answer::Put(write(call, request).await?),
        Some(Asked::Delete(request)) => Answer::Delete(write(call, request).await?),
        Some(Asked::Batch(request)) => Answer::Batch(write(call, request).await?),
        Some(Asked::Txn(request)) => Answer::Txn(crate::calls::txn(call, request).await?),
        None => return Err(Refusal::unimplemented("the message has no call that this node knows")),
    })
}

fn reply(call: &Call, tag: u64, answer: Answer, guard: CallGuard) -> Finished {
    Ok(call.reply(frame(&response(call, tag, answer))?, guard)?)
}

fn refuse(call: &Call, tag: u64, refusal: Refusal) -> Finished {
    Ok(call.reply_part(frame(&response(call, tag, Answer::Failure(refusal.into())))?))
}

fn response(call: &Call, tag: u64, answer: Answer) -> PipelineResponse {
    PipelineResponse { tag, result: Some(answer), member_changes: call.backend().member_changes() }
}

/// The replies of a pipeline. They end when the requests have ended, and all calls are answered.
struct Replies {
    call: Box<Call>,
    finished: UnboundedReceiver<Finished>,
    /// A reply that did not fit into the last frame.
    left_over: Option<Outgoing>,
    /// The error that follows the last reply.
    refusal: Option<Refusal>,
    _guard: PipelineGuard,
}

impl Replies {
    fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Option<Outgoing>> {
        while self.left_over.is_none() {
            match std::task::ready!(self.finished.poll_recv(context)) {
                Some(Ok(reply)) => return Poll::Ready(Some(reply)),
                Some(Err(refusal)) => self.refusal = Some(refusal),
                None => break,
            }
        }
        Poll::Ready(self.left_over.take())
    }

    /// Joins a reply with the next ones that are ready, up to the size that needs no reservation.
    fn join(&mut self, first: Outgoing, context: &mut Context<'_>) -> Outgoing {
        if first.remaining() > SMALL_REPLY_BYTES_MAX / 2 || self.finished.is_empty() {
            return first;
        }
        let expected_bytes = first.remaining() * (1 + self.finished.len());
        let mut joined = BytesMut::with_capacity(expected_bytes.min(SMALL_REPLY_BYTES_MAX));
        joined.extend_from_slice(first.chunk());
        while let Poll::Ready(Some(next)) = self.poll_reply(context) {
            if joined.len() + next.remaining() > SMALL_REPLY_BYTES_MAX {
                self.left_over = Some(next);
                break;
            }
            joined.extend_from_slice(next.chunk());
        }
        self.call.reply_part(joined.freeze())
    }
}

impl Stream for Replies {
    type Item = Finished;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Finished>> {
        self.poll_reply(context).map(|first| match first {
            Some(first) => Some(Ok(self.join(first, context))),
            None => self.refusal.take().map(Err),
        })
    }
}
