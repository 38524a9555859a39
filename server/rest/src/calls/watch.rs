//! The changes of a bucket as server-sent events.

use drey_core::operation::{Change, ChangeKind, Changes};
use drey_core::{Error, Version};
use drey_node::calls::watch::Watch;
use drey_service::Call;
use drey_service::json::values::{JsonData, JsonEntry};
use drey_service::keys::scan::range;
use drey_service::keys::watch::{sent_until, watch};
use futures_lite::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::BucketPath;
use crate::events::{self, EventStream};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::RawBytes;

calls! {
    /// Streams the changes of a bucket, as server-sent events.
    WatchBucket: GET "/v1/buckets/{bucket}/watch" => get;
}

/// The changes to send.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct WatchQuery {
    /// Only keys with this prefix.
    prefix: Option<RawBytes>,
    /// Only keys from this one on.
    start: Option<RawBytes>,
    /// Only keys before this one.
    end: Option<RawBytes>,
    /// The first version to send, such as the one after the `version` of a listing. The default are the changes
    /// from now on. Without history, nodes only keep recent changes. If some are missing, the error is `compacted`.
    from: Option<u64>,
    /// Sends the previous entries as well, as far as the node has kept them.
    #[serde(default)]
    previous: bool,
    /// `false` ends the reply after the last change that there is now.
    follow: Option<bool>,
}

/// The header with which a browser continues a stream.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ResumeHeader {
    /// The `id` of the last event that was received. The stream continues after it.
    last_event_id: Option<u64>,
}

/// A change of a key or of the whole bucket.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum JsonChange {
    /// The key has a new value, or another time to live.
    Put {
        #[serde(flatten)]
        entry: JsonEntry,
        #[serde(skip_serializing_if = "Option::is_none")]
        previous: Option<JsonEntry>,
    },
    /// The key was deleted.
    Delete(RemovedKey),
    /// The time to live of the key has ended.
    Expire(RemovedKey),
    /// All keys were deleted at once.
    Clear { version: u64 },
    /// The bucket was dropped. The stream ends.
    Drop { version: u64 },
}

/// A key that no longer exists.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RemovedKey {
    key: JsonData,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<JsonEntry>,
}

impl From<Change> for JsonChange {
    fn from(change: Change) -> JsonChange {
        let (version, previous) = (change.version.0, change.previous.map(|entry| JsonEntry::of(entry, true)));
        match change.kind {
            ChangeKind::Put(entry) => JsonChange::Put { entry: JsonEntry::of(entry, true), previous },
            ChangeKind::Delete(key) => JsonChange::Delete(RemovedKey { key: JsonData(key), version, previous }),
            ChangeKind::Expire(key) => JsonChange::Expire(RemovedKey { key: JsonData(key), version, previous }),
            ChangeKind::Clear => JsonChange::Clear { version },
            ChangeKind::Drop => JsonChange::Drop { version },
        }
    }
}

/// The data of the event `progress`: there were no other changes up to this version.
#[derive(Debug, Serialize)]
struct Progress {
    version: u64,
}

/// The data of the event `error`, the last one.
#[derive(Debug, Serialize)]
struct Failed {
    code: &'static str,
    message: String,
}

pub(crate) async fn get(
    call: &Call,
    input: Input<BucketPath, WatchQuery, ResumeHeader>,
) -> Result<EventStream<JsonChange>, Refusal> {
    let Input { path: BucketPath { bucket }, query, headers, .. } = input;
    let WatchQuery { prefix, start, end, from, previous, follow } = query;
    let bytes = |parameter: Option<RawBytes>| parameter.map(|RawBytes(bytes)| bytes);
    let range = range(bytes(prefix), bytes(start), bytes(end))?;
    let from = headers.last_event_id.map(|last| last.saturating_add(1)).or(from).map(Version);
    let wanted = Watch { range, from, with_previous: previous, ends: follow == Some(false) };
    let (first, rest) = watch(call, bucket.0, wanted).await?;
    let failed = call.new_part(0);
    let texts = stream::iter([Ok(first)]).chain(rest).map(move |changes| match changes {
        Ok((changes, part)) => part.reply_part(text(changes).into()),
        Err(error) => failed.reply_part(last_text(&error).into()),
    });
    Ok(EventStream::new(texts))
}

/// Returns the events for these changes. Only the last event of a version has an id, because a
/// client continues after the last id that it knows.
fn text(changes: Changes) -> Vec<u8> {
    let mut text = Vec::new();
    let version = sent_until(&changes);
    let mut changes = changes.changes.into_iter().peekable();
    if changes.peek().is_none() {
        events::write_named(&mut text, "progress", Some(version.0), &Progress { version: version.0 });
    }
    while let Some(change) = changes.next() {
        let version = change.version;
        let is_last = changes.peek().is_none_or(|next| next.version != version);
        if is_last {
            events::write_id(&mut text, version.0);
        }
        events::write(&mut text, &JsonChange::from(change));
    }
    text
}

fn last_text(error: &Error) -> Vec<u8> {
    let mut text = Vec::new();
    events::write_named(&mut text, "error", None, &Failed { code: error.code(), message: error.to_string() });
    text
}
