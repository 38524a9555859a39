//! Sends published messages to a subscriber.

use std::io;

use drey_core::system::Permission;
use drey_service::budgets::client::SMALL_REPLY_BYTES_MAX;
use drey_service::{Call, TimeSlice};
use futures_lite::future;

use crate::access::channels::may_receive;
use crate::connection::output::Connection;
use crate::hub::{Delivery, Subscriber, Subscription};
use crate::value::{Protocol, Value};

/// Operators name this target in `--log-level`, so it does not follow the folders.
const LOG_TARGET: &str = "drey_redis::subscriptions::messages";

/// Messages leave their queue in parts of this size, each when the one before was sent.
const PART_BYTES: usize = 64 << 10;

impl Subscriber {
    /// Sends messages. Returns only if the connection must end.
    pub(super) async fn send_messages(
        &mut self,
        call: &Call,
        connection: &Connection,
        protocol: Protocol,
    ) -> io::Result<usize> {
        let mut slice = TimeSlice::begin();
        loop {
            let overflowed = async {
                while !self.queue().has_overflowed() {
                    self.changed().await;
                }
            };
            future::or(connection.wait_until_sent(), overflowed).await;
            if self.queue().has_overflowed() {
                tracing::warn!(target: LOG_TARGET, "disconnected a Redis subscriber that reads its messages too slowly");
                return Err(io::Error::other("the subscriber reads too slowly"));
            }
            // Each subscriber gets a copy of a message. A large one is a part of its own, with a reservation.
            if call.reserve_part(self.queue().next_bytes().unwrap_or(0)).await.is_err() {
                continue;
            }
            let mut bytes = 0;
            while bytes < PART_BYTES
                && self.queue().next_bytes().is_some_and(|next| bytes == 0 || next <= SMALL_REPLY_BYTES_MAX)
                && let Some(delivery) = self.queue().pop()
            {
                let Some(message) = delivery.value(call) else {
                    if call.restrictions(&delivery.message.bucket).is_none() {
                        return Ok(0);
                    }
                    // It has this channel only in another bucket.
                    bytes += Value::FRAME_BYTES;
                    continue;
                };
                bytes += message.bytes();
                connection.push(call, protocol, [&message]);
            }
            match bytes {
                0 if self.queue().has_overflowed() => {}
                0 => self.changed().await,
                _ => slice.yield_if_used().await,
            }
        }
    }

    /// Takes the messages that wait now.
    pub(super) fn take_messages(&self, call: &Call) -> Vec<Value> {
        (0..self.queue().len()).filter_map(|_| self.queue().pop()?.value(call)).collect()
    }
}

impl Delivery {
    /// Returns the message, unless the client has lost its permission.
    fn value(&self, call: &Call) -> Option<Value> {
        let is_allowed = match call.restrictions(&self.message.bucket) {
            Some(rights) => may_receive(&rights, &self.message.channel),
            None => call.may(Permission::Read, &self.message.bucket).is_ok(),
        };
        is_allowed.then(|| self.subscription.message(&self.message.channel, &self.message.text))
    }
}

impl Subscription {
    /// Returns a message for the client with this subscription.
    pub(crate) fn message(&self, channel: &bytes::Bytes, text: &bytes::Bytes) -> Value {
        let (channel, text) = (Value::Bytes(channel.clone()), Value::Bytes(text.clone()));
        Value::Push(match self {
            Subscription::Channel(_) => vec![Value::text("message"), channel, text],
            Subscription::Shard(_) => vec![Value::text("smessage"), channel, text],
            Subscription::Pattern(_) => vec![Value::text("pmessage"), Value::Bytes(self.name().clone()), channel, text],
        })
    }
}
