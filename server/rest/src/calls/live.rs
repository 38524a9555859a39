//! The live data of a node: its rates and latencies, and a stream of its log and its calls.

use std::marker::PhantomData;

use drey_client::proto::{ActivityRequest, CallsRequest, LargestKeysRequest, TailRequest};
use drey_service::json::calls::{CallsView, KeySizeView};
use drey_service::json::live::{ActivityView, DetailedEvent, detailed_events};
use drey_service::json::values::JsonData;
use drey_service::keys::largest;
use drey_service::live::{self, records};
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::BucketPath;
use crate::answer::{Json, Rendered, json};
use crate::events::{self, EventStream};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::RawBytes;

calls! {
    /// Returns what a node did in the last five minutes, second by second.
    Activity: GET "/v1/activity" => activity;
    /// Streams the log of a node and the calls that it serves, as server-sent events.
    Tail: GET "/v1/tail" => tail;
    /// Returns the slowest calls of the last hour, and the busiest keys and clients of the last minute, in the buckets
    /// that the caller may read.
    Calls: GET "/v1/calls" => calls;
    /// Returns the largest keys of a bucket. It reads for about a second, and says where the next call continues.
    LargestKeys: GET "/v1/buckets/{bucket}/largest" => largest_keys;
}

/// The steps to return.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ActivityQuery {
    /// The name of a member. The default is the node that receives the request.
    member: Option<String>,
    /// Returns only the steps that ended later, in milliseconds since 1970.
    since_ms: Option<u64>,
}

pub(crate) async fn activity(call: &Call, input: Input<(), ActivityQuery>) -> Result<Json<ActivityView>, Refusal> {
    // The reply is large, and costs the client nothing to request.
    call.catch_up().await?;
    let ActivityQuery { member, since_ms } = input.query;
    let request = ActivityRequest { member: member.unwrap_or_default(), since_ms: since_ms.unwrap_or_default() };
    Ok(Json(live::activity(call, request).await?.into()))
}

/// The calls to return.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CallsQuery {
    /// The name of a member. The default is all members.
    member: Option<String>,
    /// Only those on this bucket. It can end with `*`.
    bucket: Option<String>,
    /// The most items of each list. The default is 10, the maximum 128.
    limit: Option<u32>,
}

pub(crate) async fn calls(call: &Call, input: Input<(), CallsQuery>) -> Result<Rendered<CallsView<'static>>, Refusal> {
    let CallsQuery { member, bucket, limit } = input.query;
    let request = CallsRequest {
        all_members: member.is_none(),
        member: member.unwrap_or_default(),
        buckets: Vec::from_iter(bucket),
        limit: limit.unwrap_or_default(),
    };
    Ok(Rendered(json(&CallsView::from(&records::calls(call, request).await?)), PhantomData))
}

/// The part of a bucket to examine.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct LargestQuery {
    /// The `next` of the call before.
    start: Option<RawBytes>,
    /// The most keys. The default is 10, the maximum 128.
    limit: Option<u32>,
}

/// The largest keys of a part of a bucket.
#[derive(Serialize, JsonSchema)]
pub(crate) struct LargestKeys<'a> {
    /// The largest first.
    keys: Vec<KeySizeView<'a>>,
    /// The number of keys in the part.
    examined: u64,
    /// Where the next part starts. Missing at the end of the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<JsonData>,
}

pub(crate) async fn largest_keys(
    call: &Call,
    input: Input<BucketPath, LargestQuery>,
) -> Result<Rendered<LargestKeys<'static>>, Refusal> {
    let LargestQuery { start, limit } = input.query;
    let start = start.map(|start| start.0).unwrap_or_default();
    let request =
        LargestKeysRequest { bucket: input.path.bucket.0.as_str().to_owned(), start, limit: limit.unwrap_or_default() };
    let found = largest::largest_keys(call, request).await?;
    let keys = found.keys.iter().map(KeySizeView::from).collect();
    let next = found.next.clone().map(JsonData);
    Ok(Rendered(json(&LargestKeys { keys, examined: found.examined, next }), PhantomData))
}

/// A kind of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum EventKind {
    Log,
    Call,
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// The events to send.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct TailQuery {
    /// The name of a member. The default is the node that receives the request.
    member: Option<String>,
    /// The number of earlier log lines to begin with. The default is 0, the maximum 1,000.
    recent: Option<u32>,
    /// Sends only events of this kind.
    kind: Option<EventKind>,
    /// Sends only log lines that are at least so severe.
    level: Option<Level>,
    /// Sends only calls that took longer.
    slower_than_us: Option<u64>,
    /// Sends only calls on this bucket.
    bucket: Option<String>,
    /// `false` ends the reply after the earlier log lines.
    follow: Option<bool>,
}

impl From<TailQuery> for TailRequest {
    fn from(query: TailQuery) -> TailRequest {
        let level = query.level.map(|level| format!("{level:?}").to_ascii_lowercase());
        TailRequest {
            member: query.member.unwrap_or_default(),
            logs: query.kind == Some(EventKind::Log),
            calls: query.kind == Some(EventKind::Call),
            recent: query.recent.unwrap_or_default(),
            level: level.unwrap_or_default(),
            slower_than_us: query.slower_than_us.unwrap_or_default(),
            bucket: query.bucket.unwrap_or_default(),
            follow: query.follow,
        }
    }
}

pub(crate) async fn tail(
    call: &Call,
    input: Input<(), TailQuery>,
) -> Result<EventStream<DetailedEvent<'static>>, Refusal> {
    let permit = call.client().begin_watch()?;
    let part = call.new_part(TIMEOUT_DEFAULT_MS);
    let news = live::follow(call, input.query.into()).await?;
    // An error ends the stream without a message. The client connects again, and receives the error
    // then.
    let texts = news.take_while(Result::is_ok).map(move |news| {
        // The watch counts as long as the stream exists.
        let _ = &permit;
        let mut text = Vec::new();
        news.iter().flat_map(detailed_events).for_each(|event| events::write(&mut text, &event));
        if text.is_empty() {
            // A comment, which shows both sides that the connection is alive.
            text.extend_from_slice(b":\n\n");
        }
        part.reply_part(text.into())
    });
    Ok(EventStream::new(texts))
}
