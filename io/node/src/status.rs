//! The status of a node: its only definition, and the source of each field. The protocols translate
//! it.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;

use drey_core::format::FORMAT;
use drey_core::limits::REQUESTS_PENDING_MAX;
use drey_core::operation::{GroupStatus, LimitStatus, ShardStatus};
use drey_core::system::{Member, Vote};
use drey_core::wire::outbox::OUTBOX_BYTES_MAX;
use drey_core::{DiskSpace, DiskSpaceLevel, NodeId, ShardId};

use crate::node::program::{Program, VERSION};
use crate::node::shared::Shared;

/// This node's view of itself and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// The cluster's id, 32 hexadecimal digits. Several founders agree on it when they first have a
    /// majority. Until then, this is the [founding id](crate::NodeHandle::founding_id).
    pub cluster: String,
    /// All members, including this one.
    pub members: Vec<Member>,
    /// The version of the list of members, which grows with each change.
    pub member_changes: u64,
    /// The peers that this node has links to now.
    pub reachable: Vec<NodeId>,
    /// The programs of this node and those peers.
    pub programs: BTreeMap<NodeId, Program>,
    /// The format of the cluster's data: see [`drey_core::format`].
    pub format: u16,
    /// All groups in order, each with its shard.
    pub groups: Vec<(ShardId, GroupStatus)>,
    /// How often a group got another leader, as its replicas on this node saw it since the start.
    pub leader_changes: u64,
    /// The limits. Each has the use of the fullest shard, and the refusals of all shards.
    pub limits: Vec<LimitStatus>,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The number of shards.
    pub shards: u32,
    /// The runtime of its executors, `io_uring` or `epoll`.
    pub runtime: String,
    /// Why io_uring is not available, if that is the reason for `epoll`.
    pub runtime_reason: String,
    /// Its engine: `lsm`, `btree` or `memory`.
    pub engine: String,
    /// The time since it started.
    pub uptime_ms: u64,
    /// The disk space that its files take.
    pub disk_bytes: u64,
    /// Its free disk space, and the level of it.
    pub disk_space: (DiskSpace, DiskSpaceLevel),
    /// Its resident memory.
    pub memory_bytes: u64,
}

/// The role of a member in the groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It votes in every group that this node knows.
    Voter,
    /// It does not vote in all groups yet.
    Learner,
    /// It is being removed.
    Leaving,
    /// It does not vote, because there are enough voters, or because the operator decided so.
    ReadReplica,
}

impl NodeStatus {
    /// Returns the role of a member.
    pub fn role(&self, member: &Member) -> Role {
        let votes = self.groups.iter().all(|(_, group)| group.voters.contains(&member.id));
        match (&member.leaving, votes) {
            (Some(_), _) => Role::Leaving,
            (None, _) if member.vote != Vote::Has => Role::ReadReplica,
            (None, true) => Role::Voter,
            (None, false) => Role::Learner,
        }
    }

    /// Returns how many groups this member leads.
    pub fn groups_led_by(&self, member: NodeId) -> usize {
        self.groups.iter().filter(|(_, group)| group.leader == Some(member)).count()
    }

    /// Returns whether this node has a link to the member, or is the member.
    pub fn is_reachable(&self, member: NodeId) -> bool {
        member == self.node || self.reachable.contains(&member)
    }

    /// Returns the version that this member runs, or an empty text if it is unknown.
    pub fn version_of(&self, member: NodeId) -> &str {
        self.programs.get(&member).map_or("", |program| &program.version)
    }

    /// Returns the newest format that this member reads, if it is reachable.
    pub fn format_of(&self, member: NodeId) -> Option<u16> {
        self.programs.get(&member).map(|program| program.format)
    }

    /// Returns the format that the cluster will use once all members are reachable and read it, or
    /// `None` if it already uses the newest one.
    pub fn next_format(&self) -> Option<u16> {
        self.programs.values().map(|program| program.format).max().filter(|newest| *newest > self.format)
    }

    /// Returns the members for which the cluster does not use the next format yet.
    pub fn held_back_by(&self) -> impl Iterator<Item = &Member> {
        let next = self.next_format();
        self.members.iter().filter(move |member| next.is_some() && self.format_of(member.id) < next)
    }
}

