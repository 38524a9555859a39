//! Sends the notifications of changed keys to a subscriber.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::name::BucketName;
use drey_service::{Call, TimeSlice};

use super::bucket_watch::BucketWatch;
use crate::connection::output::Connection;
use crate::feed::{Event, Followed};
use crate::value::{Protocol, Value};

/// Operators name this target in `--log-level`, so it does not follow the folders.
const LOG_TARGET: &str = "drey_redis::subscriptions::notifications";

/// Messages are made in parts. No further change joins one that has this size, or took this long.
const PART_BYTES: usize = 8 << 10;
const PART_TIME: Duration = Duration::from_micros(200);

/// The changes of keys that a connection has subscribed to.
#[derive(Default)]
pub(super) struct Notifications {
    /// The watches. The one that waits longest for its turn is the first.
    pub watches: VecDeque<BucketWatch>,
    unsent: Option<Unsent>,
    /// Messages that wait for memory.
    made: Vec<Value>,
}

/// Changes whose messages were not made yet.
struct Unsent {
    bucket: BucketName,
    events: std::vec::IntoIter<Event>,
    call: Call,
}

impl Notifications {
    /// Sends messages about changes. Returns only if the connection must end, because the client
    /// has lost the permission to read a bucket. Continues where it was if it is called again.
    pub(super) async fn send(&mut self, call: &Call, connection: &Connection, protocol: Protocol) -> io::Result<usize> {
        let mut slice = TimeSlice::begin();
        loop {
            while let Some(Unsent { bucket, events, call }) = &mut self.unsent {
                if !self.made.is_empty() {
                    // There can be many messages about one change.
                    connection.wait_for_room().await;
                    if call.reserve_part(self.made.iter().map(Value::bytes).sum()).await.is_ok() {
                        connection.push(call, protocol, &std::mem::take(&mut self.made));
                    }
                    continue;
                }
                match self.watches.iter().find(|watch| watch.listener.bucket == *bucket) {
                    Some(watch) if events.len() > 0 => self.made = make_part(watch, events),
                    _ => self.unsent = None,
                }
                slice.yield_if_used().await;
            }
            connection.wait_until_sent().await;
            match self.next(call).await {
                Ok(unsent) => self.unsent = Some(unsent),
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "a Redis subscriber is disconnected");
                    return Ok(0);
                }
            }
        }
    }

    /// Takes the messages that wait now.
    pub(super) fn take_messages(&mut self) -> Vec<Value> {
        std::mem::take(&mut self.made)
    }

    /// Waits for the next changes of any bucket.
    async fn next(&mut self, call: &Call) -> Result<Unsent, Error> {
        poll_fn(|context| {
            for place in 0..self.watches.len() {
                let watch = &mut self.watches[place];
                let Poll::Ready(next) = watch.listener.poll_next(call, context) else { continue };
                // As in Redis, a subscriber does not learn that changes are missing.
                let Followed::Events(events) = next? else {
                    context.waker().wake_by_ref();
                    continue;
                };
                let call = call.new_part(drey_service::TIMEOUT_DEFAULT_MS);
                let unsent = Unsent { bucket: watch.listener.bucket.clone(), events: events.into_iter(), call };
                // The others come first in the next turn.
                if let Some(watch) = self.watches.remove(place) {
                    self.watches.push_back(watch);
                }
                return Poll::Ready(Ok(unsent));
            }
            Poll::Pending
        })
        .await
    }
}

/// Returns the messages about the next events.
fn make_part(watch: &BucketWatch, events: impl Iterator<Item = Event>) -> Vec<Value> {
    let (began, mut messages, mut bytes) = (Instant::now(), Vec::new(), 0);
    for event in events {
        let before = messages.len();
        watch.add_messages(&event, &mut messages);
        bytes += messages[before..].iter().map(Value::bytes).sum::<usize>();
        if bytes >= PART_BYTES || began.elapsed() >= PART_TIME {
            break;
        }
    }
    messages
}
