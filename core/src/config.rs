//! The settings of a shard.

use drey_types::system::Founder;
use drey_types::{ClusterId, NodeId, ShardId, Term, Tick};

/// The settings of one shard. Only `shard` is different for each shard of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node.
    pub node: NodeId,
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// The cluster's epoch. It rises when the cluster is recovered from a lost quorum.
    pub epoch: u64,
    /// This shard.
    pub shard: ShardId,
    /// The number of shards of this node.
    pub shards: u32,
    /// The number of groups with buckets. Their ids are 1..=groups. Group 0 is the system group.
    pub groups: u32,
    /// The maximum number of voters in the cluster, if this node leads the system group.
    /// [`drey_types::limits::VOTERS_MAX`], except in simulations.
    pub voters_max: usize,
    /// The newest format that this program reads. [`drey_types::format::FORMAT`], except in tests
    /// of upgrades.
    pub format: u16,
    /// The members that founded the cluster, if this node is one of them. They are the
    /// configuration of a group without a state. Empty for a node that has joined, because it gets
    /// its whole state from the others.
    pub founders: Vec<Founder>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// The size of the log.
    pub log: LogLimits,
    /// The size and rate of messages between replicas.
    pub transfer: TransferLimits,
    /// Scrubbing, which compares the replicas.
    pub scrub: ScrubLimits,
    /// The memory for recent changes, which watches read, in bytes.
    pub changes_bytes_max: usize,
}

impl Config {
    /// Replaces the settings that can change while a shard runs.
    pub fn change(&mut self, settings: LiveSettings) {
        let LiveSettings { snapshot_bytes_per_second, scrub_interval_ms, join_timeout_ms } = settings;
        self.transfer.bytes_per_second = snapshot_bytes_per_second;
        self.scrub.interval_ms = scrub_interval_ms;
        self.timing.join_timeout_ms = join_timeout_ms;
    }

    /// Returns how many shards have a group, and so a log. They are the first ones.
    pub fn shards_with_groups(&self) -> u32 {
        self.shards.min(self.groups + 1)
    }

    /// The settings of the log.
    pub fn log_config(&self) -> crate::log::LogConfig {
        crate::log::LogConfig {
            cluster: self.cluster,
            node: self.node,
            shards: self.shards_with_groups(),
            segment_bytes: self.log.segment_bytes,
        }
    }
}

/// The settings that can change while a shard runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LiveSettings {
    /// See [`TransferLimits::bytes_per_second`].
    pub snapshot_bytes_per_second: u64,
    /// See [`ScrubLimits::interval_ms`].
    pub scrub_interval_ms: u64,
    /// See [`Timing::join_timeout_ms`].
    pub join_timeout_ms: u64,
}

/// Timeouts and intervals, in milliseconds or in ticks.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The length of Raft's unit of time.
    pub tick_ms: u64,
    /// The time between two heartbeats.
    pub heartbeat_ticks: usize,
    /// The shortest election timeout. A follower campaigns if it has heard nothing for one to two
    /// times as long.
    pub election_ticks: usize,
    /// How long a request waits for a leader before it is answered `no_leader`.
    pub leader_wait_ms: u64,
    /// How long a replica waits for a read index before it asks again.
    pub read_retry_ms: u64,
    /// A chunk is sent again if it is not acknowledged for this time.
    pub snapshot_ack_timeout_ms: u64,
    /// A copy ends after this time without a link, or without progress.
    pub snapshot_resume_timeout_ms: u64,
    /// A new member that has not started after this time is removed.
    pub join_timeout_ms: u64,
    /// A candidate's term is at least the current Unix time in seconds. Otherwise, terms count
    /// elections.
    pub clock_based_terms: bool,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            tick_ms: 100,
            heartbeat_ticks: 1,
            election_ticks: 10,
            leader_wait_ms: 4_000,
            read_retry_ms: 300,
            snapshot_ack_timeout_ms: 10_000,
            snapshot_resume_timeout_ms: 60_000,
            join_timeout_ms: 600_000,
            clock_based_terms: true,
        }
    }
}

impl Timing {
    /// The shortest election timeout.
    pub fn election_ms(&self) -> u64 {
        self.tick_ms * self.election_ticks as u64
    }

    /// The lowest term for a campaign now. A wall clock that shows a year after 2106 does not
    /// count: terms never fall, so they would be ahead of the time for good.
    pub fn earliest_term(&self, now: Tick) -> Term {
        let second = u32::try_from(now.wall_ms / 1000).unwrap_or_default();
        Term(if self.clock_based_terms { second.into() } else { 0 })
    }
}

/// The size and rate of messages between replicas. Tests use small messages, to see what happens
/// between two of them.
#[derive(Clone, Copy, Debug)]
pub struct TransferLimits {
    /// The maximum payload of an append, in bytes. A single entry may be larger.
    pub append_bytes_max: u64,
    /// The approximate size of a snapshot's chunk, in bytes.
    pub chunk_bytes: usize,
    /// The maximum rate at which snapshots are sent, all together. 0 means no limit.
    pub bytes_per_second: u64,
}

impl Default for TransferLimits {
    fn default() -> TransferLimits {
        TransferLimits { append_bytes_max: 1 << 20, chunk_bytes: 256 << 10, bytes_per_second: 64 << 20 }
    }
}

/// How often replicas compare their state.
#[derive(Clone, Copy, Debug)]
pub struct ScrubLimits {
    /// The time between the starts of two passes, in milliseconds. 0 means never.
    pub interval_ms: u64,
    /// The approximate size of a part, in bytes. At most one part is compared per tick.
    pub part_bytes: u64,
}

impl Default for ScrubLimits {
    fn default() -> ScrubLimits {
        ScrubLimits { interval_ms: 24 * 3_600_000, part_bytes: 256 << 10 }
    }
}

/// The size of a shard's log.
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    /// The size of a segment file, in bytes.
    pub segment_bytes: u64,
    /// The number of segments to keep. If there are more, the oldest one is cleared: the store
    /// syncs its data, and the log is truncated. One more segment is always prepared, and a few may
    /// wait to be cleared under load.
    pub segments_kept: usize,
    /// How many more bytes of entries to keep in memory for members that are catching up.
    pub catch_up_bytes_max: u64,
}

impl Default for LogLimits {
    fn default() -> LogLimits {
        LogLimits { segment_bytes: 16 << 20, segments_kept: 2, catch_up_bytes_max: 48 << 20 }
    }
}
