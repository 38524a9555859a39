//! Sends small calls through `Kv.Pipeline`, one stream for each connection.
//!
//! The pipeline is only a faster way. While it is not open, or if the node is too old for it, calls
//! are made one by one. So errors of connections and tokens look the same with and without it.
//!
//! Proxies often end long streams. So a call that may be repeated is made again, on its own, if its
//! pipeline ends. Each early end doubles the pause before the next pipeline.

use crate::logic::Kind;
use crate::proto::kv_client::KvClient;
use crate::proto::pipeline_request::Call as Asked;
use crate::proto::pipeline_response::{Failure, Result as Answer};
use crate::proto::{self, PipelineRequest, PipelineResponse};
use crate::transport::Stubs;
use crate::unary::Unary;
use crate::{Client, Code, ERROR_METADATA_KEY, Error, MEMBERS_METADATA_KEY, PIPELINED_BYTES_MAX};
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

/// The maximum number of unanswered calls in a pipeline. Further ones wait.
const CALLS_MAX: usize = 1_024;

/// With this many calls at once on a connection, a pipeline is worth opening.
const BUSY_CALLS: usize = 4;

/// More than a `PipelineRequest` adds to the size of its call.
const ENVELOPE_BYTES: usize = 32;

/// A pipeline without calls is closed after this time, before a proxy would.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// The first and the longest pause between the failure of a pipeline and the next attempt.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(64);

/// Marks a request that may use the pipeline.
#[derive(Clone, Copy)]
pub(crate) struct Pipelined {
    pub(crate) timeout: Duration,
    /// Whether it opens the pipeline even if few calls run at once.
    pub(crate) is_eager: bool,
    /// Whether sending it twice has the effect of sending it once.
    pub(crate) is_repeatable: bool,
}

/// The pipeline of a connection. Its stream ends when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pipeline(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// The number of calls in progress that could have used the pipeline, but are made one by one.
    single_calls: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    /// Whether a task opens the stream, reads it, or pauses after its end.
    has_task: bool,
    /// Set while the stream takes calls.
    open: Option<Open>,
    /// A call keeps its place until the node has answered, even if its caller is gone.
    waiting: HashMap<u64, (oneshot::Sender<PipelineResponse>, OwnedSemaphorePermit)>,
    last_tag: u64,
    member_changes: u64,
    last_pause: Duration,
}

#[derive(Debug)]
struct Open {
    /// `places` bounds it.
    requests: mpsc::UnboundedSender<PipelineRequest>,
    places: Arc<Semaphore>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.places.close();
    }
}

/// The outcome of a call in a pipeline.
#[allow(clippy::large_enum_variant, reason = "nearly all calls are answered")]
enum Sent {
    Answered(Result<(MetadataMap, Option<Answer>), Status>),
    /// It had no effect, and must be made on its own.
    No,
    /// It may have arrived. It can be made again.
    Lost,
}

/// Counts a call that is made on its own.
struct SingleCall<'a>(&'a AtomicUsize);

impl Drop for SingleCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

