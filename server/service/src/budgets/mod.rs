//! The limits on memory and concurrency for a node, an identity, a client and a call, in all protocols.
//!
//! A protocol registers each client ([`Budgets::connect`]), serves every call through a
//! [`Call`](crate::Call), and keeps an [`Outgoing`] for each reply until its transport has sent it.
//! This is all that a protocol needs to respect the limits.
//!
//! - [`budget`] is an amount that many calls share;
//! - [`settings`] has the limits and their options, which the node's memory budget may reduce;
//! - [`script_time`] has the time limit of scripts;
//! - [`shares`] has the part of each budget that one identity can take, and [`reserve`] takes from
//!   all three levels;
//! - [`client`] has the budgets of one connection, and [`in_transit`] the guards for its data in
//!   transit;
//! - [`Budgets::change`] applies a reloaded configuration, also to connected clients;
//! - [`transaction`] has the memory of `MULTI`;
//! - [`turns`] shares the time of an executor among identities;
//! - [`unfinished`] finds stalled clients, which keep others waiting;
//! - this file has the budgets that all clients of a node share.

pub mod budget;
pub mod client;
mod counts;
pub mod etcd_limits;
pub mod in_transit;
pub mod reserve;
pub mod script_time;
pub mod settings;
mod shares;
#[cfg(test)]
mod tests;
pub mod transaction;
mod turns;
mod unfinished;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use drey_core::limits::{REQUESTS_PENDING_MAX, TASKS_PENDING_BYTES_MAX, WATCHES_WAITING_MAX};
use drey_core::operation::LimitStatus;
use drey_node::mailbox::{ReplySender, reply};
use drey_node::memory::MemoryPlan;
use drey_node::runtime;

use budget::{Budget, Limit};
use counts::Counts;
use etcd_limits::EtcdLimits;
pub(crate) use reserve::USUAL_BYTES_MAX;
use script_time::SCRIPT_TIME_DEFAULT;
use settings::Limits;
pub(crate) use shares::Tenant;
use shares::{Share, Usage};
use unfinished::StallCheck;

pub use client::{Client, Closed};
pub use in_transit::Outgoing;
pub use settings::Settings;
pub use shares::{Held, Resource};
pub use turns::InTurns;

/// The maximum number of requests of all clients that wait for memory. The first part of each one
/// fills its flow-control window.
const WAITING_MAX: u64 = 128;

/// The maximum size of the published messages that wait, however much memory there is.
const MESSAGE_BYTES_MAX: u64 = 256 << 20;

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
    /// Oversized writes and tasks in progress. They take several times their size on each member.
    oversized: Budget,
    oversized_transactions: Budget,
    /// The number of calls that clients have leased.
    pub(crate) calls: AtomicU64,
    /// Large tasks that wait or run, and their limit.
    tasks: Budget,
    task_bytes: Limit,
    /// The decoded operations of requests.
    items: Budget,
    pub(crate) memory: MemoryPlan,
    resources: [Limit; Resource::ALL.len()],
    usage: Usage,
    shares: Mutex<BTreeMap<Tenant, Weak<Share>>>,
    clients: Mutex<Clients>,
    script_time_limit_ms: AtomicU64,
    etcd_limits: OnceLock<EtcdLimits>,
    /// `--consul-datacenter`.
    pub(crate) datacenter: OnceLock<String>,
    /// Returns whether the rules of a Redis user allow any command that writes.
    pub(crate) allows_writes: OnceLock<fn(&[String]) -> bool>,
    pub(crate) access: OnceLock<crate::access::AccessSettings>,
    /// The records of the node's calls.
    pub(crate) records: OnceLock<Arc<crate::live::records::Records>>,
    /// The number of the next watcher of a keyspace.
    pub(crate) next_watcher: AtomicU64,
    checked_ms: AtomicU64,
    closed: AtomicU64,
}

/// The values of `--cors-origin` and `--allow-host`.
#[derive(Debug, Default)]
struct WebNames {
    origins: Vec<String>,
    hosts: Vec<String>,
}

#[derive(Debug, Default)]
struct Clients {
    connected: BTreeMap<u64, Connected>,
    last: u64,
    /// The names for clients that connect from now on.
    web_names: Arc<WebNames>,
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
    /// Creates the budgets of a node, with nothing in use. They fit into [`drey_node::memory_budget`].
    pub fn new(settings: &Settings) -> Arc<Budgets> {
        Budgets::within(settings, MemoryPlan::current())
    }

    fn within(settings: &Settings, memory: MemoryPlan) -> Arc<Budgets> {
        let task_bytes = memory.task_bytes().min(TASKS_PENDING_BYTES_MAX as u64);
        let budgets = Budgets {
            limits: Limits::new(settings),
            requests: Budget::of_bytes(0),
            replies: Budget::of_bytes(0),
            writes: Budget::of_bytes(0),
            oversized: Budget::of_bytes(memory.oversized_bytes()),
            oversized_transactions: Budget::of_count(1),
            calls: AtomicU64::new(0),
            tasks: Budget::of_bytes(task_bytes),
            task_bytes: Limit::new("task_bytes", "--memory", task_bytes),
            items: Budget::of_bytes(memory.task_bytes()),
            memory,
            resources: Resource::ALL.map(Resource::limit),
            usage: Usage::default(),
            shares: Mutex::default(),
            clients: Mutex::default(),
            script_time_limit_ms: AtomicU64::new(SCRIPT_TIME_DEFAULT.as_millis() as u64),
            etcd_limits: OnceLock::new(),
            datacenter: OnceLock::new(),
            allows_writes: OnceLock::new(),
            access: OnceLock::new(),
            records: OnceLock::new(),
            next_watcher: AtomicU64::new(0),
            checked_ms: AtomicU64::new(0),
            closed: AtomicU64::new(0),
        };
        let three_quarters = |max: usize| max as u64 / 4 * 3;
        for (resource, max) in [
            (Resource::HeldBytes, memory.held_bytes()),
            (Resource::MessageBytes, memory.message_bytes().min(MESSAGE_BYTES_MAX)),
            (Resource::BufferBytes, memory.buffer_bytes()),
            (Resource::WindowBytes, memory.window_bytes()),
            (Resource::WaitingRequests, WAITING_MAX),
            (Resource::Watches, three_quarters(WATCHES_WAITING_MAX)),
            // The first client with an identity finds out the node's limit.
            (Resource::Connections, drey_node::open_files::CLIENTS_DEFAULT as u64),
        ] {
            budgets.limit_of(resource).set_max(max);
        }
        budgets.change(settings);
        Arc::new(budgets)
    }

