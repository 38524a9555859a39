//! Watchers of disjoint ranges of keys, which count their changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use drey_load::Error;
use drey_load::grpc::{Access, CallError, Link, Messages, write_message};
use drey_load::keys::write_key;
use drey_load::protocol::drey::{KeyRange, WATCH, WatchEvents, WatchRequest};
use prost::Message;
use tokio::task::JoinSet;

/// The number of watches on a connection. drey serves up to 1,024 by default.
const WATCHES_PER_CONNECTION: usize = 500;

/// Running watchers. They stop when this is dropped.
pub(super) struct Watchers {
    _tasks: JoinSet<()>,
    changes: Arc<AtomicU64>,
}

impl Watchers {
    /// Starts `count` watchers, spread evenly over the nodes. Together, they watch the first
    /// `key_count` keys. Returns when all watches have begun.
    pub(super) async fn start(endpoints: &[String], count: usize, key_count: u64) -> Result<Self, Error> {
        let mut links = Vec::new();
        for endpoint in endpoints.iter().cycle().take(endpoints.len().max(count.div_ceil(WATCHES_PER_CONNECTION))) {
            let link = Link::connect(endpoint, &Access::default()).await;
            links.push(link.map_err(|source| Error::Connect { endpoint: endpoint.clone(), source })?);
        }
        let first_key = |number: usize| key(key_count * number as u64 / count as u64);
        let (mut tasks, changes) = (JoinSet::new(), Arc::new(AtomicU64::new(0)));
        for (number, link) in (0..count).zip(links.iter().cycle()) {
            let mut stream = Watch::start(link, first_key(number), first_key(number + 1)).await?;
            let changes = Arc::clone(&changes);
            tasks.spawn(async move {
                // An error shows as missing changes in the table.
                while let Ok(count) = stream.next().await {
                    changes.fetch_add(count as u64, Ordering::Relaxed);
                }
            });
        }
        Ok(Self { _tasks: tasks, changes })
    }

    /// Returns the number of changes that have arrived at all watchers.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

/// Returns the key with this number.
pub(super) fn key(number: u64) -> Vec<u8> {
    let mut key = Vec::new();
    write_key(number, &mut key);
    key
}

/// A watch of a range of keys.
pub(super) struct Watch(Messages);

impl Watch {
    /// Starts a watch, and waits until it has begun.
    pub(super) async fn start(link: &Link, start: Vec<u8>, end: Vec<u8>) -> Result<Self, Error> {
        let request = WatchRequest { bucket: String::new(), range: KeyRange { start, end } };
        let body = write_message(&request, &mut BytesMut::new());
        let stream = link.connection().await.stream(link.request(WATCH), body).await;
        let mut watch = Self(stream.map_err(failed)?);
        watch.next().await.map_err(failed)?;
        Ok(watch)
    }

    /// Waits for the next message, and returns the number of its changes.
    pub(super) async fn next(&mut self) -> Result<usize, CallError> {
        let message: Bytes = self.0.next().await?;
        let events = WatchEvents::decode(message).map_err(|error| CallError::Malformed(error.to_string()))?;
        Ok(events.events.len())
    }
}

pub(super) fn failed(source: CallError) -> Error {
    Error::Call { endpoint: "a node".to_owned(), what: WATCH, source }
}
