//! Sends small calls through `Kv.Pipeline`, one stream for each connection.
//!
//! The pipeline is only a faster way. While it is not open, or full, or if the node is too old for
//! it, calls are made one by one. So errors of connections and tokens look the same with and
//! without it.

use crate::proto::kv_client::KvClient;
use crate::proto::pipeline_request::Call as Asked;
use crate::proto::pipeline_response::{Failure, Result as Answer};
use crate::proto::{self, PipelineRequest, PipelineResponse};
use crate::transport::Stubs;
use crate::{ERROR_METADATA_KEY, MEMBERS_METADATA_KEY, PIPELINED_BYTES_MAX};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// The maximum number of unanswered calls in a pipeline.
const CALLS_MAX: usize = 1_024;

/// More than a `PipelineRequest` adds to the size of its call.
const ENVELOPE_BYTES: usize = 32;

/// The pause between the end of a pipeline and the attempt to open the next one.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// Marks a request that may use the pipeline, and has its time limit.
#[derive(Clone, Copy)]
pub(crate) struct Pipelined(pub(crate) Duration);

/// The pipeline of a connection. Its stream ends when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pipeline(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Whether a task opens the stream, reads it, or pauses after its end.
    has_task: bool,
    /// Set while the stream is open.
    requests: Option<mpsc::Sender<PipelineRequest>>,
    waiting: HashMap<u64, oneshot::Sender<PipelineResponse>>,
    last_tag: u64,
    member_changes: u64,
}

/// A call that waits for its response. It leaves the pipeline when it is dropped.
struct Sent {
    pipeline: Pipeline,
    tag: u64,
    response: oneshot::Receiver<PipelineResponse>,
}

macro_rules! calls {
    ($($name:ident: $kind:ident($request:ident) -> $response:ident;)*) => {
        impl Stubs {$(
            pub(crate) async fn $name(
                mut self,
                request: Request<proto::$request>,
            ) -> Result<Response<proto::$response>, Status> {
                let Some(sent) = self.pipeline.send(&self.kv, &request, Asked::$kind) else {
                    return self.kv.$name(request).await;
                };
                match sent.answer().await? {
                    (metadata, Some(Answer::$kind(answer))) => {
                        Ok(Response::from_parts(metadata, answer, Default::default()))
                    }
                    _ => Err(lost("the pipeline returned the reply to another call")),
                }
            }
        )*}
    };
}

calls! {
    get: Get(GetRequest) -> GetResponse;
    put: Put(PutRequest) -> PutResponse;
    delete: Delete(DeleteRequest) -> DeleteResponse;
    batch: Batch(BatchRequest) -> BatchResponse;
    txn: Txn(TxnRequest) -> TxnResponse;
}

impl Pipeline {
    /// Sends a request if it can use the pipeline now. Opens the pipeline for later ones.
    fn send<Q>(&self, kv: &KvClient<Channel>, request: &Request<Q>, wrap: fn(Q) -> Asked) -> Option<Sent>
    where
        Q: prost::Message + Clone,
    {
        let Pipelined(timeout) = request.extensions().get()?;
        let mut state = lock(&self.0);
        if !std::mem::replace(&mut state.has_task, true) {
            tokio::spawn(run(Arc::downgrade(&self.0), kv.clone(), request.metadata().clone()));
        }
        let bytes = request.get_ref().encoded_len() + ENVELOPE_BYTES;
        if state.waiting.len() >= CALLS_MAX || bytes > PIPELINED_BYTES_MAX {
            return None;
        }
        state.last_tag += 1;
        let (tag, timeout_ms) = (state.last_tag, u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1));
        let place = state.requests.as_ref()?.try_reserve().ok()?;
        place.send(PipelineRequest { tag, timeout_ms, call: Some(wrap(request.get_ref().clone())) });
        let (sender, response) = oneshot::channel();
        state.waiting.insert(tag, sender);
        Some(Sent { pipeline: self.clone(), tag, response })
    }
}

impl Sent {
    /// Returns what the same call would have returned on a stream of its own.
    async fn answer(mut self) -> Result<(MetadataMap, Option<Answer>), Status> {
        let response = (&mut self.response).await.map_err(|_| lost("the pipeline has ended"))?;
        let (mut metadata, changes) = (MetadataMap::new(), response.member_changes);
        if std::mem::replace(&mut lock(&self.pipeline.0).member_changes, changes) != changes {
            metadata.insert(MEMBERS_METADATA_KEY, changes.into());
        }
        match response.result {
            Some(Answer::Failure(Failure { status, error, message })) => {
                if let Ok(error) = error.parse() {
                    metadata.insert(ERROR_METADATA_KEY, error);
                }
                Err(Status::with_metadata(status.into(), message, metadata))
            }
            answer => Ok((metadata, answer)),
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        lock(&self.pipeline.0).waiting.remove(&self.tag);
    }
}

/// Opens a stream, and passes its responses to their calls until it ends.
async fn run(state: Weak<Mutex<State>>, mut kv: KvClient<Channel>, mut metadata: MetadataMap) -> Option<()> {
    // The stream keeps the token of its first call, but outlives it.
    metadata.remove("grpc-timeout");
    let (requests, mut queue) = mpsc::channel(CALLS_MAX);
    let queue = futures_lite::stream::poll_fn(move |context| queue.poll_recv(context));
    if let Ok(opened) = kv.pipeline(Request::from_parts(metadata, Default::default(), queue)).await {
        lock(&*state.upgrade()?).requests = Some(requests);
        let mut responses = opened.into_inner();
        while let Ok(Some(response)) = responses.message().await {
            if let Some(call) = lock(&*state.upgrade()?).waiting.remove(&response.tag) {
                // The caller may no longer wait.
                let _ = call.send(response);
            }
        }
        let state = state.upgrade()?;
        let mut state = lock(&state);
        state.requests = None;
        state.waiting.clear();
    }
    tokio::time::sleep(REOPEN_AFTER).await;
    lock(&*state.upgrade()?).has_task = false;
    Some(())
}

/// Returns the status of a call that may have arrived, but has no reply.
fn lost(why: &'static str) -> Status {
    Status::from_error(Box::new(std::io::Error::other(why)))
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    // No code panics while it holds the lock.
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use crate::logic::Outcome;

    #[test]
    fn a_call_in_a_broken_pipeline_may_have_been_applied() {
        assert_eq!(crate::transport::classify(&super::lost("broken"), "n1:1").0, Outcome::Lost);
    }
}
