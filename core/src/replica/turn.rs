//! What a replica gets from its shard for the time of one call: the time, the settings, and
//! everything that the replicas of a shard share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_types::disk_space::DiskSpaces;
use drey_types::{GroupId, NodeId, Tick, Ticket};

use crate::config::Config;
use crate::log::LogWriter;
use crate::output::{Output, ReadRound};
use crate::raft::LeaderRank;
use crate::replica::backlog::Backlog;
use crate::replica::proposals::Answer;
use crate::replica::read_index::ReadForLeader;
use crate::replica::snapshot::pacing::Transfers;

pub(crate) struct Turn<'a> {
    pub now: Tick,
    pub config: &'a Config,
    /// The format of the cluster, as far as this node knows.
    pub cluster_format: u16,
    /// How suitable this node is as a leader.
    pub leader_rank: LeaderRank,
    /// The peers that this node has a link to.
    pub peers_up: &'a BTreeSet<NodeId>,
    /// Whether any link of this node has lately been under heavy load.
    pub are_links_loaded: bool,
    /// The format of the link to each peer.
    pub formats: &'a BTreeMap<NodeId, u16>,
    pub log: &'a mut LogWriter,
    pub out: &'a mut Vec<Output>,
    pub answers: &'a mut Vec<Answer>,
    pub reads_for_leaders: &'a mut Vec<ReadForLeader>,
    pub read_rounds: &'a mut Vec<ReadRound>,
    pub appended: &'a mut Vec<(GroupId, Bytes)>,
    /// The number of the last ticket.
    pub tickets: &'a mut u64,
    /// How long the oldest write of the log has been waiting for its sync.
    pub log_sync_wait_ms: u64,
    pub disk_spaces: &'a mut DiskSpaces,
    pub backlog: &'a mut Backlog,
    /// The next time at which a replica has something to do, if that is before the next tick.
    pub wake_ms: &'a mut Option<u64>,
    /// The snapshots that the shard sends.
    pub transfers: &'a mut Transfers,
}

impl Turn<'_> {
    /// Returns a new ticket.
    pub(crate) fn ticket(&mut self) -> Ticket {
        *self.tickets += 1;
        Ticket(*self.tickets)
    }

    /// Returns whether the log's disk has stalled for so long that this node should not lead.
    pub(crate) fn is_log_stalled(&self) -> bool {
        self.log_sync_wait_ms >= self.config.timing.election_ms()
    }

    /// Requests a turn at this time.
    pub(crate) fn wake_at(&mut self, at_ms: u64) {
        *self.wake_ms = Some(self.wake_ms.map_or(at_ms, |other_ms| other_ms.min(at_ms)));
    }
}
