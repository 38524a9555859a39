//! One watcher of a stream: its options, its reads, and its responses.

use std::rc::Rc;

use drey_core::operation::keyspace::Event;
use drey_core::{Error, Version};
use drey_etcd_api::{self as api, EventType, FilterType, Header, WatchCreateRequest, WatchResponse};
use drey_node::runtime;
use drey_service::keyspace::{self, Batch};
use prost::Message;
use tokio::sync::{Notify, Semaphore};

use crate::requests;
use crate::responses::key_value;

/// How long a read waits for a watcher that wants no progress. Each new read costs an idle node CPU time.
const WAIT_MS: u64 = 60_000;
/// The interval of `progress_notify`. A wait can end a little early.
const PROGRESS_MS: u64 = 5_000;
const EARLY_MS_MAX: u64 = 500;
/// The size of the events in a fragment, unless one event is larger.
const FRAGMENT_BYTES_MAX: usize = (3 << 19) - 128;
/// The bytes that frame an event in its response.
const EVENT_FRAME_BYTES: usize = 4;

pub(super) struct Watcher {
    pub id: i64,
    pub reader: keyspace::Watcher,
    /// Ends the wait of its read.
    pub interrupt: Rc<Notify>,
    /// The revision that the client has asked for, or 0.
    pub start: Version,
    wants_puts: bool,
    wants_removals: bool,
    wants_fragments: bool,
    /// When it was last sent something, if it wants to hear of progress.
    heard_ms: Option<u64>,
}

/// A watcher with the result of its read.
pub(super) type Read = (Box<Watcher>, Result<Batch, Error>);

impl Watcher {
    pub(super) fn new(id: i64, reader: keyspace::Watcher, request: &WatchCreateRequest) -> Box<Watcher> {
        Box::new(Watcher {
            id,
            reader,
            interrupt: Rc::default(),
            start: requests::version(request.start_revision),
            wants_puts: request.filters().all(|filter| filter != FilterType::Noput),
            wants_removals: request.filters().all(|filter| filter != FilterType::Nodelete),
            wants_fragments: request.fragment,
            heard_ms: request.progress_notify.then(|| runtime::now().mono_ms),
        })
    }

    /// `turns` limits the reads of a stream that reserve memory.
    pub(super) async fn read(mut self: Box<Self>, waits: bool, turns: Rc<Semaphore>) -> Read {
        let _turn = if self.reader.is_behind() { turns.acquire().await.ok() } else { None };
        let until_progress = |heard_ms: u64| (heard_ms + PROGRESS_MS).saturating_sub(runtime::now().mono_ms);
        let wait_ms = self.heard_ms.map_or(WAIT_MS, until_progress).max(EARLY_MS_MAX);
        let batch = self.reader.read(if waits { wait_ms } else { 0 }, self.interrupt.notified()).await;
        // A node that is cut off ends each wait at once.
        if batch.as_ref().is_err_and(|error| *error.plain() == Error::NoLeader) {
            runtime::sleep(super::WAIT_MAX).await;
        }
        (self, batch)
    }

    /// Returns the responses with some events, or with progress if that is due. The watcher must have
    /// all events up to the header's revision then.
    pub(super) fn responses(&mut self, header: Header, mut events: Vec<Event>) -> Vec<WatchResponse> {
        events.retain(|event| if event.is_removal() { self.wants_removals } else { self.wants_puts });
        let now_ms = runtime::now().mono_ms;
        let is_due = self.heard_ms.is_some_and(|heard_ms| now_ms + EARLY_MS_MAX >= heard_ms + PROGRESS_MS);
        if events.is_empty() && !is_due {
            return Vec::new();
        }
        self.heard_ms = self.heard_ms.map(|_| now_ms);
        if requests::version(header.revision) < self.start {
            return Vec::new();
        }
        let empty = || WatchResponse { header: Some(header), watch_id: self.id, ..WatchResponse::default() };
        let (mut responses, mut last, mut bytes) = (Vec::new(), empty(), 0);
        for event in events.into_iter().map(message) {
            let size = if self.wants_fragments { event.encoded_len() + EVENT_FRAME_BYTES } else { 0 };
            if bytes > 0 && bytes + size > FRAGMENT_BYTES_MAX {
                responses.push(WatchResponse { fragment: true, ..last });
                (last, bytes) = (empty(), 0);
            }
            bytes += size;
            last.events.push(event);
        }
        responses.push(last);
        responses
    }
}

fn message(event: Event) -> api::Event {
    let kind = if event.is_removal() { EventType::Delete } else { EventType::Put };
    api::Event { r#type: kind.into(), kv: Some(key_value(event.new)), prev_kv: event.previous.map(key_value) }
}
