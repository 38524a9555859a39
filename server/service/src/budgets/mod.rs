//! The limits on memory and concurrency for a node, a client and a call, in all protocols.
//!
//! A protocol registers each client ([`Budgets::connect`]), serves every call through a
//! [`Call`](crate::Call), and keeps an [`Outgoing`] for each reply until its transport has sent it.
//! This is all that a protocol needs to respect the limits.
//!
//! - [`budget`] is an amount that many calls share;
//! - [`settings`] has the limits and their options;
//! - [`client`] has the budgets of one connection, and [`in_transit`] the guards for its data in
//!   transit;
//! - [`Budgets::change`] applies a reloaded configuration, also to connected clients;
//! - [`unfinished`] finds stalled clients, which keep others waiting;
//! - this file has the budgets that all clients of a node share.

pub mod budget;
pub mod client;
mod counts;
pub mod in_transit;
pub mod settings;
mod unfinished;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use drey_core::operation::LimitStatus;
use drey_io::mailbox::{ReplySender, reply};
use drey_io::runtime;

use budget::Budget;
use counts::Counts;
use settings::Limits;
use unfinished::StallCheck;

pub use client::{Client, Closed};
pub use in_transit::Outgoing;
pub use settings::Settings;

/// The minimum time between two checks for stalled clients.
const STALLED_CHECK_INTERVAL_MS: u64 = 1_000;

/// The minimum time between two surveys of the clients for the status. There may be thousands of
/// clients.
const SURVEY_INTERVAL_MS: u64 = 100;

/// A node's budgets. There is one instance for all executors and protocols.
#[derive(Debug)]
pub struct Budgets {
    pub(crate) limits: Limits,
    pub(crate) requests: Budget,
    pub(crate) replies: Budget,
    /// Large writes in progress. All writes of a group go through one log in order, so this limits
    /// how much data a small write has to wait for.
    pub(crate) writes: Budget,
    /// The number of calls that clients have leased.
    pub(crate) calls: AtomicU64,
    /// The number of requests that wait for memory.
    pub(crate) waiting: AtomicU64,
    clients: Mutex<Clients>,
    checked_ms: AtomicU64,
    closed: AtomicU64,
}

#[derive(Debug, Default)]
struct Clients {
    connected: BTreeMap<u64, Connected>,
    last: u64,
    /// The allowed origins of web pages, for clients that connect from now on.
    cors_origins: Arc<[String]>,
    /// The highest use of each limit by a single client, with the time of the survey.
    maxima: Option<(u64, Maxima)>,
}

/// The highest numbers of calls, scans, watches, request bytes and reply bytes that a single client
/// has.
type Maxima = [u64; 5];

impl Clients {
    fn maxima(&mut self, now_ms: u64) -> Maxima {
        if let Some((at_ms, maxima)) = self.maxima
            && now_ms < at_ms + SURVEY_INTERVAL_MS
        {
            return maxima;
        }
        let mut maxima = Maxima::default();
        for Connected { counts, .. } in self.connected.values() {
            let budgets = [&counts.scans, &counts.watches, &counts.requests, &counts.replies].map(Budget::taken);
            let held = std::iter::once(counts.calls.load(Relaxed)).chain(budgets);
            maxima.iter_mut().zip(held).for_each(|(most, held)| *most = held.max(*most));
        }
        self.maxima = Some((now_ms, maxima));
        maxima
    }
}

/// A connected client, as seen from other executors.
#[derive(Debug)]
struct Connected {
    counts: Arc<Counts>,
    check: StallCheck,
    close: Option<ReplySender<()>>,
}

impl Budgets {
    /// Creates the budgets of a node, with nothing in use.
    pub fn new(settings: &Settings) -> Arc<Budgets> {
        let limits = Limits::new(settings);
        Arc::new(Budgets {
            requests: Budget::of_bytes(limits.request_bytes.max()),
            replies: Budget::of_bytes(limits.reply_bytes.max()),
            writes: Budget::of_bytes(limits.write_queue_bytes.max()),
            limits,
            calls: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            clients: Mutex::new(Clients { cors_origins: settings.cors_origins.clone().into(), ..Clients::default() }),
            checked_ms: AtomicU64::new(0),
            closed: AtomicU64::new(0),
        })
    }

    /// Changes all limits, also for connected clients. A lower limit applies once the excess was
    /// returned. Changed origins of web pages apply to new connections.
    pub fn change(&self, settings: &Settings) {
        self.limits.change(settings);
        let limits = &self.limits;
        self.requests.resize(limits.request_bytes.max());
        self.replies.resize(limits.reply_bytes.max());
        self.writes.resize(limits.write_queue_bytes.max());
        let mut clients = self.clients();
        clients.cors_origins = settings.cors_origins.clone().into();
        clients.connected.values().for_each(|client| client.counts.resize(limits));
    }

    /// Registers a client. When the future completes, the client's connection must be closed.
    pub fn connect(self: &Arc<Self>) -> (Rc<Client>, Closed) {
        let (close, closed) = reply();
        let mut clients = self.clients();
        let counts = Arc::new(Counts::new(&self.limits));
        let cors_origins = Arc::clone(&clients.cors_origins);
        clients.last += 1;
        let number = clients.last;
        let connected = Connected { counts: Arc::clone(&counts), check: StallCheck::default(), close: Some(close) };
        clients.connected.insert(number, connected);
        (Rc::new(Client::new(Arc::clone(self), counts, number, cors_origins)), closed)
    }

