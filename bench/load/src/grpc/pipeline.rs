//! drey's `Kv.Pipeline`: the calls of all clients of a connection share one stream.

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::frame::{append_message, read_message};
use super::status::{CallError, Code};
use super::stream::Messages;
use crate::protocol::drey::{PipelineRequest, PipelineResponse};

type Call = (PipelineRequest, oneshot::Sender<PipelineResponse>);

/// A handle to a pipeline. Each client has at most one call in it.
#[derive(Clone)]
pub(crate) struct Pipeline(mpsc::UnboundedSender<Call>);

impl Pipeline {
    /// Starts the task that serves an open stream.
    pub(super) fn new(requests: SendStream<Bytes>, responses: Messages) -> Self {
        let (sender, calls) = mpsc::unbounded_channel();
        tokio::spawn(serve(calls, requests, responses));
        Self(sender)
    }

    /// Sends a framed put.
    pub(crate) async fn put(&self, body: Bytes) -> Result<Bytes, CallError> {
        let response = self.call(PipelineRequest { put: Some(read_message(body)?), ..Default::default() }).await?;
        response.put.ok_or_else(|| CallError::Malformed("no reply to a put".into()))
    }

    /// Sends a framed get, and returns the message of the answer.
    pub(crate) async fn get(&self, body: Bytes) -> Result<Bytes, CallError> {
        let response = self.call(PipelineRequest { get: Some(read_message(body)?), ..Default::default() }).await?;
        response.get.ok_or_else(|| CallError::Malformed("no reply to a get".into()))
    }

    async fn call(&self, request: PipelineRequest) -> Result<PipelineResponse, CallError> {
        let (sender, response) = oneshot::channel();
        // If the task has ended, this drops the sender.
        let _ = self.0.send((request, sender));
        let response = response.await.map_err(|_| h2::Error::from(h2::Reason::STREAM_CLOSED))?;
        match response.failure {
            Some(failure) => Err(CallError::Status { code: Code::of(failure.status), message: failure.message }),
            None => Ok(response),
        }
    }
}

/// Sends all ready calls together, and passes on the responses, until either side ends.
async fn serve(
    mut calls: mpsc::UnboundedReceiver<Call>,
    mut requests: SendStream<Bytes>,
    mut responses: Messages,
) -> Option<()> {
    let mut waiting = HashMap::<u64, oneshot::Sender<PipelineResponse>>::new();
    let (mut ready, mut buffer, mut tags) = (Vec::new(), BytesMut::new(), 0..);
    loop {
        tokio::select! {
            biased;
            response = responses.next() => {
                let response = PipelineResponse::decode(response.ok()?).ok()?;
                // The client is gone at the end of a run.
                let _ = waiting.remove(&response.tag)?.send(response);
            }
            count = calls.recv_many(&mut ready, usize::MAX) => {
                if count == 0 {
                    return None;
                }
                for ((request, sender), tag) in ready.drain(..).zip(&mut tags) {
                    append_message(&PipelineRequest { tag, ..request }, &mut buffer);
                    waiting.insert(tag, sender);
                }
                requests.send_data(buffer.split().freeze(), false).ok()?;
            }
        }
    }
}
