//! The live data of a node: its rates and latencies, and a stream of its log and its calls.

use drey_client::proto::{ActivityRequest, TailRequest};
use drey_service::json::live::{ActivityView, EventView, events};
use drey_service::live;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::StreamExt;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::answer::Json;
use crate::events::{self, EventStream};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns what a node did in the last five minutes, second by second.
    Activity: GET "/v1/activity" => activity;
    /// Streams the log of a node and the calls that it serves, as server-sent events.
    Tail: GET "/v1/tail" => tail;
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

pub(crate) async fn tail(call: &Call, input: Input<(), TailQuery>) -> Result<EventStream<EventView<'static>>, Refusal> {
    let permit = call.client().begin_watch()?;
    let part = call.new_part(TIMEOUT_DEFAULT_MS);
    let news = live::follow(call, input.query.into()).await?;
    // An error ends the stream without a message. The client connects again, and receives the error
    // then.
    let texts = news.take_while(Result::is_ok).map(move |news| {
        // The watch counts as long as the stream exists.
        let _ = &permit;
        let mut text = Vec::new();
        news.iter().flat_map(events).for_each(|event| events::write(&mut text, &event));
        if text.is_empty() {
            // A comment, which shows both sides that the connection is alive.
            text.extend_from_slice(b":\n\n");
        }
        part.reply_part(text.into())
    });
    Ok(EventStream::new(texts))
}