    /// Changes all limits, also for connected clients. A lower limit applies once the excess was
    /// returned. Changed origins and host names apply to new connections.
    pub fn change(&self, settings: &Settings) {
        self.limits.change_within(settings, self.memory);
        let limits = &self.limits;
        self.requests.resize(limits.request_bytes.max());
        self.replies.resize(limits.reply_bytes.max());
        self.writes.resize(limits.write_queue_bytes.max());
        let calls = u64::from(settings.max_calls).max(REQUESTS_PENDING_MAX as u64);
        self.limit_of(Resource::Calls).set_within(calls / 4 * 3, self.memory.calls() / 4 * 3);
        self.all_shares().iter().for_each(|share| share.resize());
        let mut clients = self.clients();
        clients.web_names =
            WebNames { origins: settings.cors_origins.clone(), hosts: settings.allowed_hosts.clone() }.into();
        clients.connected.values().for_each(|client| client.counts.resize(limits));
    }

    /// Registers a client. When the future completes, the client's connection must be closed.
    pub fn connect(self: &Arc<Self>) -> (Rc<Client>, Closed) {
        let (close, closed) = reply();
        let share = self.share(Tenant::Everybody);
        let mut clients = self.clients();
        let counts = Arc::new(Counts::new(&self.limits, share));
        let web_names = Arc::clone(&clients.web_names);
        clients.last += 1;
        let number = clients.last;
        let connected = Connected { counts: Arc::clone(&counts), check: StallCheck::default(), close: Some(close) };
        clients.connected.insert(number, connected);
        (Rc::new(Client::new(Arc::clone(self), counts, number, web_names)), closed)
    }

    pub(crate) fn disconnect(&self, number: u64) {
        self.clients().connected.remove(&number);
    }

    /// Closes the connection of a client that exceeds a limit.
    fn close(&self, number: u64) {
        let close = self.clients().connected.get_mut(&number).and_then(|client| client.close.take());
        if close.is_some_and(|close| close.send(()).is_ok()) {
            tracing::warn!("closed a client with too many unread replies, or whose identity has too many connections");
        }
    }

    fn limit_of(&self, resource: Resource) -> &Limit {
        &self.resources[resource as usize]
    }

    fn share(self: &Arc<Self>, tenant: Tenant) -> Arc<Share> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(Share::new(tenant, Arc::clone(self)));
            shares.retain(|_, share| share.strong_count() > 0);
            shares.insert(tenant, Arc::downgrade(&share));
            share
        })
    }

    fn all_shares(&self) -> Vec<Arc<Share>> {
        self.shares.lock().unwrap_or_else(PoisonError::into_inner).values().filter_map(Weak::upgrade).collect()
    }

    /// Closes the clients that do not continue their transfers: all, or those of one identity. Call
    /// this when a budget that these clients hold is exhausted. It checks at most once a second.
    fn close_stalled(&self, of: Option<&Share>) {
        self.close_stalled_at(of, runtime::now().mono_ms);
    }

    fn close_stalled_at(&self, of: Option<&Share>, now_ms: u64) {
        let checked = of.map_or(&self.checked_ms, |share| &share.checked_ms);
        let checked_ms = checked.load(Relaxed);
        if now_ms < checked_ms + STALLED_CHECK_INTERVAL_MS
            || checked.compare_exchange(checked_ms, now_ms, Relaxed, Relaxed).is_err()
        {
            return;
        }
        for client in self.clients().connected.values_mut() {
            if of.is_some_and(|share| share.tenant != client.counts.share().tenant) {
                continue;
            }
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

    /// Returns the state of all limits. For limits per client or identity, this is the use of the one
    /// that uses most.
    pub fn status(&self) -> Vec<LimitStatus> {
        let [calls, scans, watches, requests, replies] = self.clients().maxima(runtime::now().mono_ms);
        let limits = &self.limits;
        let mut status = vec![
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
            self.task_bytes.status(self.tasks.taken()),
        ];
        let shares = self.all_shares();
        status.extend(Resource::ALL.map(|resource| {
            let identities = shares.iter().filter(|share| matches!(share.tenant, Tenant::Identity(_)));
            let used = match resource.is_of_node() {
                true => self.usage.of(resource).load(Relaxed),
                false => identities.map(|share| share.usage.of(resource).load(Relaxed)).max().unwrap_or(0),
            };
            self.limit_of(resource).status(used)
        }));
        status
    }

    fn clients(&self) -> std::sync::MutexGuard<'_, Clients> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
