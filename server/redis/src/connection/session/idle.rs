//! What a session does while it waits for a request, or for elements.

use std::io;

use bytes::Bytes;
use drey_service::Call;
use futures_lite::future;

use super::Session;
use crate::commands::invocation;
use crate::connection::batch::Batch;
use crate::connection::blocking::{self, Interruption};
use crate::connection::output::Connection;
use crate::connection::tracking::{self, Tracking};
use crate::hub::{SENTINEL_CHANNELS, Subscription};
use crate::notices::{Notice, Notices, Switch};
use crate::value::{Protocol, Value};

impl Session {
    /// Receives data from the client. Until some arrives, sends notifications. Returns 0 when the
    /// connection must end.
    pub(crate) async fn read(&mut self, call: &Call, connection: &Connection, space: &mut [u8]) -> io::Result<usize> {
        loop {
            let Session { notices, subscriptions, tracking, monitor, protocol, .. } = self;
            let noticed = async { Err(notices.next().await) };
            let reading = connection.read(space);
            let woken = if subscriptions.is_none() && tracking.is_none() && monitor.is_none() {
                future::or(noticed, async { Ok(reading.await) }).await
            } else {
                let subscribed = async {
                    match subscriptions {
                        Some(subscriptions) => subscriptions.send(call, connection, *protocol).await,
                        None => future::pending().await,
                    }
                };
                let tracked = async {
                    send_invalidations(tracking, call, connection, *protocol).await;
                    Ok(0)
                };
                let monitored = async {
                    match monitor {
                        Some(monitor) => monitor.send(call, connection, *protocol).await,
                        None => future::pending().await,
                    }
                    Ok(0)
                };
                let sending = Box::pin(future::or(future::or(subscribed, future::or(tracked, monitored)), reading));
                future::or(noticed, async { Ok(sending.await) }).await
            };
            match woken {
                Ok(received) => return received,
                Err(Notice::Close) => return Ok(0),
                Err(Notice::Unblock { .. }) => {}
                Err(Notice::Switch(switch)) => self.announce(call, connection, &switch),
                // In RESP2, only a subscriber can tell it from a reply.
                Err(Notice::Invalidation(_)) if self.protocol == Protocol::Resp2 && self.subscriptions.is_none() => {}
                Err(Notice::Invalidation(keys)) => {
                    connection.push(call, self.protocol, [&tracking::invalidation(keys, self.protocol)]);
                    // The sender waits for a client that reads slowly.
                    connection.wait_for_room().await;
                }
            }
        }
    }

    fn announce(&self, call: &Call, connection: &Connection, Switch { old, new, names }: &Switch) {
        let Some(subscriptions) = &self.subscriptions else { return };
        let [switched, down] = SENTINEL_CHANNELS.map(Bytes::from);
        let names = names.iter().chain(self.service.iter().filter(|own| !names.contains(own)));
        let texts = |name| [(&down, format!("master {name} {old}")), (&switched, format!("{name} {old} {new}"))];
        for (channel, text) in names.flat_map(texts) {
            let text = Bytes::from(text);
            let message = |subscription: &Subscription| subscription.message(channel, &text);
            let messages: Vec<Value> = subscriptions.matching(channel).map(message).collect();
            connection.push(call, self.protocol, &messages);
        }
    }

    /// Runs a request that may wait for elements.
    pub(crate) async fn block(&mut self, call: &Call, request: &[Bytes], connection: &Connection) {
        let Ok(invocation) = invocation(request) else { return };
        self.has_popped |= invocation.command.is_pop();
        let Session { bucket, protocol, notices, tracking, registration, .. } = self;
        let invocations = &[invocation];
        if let Some(tracking) = tracking {
            tracking.before(call, bucket, invocations, true).await;
        }
        let batch = Batch {
            bucket,
            protocol: *protocol,
            invocations,
            watched: None,
            is_merged: false,
            script_reads: None,
            unsent_pops: connection.unsent_pops(),
            follows_pop: false,
        };
        let tracked = async {
            send_invalidations(tracking, call, connection, *protocol).await;
            Interruption::Close
        };
        let interrupted = future::or(interruption(notices, call, connection, *protocol), tracked);
        registration.change(|client| client.is_blocked = true);
        self.has_ended = !blocking::run(call, batch, connection, interrupted).await;
        self.registration.change(|client| client.is_blocked = false);
        self.end_request(connection);
    }
}

/// Returns only if the connection must end.
async fn send_invalidations(
    tracking: &mut Option<Box<Tracking>>,
    call: &Call,
    connection: &Connection,
    protocol: Protocol,
) {
    match tracking {
        Some(tracking) => tracking.send(call, connection, protocol).await,
        None => future::pending().await,
    }
}

async fn interruption(notices: &mut Notices, call: &Call, connection: &Connection, protocol: Protocol) -> Interruption {
    loop {
        match notices.next().await {
            Notice::Close => return Interruption::Close,
            Notice::Unblock { fails } => return Interruption::Unblock { fails },
            Notice::Invalidation(keys) if protocol == Protocol::Resp3 => {
                connection.push(call, protocol, [&tracking::invalidation(keys, protocol)]);
                connection.wait_for_room().await;
            }
            Notice::Invalidation(_) | Notice::Switch(_) => {}
        }
    }
}
