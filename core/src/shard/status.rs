//! The status of a shard, for operators, metrics and tests.

use drey_types::limits::{REQUESTS_PENDING_MAX, UNAPPLIED_BYTES_MAX, UNCOMMITTED_BYTES_MAX, VIEWS_MAX};
use drey_types::operation::{GroupStatus, LimitStatus, ShardStatus};
use drey_types::placement::SYSTEM_GROUP;
use drey_types::{GroupId, LogIndex, NodeId, Term, Version};

use crate::raft::Configuration;
use crate::replica::Replica;
use crate::replica::readiness::ReplicaReadiness;
use crate::replica::report::ReplicaReport;
use crate::shard::Shard;

impl Shard {
    /// Returns whether this shard still has something to do before the node stops: it leads other
    /// members, or has unanswered requests.
    pub fn is_needed(&self) -> bool {
        self.failed.is_none()
            && (self.requests.len() > 0 || !self.execution.is_idle() || self.replicas.values().any(Replica::is_needed))
    }

    /// Returns why the shard has stopped, if it has.
    pub fn failed(&self) -> Option<&str> {
        self.failed.as_deref()
    }

    /// The status of this shard and its groups.
    pub fn status(&self) -> ShardStatus {
        ShardStatus {
            shard: self.config.shard,
            groups: self.replicas.values().map(|replica| replica.status(self.last_tick_ms)).collect(),
            reachable: self.peers_up.iter().copied().filter(|&peer| self.is_reachable(peer)).collect(),
            leader_changes: self.replicas.values().map(Replica::leader_changes).sum(),
            limits: self.limits(),
            disk_space: self.disk_spaces.own(),
            is_written_to: self.is_written_to(),
        }
    }

    /// Returns whether a linked peer answers. After a network failure, links stay up for a while.
    fn is_reachable(&self, peer: NodeId) -> bool {
        // Two standby members never probe each other, so only their link can tell.
        if self.members.as_ref().is_some_and(|members| members.is_standby(peer) && members.is_standby(self.config.node))
        {
            return true;
        }
        let timing = &self.config.timing;
        let mut groups = self.replicas.values().map(|replica| &replica.reachability);
        groups.clone().any(|group| group.is_heard_lately(peer, timing)) || !groups.any(|group| group.has_probed(timing))
    }

    /// Returns whether clients have written anything. `None` if this node does not know.
    fn is_written_to(&self) -> Option<bool> {
        // The first write to the system group is from its leader, which raises the format.
        let own = |group: GroupId| Version(u64::from(group == SYSTEM_GROUP));
        if self.replicas.iter().any(|(group, replica)| replica.version() > own(*group)) {
            return Some(true);
        }
        self.replicas.values().all(Replica::has_applied_all).then_some(false)
    }

    /// Judges all replicas. The caller does this several times a second.
    pub fn judge_replicas(&mut self, now_ms: u64) -> Vec<ReplicaReadiness> {
        let has_current_members = self.has_current_members();
        let reports = self.reports();
        self.replicas.judge_each(reports, |replica, report| replica.judge(report, has_current_members, now_ms))
    }

    /// Returns the size of the log entries that the replicas keep in memory.
    pub fn log_memory_bytes(&self) -> u64 {
        self.replicas.values().map(|replica| replica.raft.bytes_behind(LogIndex(0))).sum()
    }

    /// The groups whose leader this shard knows.
    pub fn led_groups(&self) -> impl Iterator<Item = GroupId> {
        self.replicas.iter().filter(|(_, replica)| replica.known_leader().is_some()).map(|(group, _)| *group)
    }

    /// Describes all replicas.
    pub fn reports(&self) -> Vec<ReplicaReport> {
        let will_vote =
            self.members.as_ref().is_none_or(|members| members.will_vote(self.config.node, self.config.voters_max));
        self.replicas.values().map(|replica| replica.report(will_vote, &self.config.timing)).collect()
    }

    /// The status of one group.
    pub fn group_status(&self, group: GroupId) -> Option<GroupStatus> {
        self.replicas.get(&group).map(|replica| replica.status(self.last_tick_ms))
    }

    /// The voters and learners of a group, as of the last committed entry that this node knows.
    pub fn configuration(&self, group: GroupId) -> Option<Configuration> {
        self.replicas.get(&group).map(|replica| replica.raft.configuration())
    }

    /// Returns whether this node is a candidate of a group. Pre-votes do not count.
    pub fn is_candidate(&self, group: GroupId) -> bool {
        self.replicas.get(&group).is_some_and(|replica| replica.raft.is_candidate())
    }

    /// Returns whether this node leads a group whose log may have an unapplied change of the
    /// configuration, or whose configuration a majority may not have on disk.
    pub fn is_unsettled(&self, group: GroupId) -> bool {
        let unsettled = |replica: &Replica| {
            replica.raft.may_hold_change() || (replica.raft.is_leader() && replica.has_unconfirmed_configuration())
        };
        self.replicas.get(&group).is_some_and(unsettled)
    }

    /// Returns the positions of the configuration changes that its leaders may have proposed, and not yet applied.
    pub fn proposed_changes(&self) -> impl Iterator<Item = (GroupId, Term, LogIndex)> {
        let of = |(group, replica): (&GroupId, &Replica)| {
            Some((*group, replica.raft.term(), replica.raft.index_of_change()?))
        };
        self.replicas.iter().filter_map(of)
    }

    fn limits(&self) -> Vec<LimitStatus> {
        let fullest = |used: fn(&Replica) -> u64| self.replicas.values().map(used).max().unwrap_or_default();
        let refused = |count: fn(&Replica) -> u64| self.replicas.values().map(count).sum();
        let limit = |name, used, max: usize, refused| LimitStatus { name, used, max: max as u64, refused };
        let (views, views_refused) = self.views;
        vec![
            limit("requests_pending", self.requests.len() as u64, REQUESTS_PENDING_MAX, self.requests_refused),
            limit(
                "unapplied_bytes",
                fullest(|replica| replica.unapplied_bytes() as u64),
                UNAPPLIED_BYTES_MAX,
                refused(|replica| replica.refused.unapplied),
            ),
            limit(
                "uncommitted_bytes",
                fullest(|replica| replica.raft.uncommitted_bytes()),
                UNCOMMITTED_BYTES_MAX,
                refused(|replica| replica.refused.uncommitted),
            ),
            self.backlog.limit(),
            limit("views", views, VIEWS_MAX, views_refused),
            self.disk_spaces.limit(),
            self.disk_spaces.index_limit(),
        ]
    }
}
