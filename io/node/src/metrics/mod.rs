//! The measurements of a running node, for its metrics.
//!
//! Core has no clock, so the code around it measures: the executor that performs its outputs, the
//! storage thread, and the thread that writes the log. Each executor has its own
//! [`ExecutorMetrics`], and each number in it is written by only one thread. So counting takes no
//! lock, and no thread waits for the memory of another. Readers add up the numbers of all executors
//! ([`Measured`]).

pub(crate) mod activity;
mod bucket_sizes;
mod histogram;
pub mod log_writes;
pub mod peer_traffic;
mod requests;
mod round_trips;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::{Event, GroupId, NodeId, ReadRound};

pub(crate) use bucket_sizes::BucketSizes;
pub use histogram::{Counter, Durations, Histogram};
pub(crate) use requests::Totals;
pub use requests::{RequestCount, Requests, Started, TASK_LABEL, label_of};

pub(crate) use round_trips::RoundTrips;
pub use usage::cpu_times;

use self::log_writes::LogWrites;
use self::usage::Usage;

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// REST.
    Rest,
    /// The Redis protocol.
    Redis,
}

impl Protocol {
    const ALL: [Protocol; 3] = [Protocol::Grpc, Protocol::Rest, Protocol::Redis];

    /// Returns its name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Grpc => "grpc",
            Protocol::Rest => "rest",
            Protocol::Redis => "redis",
        }
    }
}

/// The measurements of one executor and its storage thread.
#[derive(Debug, Default)]
pub struct ExecutorMetrics {
    /// Operations of clients.
    pub requests: Requests,
    /// Connections of clients that were opened and closed, by protocol.
    connections: [[Counter; 2]; Protocol::ALL.len()],
    /// Writes to the log's disk, including the sync.
    pub(crate) log_syncs: Histogram,
    pub(crate) log_writes: LogWrites,
    pub(crate) peer_traffic: peer_traffic::ShardTraffic,
    /// Applying committed entries to the store. Recorded by the storage thread.
    pub(crate) applies: Histogram,
    /// Read index rounds, which confirm the leader for linearizable reads.
    pub(crate) read_indexes: Histogram,
    round_trips: Mutex<BTreeMap<NodeId, Arc<Histogram>>>,
    snapshots: Snapshots<Counter>,
    pub(crate) copies: crate::shard::copies::PublishedCopies,
    pub(crate) memory: crate::memory::in_use::ShardMemory,
    /// Watches of clients.
    watches: Watches<Counter>,
    /// How often this node found replicas that differ, as their leader.
    differences: Counter,
}

/// Snapshots since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshots<T = u64> {
    /// Transfers to other members that were started.
    pub started: T,
    /// Transfers that are complete.
    pub sent: T,
    /// The bytes of the complete transfers.
    pub sent_bytes: T,
    /// Snapshots from other members that were installed.
    pub installed: T,
}

/// Watches since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watches<T = u64> {
    /// Watches that began.
    pub begun: T,
    /// Watches that have ended.
    pub ended: T,
    /// Changes for watchers.
    pub changes: T,
    /// Watches that ended because this node no longer had their next changes.
    pub compacted: T,
}

impl ExecutorMetrics {
    /// Counts a connection of a client as open until the guard is dropped, on the same executor.
    pub fn connect(self: &Arc<Self>, protocol: Protocol) -> Connected {
        self.connections[protocol as usize][0].add(1);
        Connected(Arc::clone(self), protocol)
    }

    /// Counts a watch as open until the guard is dropped, on the same executor.
    pub fn watch(self: &Arc<Self>) -> Watching {
        self.watches.begun.add(1);
        Watching(Arc::clone(self))
    }

    /// Returns the number of open connections of clients.
    pub(crate) fn open_connections(&self) -> u64 {
        // A connection that is closed in the meantime may only be counted as closed.
        self.connections.iter().map(|[opened, closed]| opened.get().saturating_sub(closed.get())).sum()
    }

    /// Counts an event of the shard.
    pub(crate) fn reported(&self, event: &Event) {
        match event {
            Event::SnapshotStarted(..) => self.snapshots.started.add(1),
            Event::SnapshotSent(_, _, _, bytes, _) => {
                self.snapshots.sent.add(1);
                self.snapshots.sent_bytes.add(*bytes);
            }
            Event::SnapshotInstalled(..) => self.snapshots.installed.add(1),
            Event::ReplicasDiffer { .. } => self.differences.add(1),
            _ => {}
        }
    }

    fn add_peer(&self, peer: NodeId) -> Arc<Histogram> {
        Arc::clone(self.peers().entry(peer).or_default())
    }

    fn remove_peer(&self, peer: NodeId) {
        self.peers().remove(&peer);
        self.peer_traffic.forget(peer);
    }

