//! The settings that a running node needs: where its files are, and what can change while it runs.

use std::path::PathBuf;

/// The settings that can change while a node runs: see
/// [`NodeHandle::change`](crate::NodeHandle::change).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveSettings {
    /// See [`Config::min_free_disk`](crate::Config::min_free_disk).
    pub min_free_disk: u64,
    /// See [`Config::snapshot_rate`](crate::Config::snapshot_rate).
    pub snapshot_rate: u64,
    /// The time between two scrubs, which compare all replicas, in milliseconds; 0 means never.
    pub scrub_interval_ms: u64,
    /// How long the cluster waits for a new member to start, in milliseconds.
    pub join_timeout_ms: u64,
}

impl LiveSettings {
    /// Returns the settings of a shard. The shards that send snapshots share their rate.
    pub(crate) fn of_shard(&self) -> drey_core::config::LiveSettings {
        drey_core::config::LiveSettings {
            snapshot_bytes_per_second: self.snapshot_rate,
            scrub_interval_ms: self.scrub_interval_ms,
            join_timeout_ms: self.join_timeout_ms,
        }
    }
}

/// Where a node keeps its files.
#[derive(Clone, Debug)]
pub(crate) struct Directories {
    pub data: PathBuf,
    pub log: PathBuf,
}

impl Directories {
    pub(crate) fn store(&self) -> PathBuf {
        self.data.join("store")
    }
}