    pub(crate) fn disconnect(&self, number: u64) {
        self.clients().connected.remove(&number);
    }

    /// Returns whether other clients can return parts of this budget. Only the client itself can
    /// free its own budget, and only the shards can finish large writes.
    pub(crate) fn is_held_by_clients(&self, budget: &Budget) -> bool {
        [&self.requests, &self.replies].into_iter().any(|common| std::ptr::eq(common, budget))
    }

    /// Closes the clients that do not continue their transfers. Call this when a budget that
    /// clients hold is exhausted. It checks at most once a second.
    pub(crate) fn close_stalled(&self) {
        self.close_stalled_at(runtime::now().mono_ms);
    }

    fn close_stalled_at(&self, now_ms: u64) {
        let checked_ms = self.checked_ms.load(Relaxed);
        if now_ms < checked_ms + STALLED_CHECK_INTERVAL_MS
            || self.checked_ms.compare_exchange(checked_ms, now_ms, Relaxed, Relaxed).is_err()
        {
            return;
        }
        for client in self.clients().connected.values_mut() {
            if client.check.is_stalled(&client.counts.unfinished, now_ms)
                && let Some(close) = client.close.take()
            {
                // The client may have disconnected already.
                let _ = close.send(());
                if self.closed.fetch_add(1, Relaxed).is_power_of_two() {
                    tracing::warn!(
                        "closed a client that did not continue its calls, because others wait for its resources"
                    );
                }
            }
        }
    }

    /// Returns the state of all limits. For limits per client, this is the use of the client that
    /// uses most.
    pub fn status(&self) -> Vec<LimitStatus> {
        let [calls, scans, watches, requests, replies] = self.clients().maxima(runtime::now().mono_ms);
        let limits = &self.limits;
        vec![
            limits.calls.status(self.calls.load(Relaxed)),
            limits.client_calls.status(calls),
            limits.client_scans.status(scans),
            limits.client_watches.status(watches),
            limits.request_bytes.status(self.requests.taken()),
            limits.client_request_bytes.status(requests),
            limits.call_request_bytes.status(0),
            limits.write_queue_bytes.status(self.writes.taken()),
            limits.reply_bytes.status(self.replies.taken()),
            limits.client_reply_bytes.status(replies),
            limits.call_reply_bytes.status(0),
        ]
    }

    fn clients(&self) -> std::sync::MutexGuard<'_, Clients> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures_lite::future::{block_on, poll_once};

    use unfinished::STALLED_MS_MAX;

    fn budgets(max_calls: u32) -> Arc<Budgets> {
        Budgets::new(&Settings { max_calls, ..Settings::default() })
    }

    #[test]
    fn each_client_can_always_make_some_calls() {
        let budgets = budgets(64);
        let (greedy, _closed) = budgets.connect();
        let calls: Vec<_> = std::iter::from_fn(|| greedy.begin().ok()).collect();
        assert_eq!(calls.len(), 16 + 64);
        let refused = greedy.begin().unwrap_err().to_string();
        assert!(refused.contains("--max-calls"), "{refused}");
        let (other, _closed) = budgets.connect();
        let few: Vec<_> = std::iter::from_fn(|| other.begin().ok()).collect();
        assert_eq!(few.len(), 16);
        let status = budgets.status();
        assert_eq!((status[0].used, status[0].refused, status[1].used), (64, 3, 80));
        drop((calls, greedy));
        assert!(other.begin().is_ok(), "what the other had is free again");
    }

    #[test]
    fn an_idle_client_holds_no_calls() {
        let budgets = budgets(64);
        let (client, _closed) = budgets.connect();
        let calls: Vec<_> = (0..17).map(|_| client.begin().unwrap()).collect();
        assert_eq!(budgets.status()[0].used, 32);
        drop(calls);
        assert_eq!(budgets.status()[0].used, 0);
    }

    #[test]
    fn only_stalled_clients_are_closed() {
        let start_ms = runtime::now().mono_ms;
        let budgets = budgets(64);
        let connect = || {
            let (client, closed) = budgets.connect();
            let reply = Outgoing::part(Bytes::from_static(b"reply"), &client, None);
            (client, closed, reply)
        };
        let (stalled, mut stalled_closed, _unread) = connect();
        let (_reading, mut reading_closed, unread) = connect();
        let (_idle, mut idle_closed) = budgets.connect();
        budgets.close_stalled_at(start_ms + STALLED_MS_MAX);
        assert!(block_on(poll_once(&mut stalled_closed)).is_none(), "this is the first check of its transfers");
        drop(unread);
        drop(Outgoing::part(Bytes::from_static(b"another"), &stalled, None));
        budgets.close_stalled_at(start_ms + 2 * STALLED_MS_MAX);
        assert_eq!(block_on(poll_once(&mut stalled_closed)), Some(Ok(())));
        assert!(block_on(poll_once(&mut reading_closed)).is_none());
        assert!(block_on(poll_once(&mut idle_closed)).is_none());
    }
}