    /// Locked when a peer comes or goes, and when the metrics are read.
    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<Histogram>>> {
        self.round_trips.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open connection of a client.
#[derive(Debug)]
pub struct Connected(Arc<ExecutorMetrics>, Protocol);

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.connections[self.1 as usize][1].add(1);
    }
}

/// An open watch of a client.
#[derive(Debug)]
pub struct Watching(Arc<ExecutorMetrics>);

impl Watching {
    /// Counts changes that the watcher gets.
    pub fn changed(&self, changes: usize) {
        self.0.watches.changes.add(changes as u64);
    }

    /// Counts the watch as one whose next changes are missing.
    pub fn compacted(&self) {
        self.0.watches.compacted.add(1);
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.watches.ended.add(1);
    }
}

/// The pending read index rounds of one executor, at most one for each group.
#[derive(Debug, Default)]
pub(crate) struct ReadRounds(BTreeMap<GroupId, Instant>);

impl ReadRounds {
    /// Records the start or the end of a round.
    pub(crate) fn observe(&mut self, round: ReadRound, metrics: &ExecutorMetrics) {
        match round {
            ReadRound::Began(group) => drop(self.0.insert(group, Instant::now())),
            ReadRound::Confirmed(group, _) => {
                if let Some(began) = self.0.remove(&group) {
                    metrics.read_indexes.record(began.elapsed());
                }
            }
        }
    }
}

/// The measurements of all executors since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Operations of clients, without those that never happened.
    pub requests: Vec<RequestCount>,
    /// The durations of each kind of operation.
    pub request_durations: Vec<(&'static str, Durations)>,
    /// Open connections of clients, by protocol.
    pub connections: Vec<(&'static str, u64)>,
    /// Writes to the log's disk, including the sync.
    pub log_syncs: Durations,
    /// Applying committed entries to the store.
    pub applies: Durations,
    /// Read index rounds, which confirm the leader for linearizable reads.
    pub read_indexes: Durations,
    /// The times from a heartbeat of this node to the response of each peer.
    pub round_trips: BTreeMap<NodeId, Durations>,
    /// Snapshots to and from other members.
    pub snapshots: Snapshots,
    /// Watches of clients.
    pub watches: Watches,
    /// How often this node found replicas that differ, as their leader.
    pub differences: u64,
    /// The resource usage of the node.
    pub usage: Usage,
    /// When the process started, as time since 1970.
    pub process_started: Duration,
}

/// Read only once, because the wall clock may change later.
static PROCESS_STARTED: LazyLock<Duration> = LazyLock::new(usage::process_started);

impl Measured {
    /// Adds up the measurements of all executors.
    pub(crate) fn by(executors: &[Arc<ExecutorMetrics>], usage: Usage) -> Measured {
        let requests: Vec<&Requests> = executors.iter().map(|one| &one.requests).collect();
        let durations = |of: fn(&ExecutorMetrics) -> &Histogram| executors.iter().map(|one| of(one).durations()).sum();
        let count = |of: fn(&ExecutorMetrics) -> &Counter| executors.iter().map(|one| of(one).get()).sum();
        let open = |protocol: Protocol| {
            let connections = executors.iter().map(|one| &one.connections[protocol as usize]);
            // A connection that is closed in the meantime may only be counted as closed.
            connections.map(|[opened, closed]| opened.get().saturating_sub(closed.get())).sum()
        };
        let mut round_trips: BTreeMap<NodeId, Durations> = BTreeMap::new();
        for (peer, histogram) in executors.iter().flat_map(|one| one.peers().clone()) {
            let sum = round_trips.entry(peer).or_default();
            *sum = [std::mem::take(sum), histogram.durations()].into_iter().sum();
        }
        Measured {
            requests: Requests::counts(&requests),
            request_durations: Requests::durations(&requests),
            connections: Protocol::ALL.map(|protocol| (protocol.name(), open(protocol))).to_vec(),
            log_syncs: durations(|one| &one.log_syncs),
            applies: durations(|one| &one.applies),
            read_indexes: durations(|one| &one.read_indexes),
            round_trips,
            snapshots: Snapshots {
                started: count(|one| &one.snapshots.started),
                sent: count(|one| &one.snapshots.sent),
                sent_bytes: count(|one| &one.snapshots.sent_bytes),
                installed: count(|one| &one.snapshots.installed),
            },
            watches: Watches {
                begun: count(|one| &one.watches.begun),
                ended: count(|one| &one.watches.ended),
                changes: count(|one| &one.watches.changes),
                compacted: count(|one| &one.watches.compacted),
            },
            differences: count(|one| &one.differences),
            usage,
            process_started: *PROCESS_STARTED,
        }
    }
}