macro_rules! calls {
    ($($name:ident: $kind:ident($request:ident) -> $response:ident;)*) => {
        impl Stubs {$(
            async fn $name(
                mut self,
                request: Request<proto::$request>,
            ) -> Result<Response<proto::$response>, Status> {
                let may_have_arrived = match self.pipeline.send(&self.kv, &request, Asked::$kind).await {
                    Sent::Answered(Ok((metadata, Some(Answer::$kind(answer))))) => {
                        return Ok(Response::from_parts(metadata, answer, Default::default()));
                    }
                    Sent::Answered(Ok(_)) => return Err(lost("the pipeline returned the reply to another call")),
                    Sent::Answered(Err(status)) => return Err(status),
                    Sent::No => false,
                    Sent::Lost => true,
                };
                let _counted = self.pipeline.count_single_call();
                // Boxed, because it would make the future of every call larger.
                let answer = Box::pin(self.kv.$name(request)).await;
                answer.map_err(|status| if may_have_arrived && !holds_for_all_attempts(&status) { lost(ENDED) } else { status })
            }
        )*}

        $(impl Unary for proto::$request {
            type Response = proto::$response;

            fn send(
                self,
                client: &Client,
                kind: Kind,
                bucket: Option<&str>,
            ) -> impl Future<Output = Result<Self::Response, Error>> + Send {
                client.call_with(kind, bucket, prost::Message::encoded_len(&self), self, Stubs::$name)
            }
        })*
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
    /// Makes a call in the pipeline, if that is open. Opens it for later calls, if they need it.
    async fn send<Q>(&self, kv: &KvClient<Channel>, request: &Request<Q>, wrap: fn(Q) -> Asked) -> Sent
    where
        Q: prost::Message + Clone,
    {
        let Some(&pipelined) = request.extensions().get::<Pipelined>() else { return Sent::No };
        if request.get_ref().encoded_len() + ENVELOPE_BYTES > PIPELINED_BYTES_MAX {
            return Sent::No;
        }
        let Some(places) = self.places(kv, request.metadata(), pipelined) else { return Sent::No };
        let Ok(place) = places.acquire_owned().await else { return Sent::No };
        let Some(response) = self.enqueue(wrap(request.get_ref().clone()), pipelined.timeout, place) else {
            return Sent::No;
        };
        match response.await {
            Ok(response) => self.outcome_of(response, pipelined),
            Err(_) if pipelined.is_repeatable => Sent::Lost,
            Err(_) => Sent::Answered(Err(lost(ENDED))),
        }
    }

    fn places(&self, kv: &KvClient<Channel>, metadata: &MetadataMap, pipelined: Pipelined) -> Option<Arc<Semaphore>> {
        let mut state = self.0.state();
        if !state.has_task && (pipelined.is_eager || self.0.single_calls.load(Ordering::Relaxed) + 1 >= BUSY_CALLS) {
            state.has_task = true;
            tokio::spawn(run(Arc::downgrade(&self.0), kv.clone(), metadata.clone()));
        }
        state.open.as_ref().map(|open| Arc::clone(&open.places))
    }

    fn enqueue(
        &self,
        call: Asked,
        timeout: Duration,
        place: OwnedSemaphorePermit,
    ) -> Option<oneshot::Receiver<PipelineResponse>> {
        let mut state = self.0.state();
        state.last_tag += 1;
        let (tag, timeout_ms) = (state.last_tag, u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1));
        state.open.as_ref()?.requests.send(PipelineRequest { tag, timeout_ms, call: Some(call) }).ok()?;
        let (sender, response) = oneshot::channel();
        state.waiting.insert(tag, (sender, place));
        Some(response)
    }

    /// Returns what the same call would have returned on a stream of its own.
    fn outcome_of(&self, response: PipelineResponse, pipelined: Pipelined) -> Sent {
        let (mut metadata, changes) = (MetadataMap::new(), response.member_changes);
        if std::mem::replace(&mut self.0.state().member_changes, changes) != changes {
            metadata.insert(MEMBERS_METADATA_KEY, changes.into());
        }
        let Some(Answer::Failure(Failure { status, error, message })) = response.result else {
            return Sent::Answered(Ok((metadata, response.result)));
        };
        // The node may allow fewer calls at once than a pipeline has. Single calls wait for their turn.
        if !pipelined.is_eager && Code::from_name(&error) == Some(Code::Overloaded) {
            self.0.state().open = None;
            return Sent::No;
        }
        if let Ok(error) = error.parse() {
            metadata.insert(ERROR_METADATA_KEY, error);
        }
        Sent::Answered(Err(Status::with_metadata(status.into(), message, metadata)))
    }

    fn count_single_call(&self) -> SingleCall<'_> {
        self.0.single_calls.fetch_add(1, Ordering::Relaxed);
        SingleCall(&self.0.single_calls)
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens a stream, and passes its responses to their calls until it ends.
async fn run(shared: Weak<Shared>, kv: KvClient<Channel>, metadata: MetadataMap) -> Option<()> {
    let has_worked = match timeout(PAUSE_MAX, open(kv, metadata)).await {
        Ok(Some((open, responses))) => {
            shared.upgrade()?.state().open = Some(open);
            let opened = Instant::now();
            pass_on(&shared, responses).await? || opened.elapsed() >= PAUSE_MAX
        }
        _ => false,
    };
    let pause = {
        let shared = shared.upgrade()?;
        let mut state = shared.state();
        state.open = None;
        state.waiting.clear();
        state.last_pause = if has_worked { Duration::ZERO } else { (2 * state.last_pause).clamp(PAUSE_MIN, PAUSE_MAX) };
        state.last_pause
    };
    tokio::time::sleep(pause).await;
    shared.upgrade()?.state().has_task = false;
    Some(())
}

/// Returns a stream that has answered a first, empty call. A proxy may hold back the messages of a
/// stream until its end.
async fn open(mut kv: KvClient<Channel>, mut metadata: MetadataMap) -> Option<(Open, Streaming<PipelineResponse>)> {
    // The stream keeps the token of its first call, but outlives it.
    metadata.remove("grpc-timeout");
    let (requests, mut queue) = mpsc::unbounded_channel();
    requests.send(PipelineRequest::default()).ok()?;
    let queue = futures_lite::stream::poll_fn(move |context| queue.poll_recv(context));
    let mut responses = kv.pipeline(Request::from_parts(metadata, Default::default(), queue)).await.ok()?.into_inner();
    responses.message().await.ok()??;
    Some((Open { requests, places: Arc::new(Semaphore::new(CALLS_MAX)) }, responses))
}

/// Passes responses to their calls. Returns true if the pipeline is idle, and false if it has ended.
async fn pass_on(shared: &Weak<Shared>, mut responses: Streaming<PipelineResponse>) -> Option<bool> {
    loop {
        let response = timeout(IDLE_MAX, responses.message()).await;
        let shared = shared.upgrade()?;
        let mut state = shared.state();
        match response {
            // The caller may no longer wait.
            Ok(Ok(Some(response))) => {
                if let Some((call, _)) = state.waiting.remove(&response.tag) {
                    let _ = call.send(response);
                }
            }
            Ok(_) => return Some(false),
            Err(_) if state.waiting.values().any(|(call, _)| !call.is_closed()) => {}
            Err(_) => {
                state.open = None;
                return Some(state.waiting.is_empty());
            }
        }
    }
}

/// Returns whether an error is the result of a call. Other errors of a second attempt say nothing
/// about the first.
fn holds_for_all_attempts(status: &Status) -> bool {
    let code = status.metadata().get(ERROR_METADATA_KEY).and_then(|name| Code::from_name(name.to_str().ok()?));
    matches!(code, Some(Code::ConditionFailed | Code::BucketNotFound | Code::NotFound | Code::InvalidArgument))
}

const ENDED: &str = "the pipeline has ended";

/// Returns the status of a call that may have arrived, but has no reply.
fn lost(why: &'static str) -> Status {
    Status::from_error(Box::new(std::io::Error::other(why)))
}

#[cfg(test)]
mod tests {
    use crate::logic::Outcome;

    #[test]
    fn a_call_in_a_broken_pipeline_may_have_been_applied() {
        assert_eq!(crate::transport::classify(&super::lost("broken"), "n1:1").0, Outcome::Lost);
    }
}
