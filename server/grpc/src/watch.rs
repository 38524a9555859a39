//! `Kv.Watch`.

use bytes::Bytes;
use drey_client::proto::event::Kind;
use drey_client::proto::{self, Event, WatchEvents, WatchRequest};
use drey_core::Version;
use drey_core::name::BucketName;
use drey_core::operation::{Change, ChangeKind, Changes, Entry};
use drey_node::calls::watch::Watch;
use drey_service::Call;
use drey_service::keys::watch::{ChangesWithCall, sent_until};
use futures_lite::{StreamExt, stream};

use crate::body::Messages;
use crate::convert;
use crate::message::frame;
use crate::refusal::Refusal;

/// `Kv.Watch`. If the watch cannot begin, the response has only headers.
pub(crate) async fn watch(call: &Call, request: WatchRequest) -> Result<Messages, Refusal> {
    let watch = Watch {
        range: convert::key_range(request.range)?,
        from: Some(Version(request.from_version)).filter(|from| from.0 > 0),
        with_previous: request.return_previous,
        ends: false,
    };
    let (first, rest) = drey_service::keys::watch::watch(call, BucketName::new(request.bucket)?, watch).await?;
    let message = |(changes, call): ChangesWithCall| Ok(call.reply_part(frame(&events(changes))?));
    let first = message(first)?;
    Ok(Box::pin(stream::iter([Ok(first)]).chain(rest.map(move |changes| message(changes?)))))
}

fn events(changes: Changes) -> WatchEvents {
    let version = sent_until(&changes).0;
    WatchEvents { events: changes.changes.into_iter().map(event).collect(), version }
}

pub(crate) fn event(change: Change) -> Event {
    let version = change.version;
    let without_value = |key: Bytes| Entry::plain(key, Bytes::new(), version, None);
    let (kind, entry) = match change.kind {
        ChangeKind::Put(entry) => (Kind::Put, entry),
        ChangeKind::Delete(key) => (Kind::Delete, without_value(key)),
        ChangeKind::Expire(key) => (Kind::Expire, without_value(key)),
        ChangeKind::Clear => (Kind::Clear, without_value(Bytes::new())),
        ChangeKind::Drop => (Kind::Drop, without_value(Bytes::new())),
    };
    let previous: Option<proto::Entry> = change.previous.map(convert::entry);
    Event { kind: kind.into(), entry: Some(convert::entry(entry)), previous }
}