impl Shared {
    /// Returns the status of the node, given those of its shards. Runs on executors, so it must not
    /// make calls that can block.
    pub(crate) fn status(&self, shards: Vec<ShardStatus>) -> NodeStatus {
        let mut reachable: Vec<NodeId> = shards.iter().flat_map(|shard| shard.reachable.iter().copied()).collect();
        reachable.sort();
        reachable.dedup();
        let node = NodeId(self.identity.node);
        let members = self.roster.members();
        let leader_changes = shards.iter().map(|shard| shard.leader_changes).sum();
        let disk_space =
            shards.iter().map(|shard| shard.disk_space).max_by_key(|(_, level)| *level).unwrap_or_default();
        let mut limits = limits_of(&shards);
        let usage = self.usage();
        limits.push(LimitStatus {
            name: "link_bytes",
            used: self.link_bytes.load(Relaxed),
            max: OUTBOX_BYTES_MAX as u64,
            refused: self.link_refused.load(Relaxed),
        });
        limits.push(LimitStatus {
            name: "inbox_requests",
            used: 0,
            max: REQUESTS_PENDING_MAX as u64,
            refused: self.inbox_refused.load(Relaxed),
        });
        limits.push(LimitStatus {
            name: "memory_bytes",
            used: usage.process.memory_bytes,
            max: crate::memory_budget(),
            refused: 0,
        });
        limits.push(self.task_pool.status());
        limits.extend(self.admissions.status());
        limits.push(LimitStatus {
            name: "open_files",
            used: usage.open_files,
            max: self.open_files_max as u64,
            refused: 0,
        });
        let mut groups: Vec<_> = shards
            .into_iter()
            .flat_map(|shard| shard.groups.into_iter().map(move |group| (shard.shard, group)))
            .collect();
        groups.sort_by_key(|(_, status)| status.group);
        NodeStatus {
            node,
            name: self.identity.name.clone(),
            cluster: self.cluster_id.shown().to_string(),
            member_changes: members.changes(),
            members: members.iter().cloned().collect(),
            programs: self.programs_of(node, &reachable),
            format: members.format(),
            reachable,
            groups,
            leader_changes,
            limits,
            epoch: self.identity.epoch,
            shards: self.shards,
            runtime: self.runtime.kind.to_string(),
            runtime_reason: self.runtime.fallback.as_ref().map_or_else(String::new, ToString::to_string),
            engine: self.identity.engine.to_string(),
            uptime_ms: self.started.elapsed().as_millis() as u64,
            disk_bytes: usage.disk_bytes,
            disk_space,
            memory_bytes: usage.process.memory_bytes,
        }
    }

    fn programs_of(&self, node: NodeId, reachable: &[NodeId]) -> BTreeMap<NodeId, Program> {
        let programs = self.programs.lock().unwrap_or_else(PoisonError::into_inner);
        let known = reachable.iter().filter_map(|id| programs.get_key_value(id));
        let peers = known.map(|(id, program)| (*id, program.clone()));
        peers.chain([(node, Program { version: VERSION.to_owned(), format: FORMAT })]).collect()
    }
}

/// Returns each limit with the use of the fullest shard, and the refusals of all shards.
fn limits_of(shards: &[ShardStatus]) -> Vec<LimitStatus> {
    let mut limits: Vec<LimitStatus> = Vec::new();
    for limit in shards.iter().flat_map(|shard| &shard.limits) {
        match limits.iter_mut().find(|known| known.name == limit.name) {
            Some(known) => {
                known.used = known.used.max(limit.used);
                known.refused += limit.refused;
            }
            None => limits.push(*limit),
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use drey_core::{GroupId, LogIndex, Term};

    use super::*;

    fn members() -> [Member; 3] {
        [1, 2, 3].map(|id| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h:{id}"),
            incarnation: None,
            expected: false,
            leaving: None,
            vote: Vote::Has,
        })
    }

    fn program(format: u16) -> Program {
        Program { version: "0.0.9".to_owned(), format }
    }

    #[test]
    fn old_and_missing_members_hold_the_format_back() {
        let status = |format, programs: &[(u64, u16)]| NodeStatus {
            members: members().to_vec(),
            programs: programs.iter().map(|&(id, format)| (NodeId(id), program(format))).collect(),
            format,
            ..NodeStatus::default()
        };
        let told = |status: NodeStatus| {
            (status.next_format(), status.held_back_by().map(|member| member.id.0).collect::<Vec<_>>())
        };
        assert_eq!(told(status(2, &[(1, 8), (2, 5), (3, 8)])), (Some(8), vec![2]));
        assert_eq!(told(status(7, &[(1, 8), (2, 8)])), (Some(8), vec![3]), "one is away");
        assert_eq!(told(status(7, &[(1, 8), (2, 8), (3, 8)])), (Some(8), vec![]), "its leader is about to raise it");
        assert_eq!(told(status(8, &[(1, 8), (2, 8)])), (None, vec![]), "who is away reads it");
    }

    #[test]
    fn groups_tell_what_a_member_does() {
        let [leader, voter, learner] = members();
        let group = |group, leader| GroupStatus {
            group: GroupId(group),
            leader,
            term: Term(4),
            committed: LogIndex(9),
            applied: LogIndex(8),
            voters: vec![NodeId(1), NodeId(2)],
            learners: vec![NodeId(3)],
            matched: Vec::new(),
            scrub: None,
        };
        let groups = [group(0, Some(leader.id)), group(1, Some(voter.id)), group(2, None)];
        let status = NodeStatus {
            node: leader.id,
            groups: groups.map(|group| (ShardId(0), group)).to_vec(),
            reachable: vec![learner.id],
            programs: [(learner.id, program(8))].into(),
            ..NodeStatus::default()
        };
        let told = [&leader, &voter, &learner]
            .map(|member| (status.role(member), status.groups_led_by(member.id), status.is_reachable(member.id)));
        assert_eq!(told, [(Role::Voter, 1, true), (Role::Voter, 1, false), (Role::Learner, 0, true)]);
        assert_eq!((status.version_of(learner.id), status.version_of(voter.id)), ("0.0.9", ""));
        assert_eq!(status.role(&Member { vote: Vote::Waits, ..voter.clone() }), Role::ReadReplica);
        assert_eq!(status.role(&Member { leaving: Some([GroupId(1)].into()), ..voter }), Role::Leaving);
    }
}
