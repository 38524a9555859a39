//! A call with its keyspace, and the steps around each function that serves one.

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::keyspace;
use drey_etcd_api::Header;
use drey_node::runtime;
use drey_service::keyspace::{Keyspace, own_name};
use drey_service::live::records::Commands;
use drey_service::metrics::rpc_counts::RpcCount;
use drey_service::rpc::{self, Code, Format, Head, Messages};
use drey_service::{Call, Outgoing, TIMEOUT_DEFAULT_MS};
use futures_lite::{StreamExt, stream};

use crate::errors::{Failure, NO_LEADER, Served};
use crate::wire::{self, Request, Response};

/// The interval at which a stream that needs a leader checks for one.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After so many failed checks in a row, the stream ends. An election takes less time.
const LEADER_CHECKS_FAILED_MAX: u32 = 3;

/// The context of a stream, which outlives its request.
pub(crate) struct StreamContext {
    pub call: Call,
    pub format: Format,
    pub needs_leader: bool,
    name: BucketName,
}

/// The state of a call with a stream of responses.
pub(crate) trait Responder: Sized + 'static {
    type Request: Request;

    fn new(context: StreamContext, requests: stream::BoxedLocal<Served<Self::Request>>) -> Self;

    /// Returns the next part of the response, or None at its end.
    async fn next(&mut self) -> Served<Option<Outgoing>>;
}

impl StreamContext {
    pub(crate) fn keyspace(&self) -> Keyspace<'_> {
        Keyspace { call: &self.call, name: &self.name }
    }

    /// Encodes a response, whose memory the last read of the call holds.
    pub(crate) async fn part(&self, response: impl Response) -> Served<Option<Outgoing>> {
        Ok(Some(self.call.reply_part(wire::encode(self.format, response, true).await?)))
    }
}

/// Returns whether the node has had leaders lately.
fn has_leader(call: &Call) -> bool {
    call.backend().readiness().buckets
}

fn begin(call: &Call, head: &Head) -> Served<BucketName> {
    if head.needs_leader && !has_leader(call) {
        return Err(NO_LEADER.into());
    }
    Ok(head.bucket.clone().map_or_else(|| own_name(call), BucketName::new)?)
}

/// Returns the header of a response.
pub(crate) fn header(keyspace: Keyspace, position: keyspace::Header) -> Option<Header> {
    let node = keyspace.call.backend().node();
    let cluster_id = node.cluster_number();
    let member_id = node.node_id().0;
    Some(Header { cluster_id, member_id, revision: position.version.0.cast_signed(), raft_term: position.term.0 })
}

/// The name of a call in gRPC, such as `KV/Range`.
struct MethodName(&'static str);

impl Commands for MethodName {
    fn words(&self, _: usize) -> Option<(&'static str, Vec<Bytes>)> {
        Some((self.0, Vec::new()))
    }

    fn wait(&self) -> bool {
        matches!(self.0, "Lock/Lock" | "Election/Campaign")
    }
}

/// Returns false for the calls about users and members, which leave the bucket of a Redis client as it is.
fn uses_keys(method: &str) -> bool {
    !["Auth/", "Cluster/", "Maintenance/Status", "Maintenance/Alarm"].iter().any(|other| method.starts_with(other))
}

pub(crate) fn unary<'a, Q: Request, A: Response>(
    method: &'static str,
    (call, head, request): (&'a Call, Head, Bytes),
    serve: impl AsyncFnOnce(Keyspace, Q) -> Served<A> + 'a,
) -> rpc::Response<'a> {
    Box::pin(async move {
        let mut count = RpcCount::begin(method, Some(request.len()));
        let began = call.begin_request();
        let served = async {
            let (name, request) = (begin(call, &head)?, wire::decode(call, head.format, request).await?);
            let keyspace = Keyspace { call, name: &name };
            if keyspace.may_be_new_home() && uses_keys(method) {
                Box::pin(keyspace.open_home()).await?;
            }
            let response = serve(keyspace, request).await?;
            wire::encode(head.format, response, false).await
        };
        let served: Served<Bytes> = served.await;
        count.took = Some(call.end_request(began, &MethodName(method), served.is_err()));
        count.code = served.as_ref().map_or_else(|failure| failure.0.code, |_| Code::Ok);
        count.sent_bytes = served.as_ref().map_or(0, Bytes::len);
        Ok(served?)
    })
}

pub(crate) fn streaming<R: Responder>(
    method: &'static str,
    call: Call,
    head: Head,
    requests: Messages<Bytes>,
) -> rpc::Responses {
    let watcher = head.needs_leader.then(|| call.new_part(0));
    let context =
        StreamContext { name: begin(&call, &head)?, call, format: head.format, needs_leader: head.needs_leader };
    let new_home = context.keyspace().may_be_new_home();
    let new_home = new_home.then(|| Box::new((context.call.new_part(TIMEOUT_DEFAULT_MS), context.name.clone())));
    let responder = Box::new(R::new(context, wire::decode_all(head.format, requests)));
    let responses = stream::try_unfold(
        (responder, RpcCount::begin(method, None), new_home),
        async |(mut responder, mut count, new_home)| {
            if let Some((call, name)) = new_home.as_deref() {
                Box::pin(Keyspace { call, name }.open_home()).await.map_err(crate::errors::Failure::from)?;
            }
            let next = responder.next().await;
            match &next {
                Ok(Some(_)) => {}
                Ok(None) => count.code = Code::Ok,
                Err(failure) => count.code = failure.0.code,
            }
            Ok(next?.map(|part| (part, (responder, count, None))))
        },
    );
    Ok(match watcher {
        Some(call) => until_leader_is_lost(call, responses.boxed_local()),
        None => responses.boxed_local(),
    })
}

/// Ends a stream with an error once the node has lost its leaders, so that the client moves on.
fn until_leader_is_lost(call: Call, responses: Messages<Outgoing>) -> Messages<Outgoing> {
    let mut lost = Box::pin(async move {
        let mut failed_checks = 0;
        while failed_checks < LEADER_CHECKS_FAILED_MAX {
            runtime::sleep(LEADER_CHECK_INTERVAL).await;
            failed_checks = if has_leader(&call) { 0 } else { failed_checks + 1 };
        }
    });
    let mut responses = Some(responses);
    let next = move |context: &mut Context<'_>| {
        let Some(open) = &mut responses else { return Poll::Ready(None) };
        if lost.as_mut().poll(context).is_pending() {
            return open.poll_next(context);
        }
        responses = None;
        Poll::Ready(Some(Err(Failure::from(NO_LEADER).into())))
    };
    stream::poll_fn(next).boxed_local()
}
