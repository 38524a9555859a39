//! What heartbeats and their responses carry in addition to what Raft needs.
//!
//! Both use the field `index`, which raft-rs and older versions of drey leave at 0 and never read.
//! So this needs neither further messages nor a new format.
//!
//! - A heartbeat has the group's commit index if the follower lacks that entry. Raft's own field
//!   stops at the end of the follower's log, so a follower could not tell that it is behind.
//! - A response has the [`LeaderRank`] of its sender, unless that is the default.
//! - The field `reject` of a heartbeat says that the leader has just missed its quorum for a moment.

use drey_types::LogIndex;
use raft::eraftpb::MessageType;

use super::Message;

/// The default of `--leader-priority`. It leaves room to rank one node below all others.
pub const LEADER_PRIORITY_DEFAULT: u8 = 1;

/// The bits of an encoded rank. The lowest byte is the priority.
const HAS_RANK: u64 = 1 << 8;
const IS_HEALTHY: u64 = 1 << 9;
const HAS_JOINED: u64 = 1 << 10;

/// How suitable a member is as a leader. Leadership moves to the members with the highest rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderRank {
    /// Its disk is not slow, its replica is not stalled, and its links are steady. This outweighs any priority.
    pub is_healthy: bool,
    /// Its node waits for no vote in any group.
    pub has_joined: bool,
    pub priority: u8,
}

impl Default for LeaderRank {
    fn default() -> LeaderRank {
        LeaderRank { is_healthy: true, has_joined: true, priority: LEADER_PRIORITY_DEFAULT }
    }
}

impl Message {
    /// Adds the sender's commit index and its recent gap to a heartbeat, or its rank to the response to one.
    pub(crate) fn annotate(&mut self, committed: LogIndex, had_gap: bool, rank: LeaderRank) {
        match self.0.get_msg_type() {
            MessageType::MsgHeartbeat => {
                self.0.index = if committed.0 > self.0.commit { committed.0 } else { 0 };
                self.0.reject = had_gap;
            }
            MessageType::MsgHeartbeatResponse if rank != LeaderRank::default() => {
                let health = if rank.is_healthy { IS_HEALTHY } else { 0 };
                let joined = if rank.has_joined { HAS_JOINED } else { 0 };
                self.0.index = HAS_RANK | health | joined | u64::from(rank.priority);
            }
            _ => {}
        }
    }

    /// Returns whether this is the heartbeat of a leader that has just missed its quorum for a moment.
    pub(crate) fn reports_gap(&self) -> bool {
        self.0.reject && self.0.get_msg_type() == MessageType::MsgHeartbeat
    }

    /// Returns an index that the group has committed, if this message is from a leader.
    pub(crate) fn leader_commit(&self) -> Option<LogIndex> {
        match self.0.get_msg_type() {
            MessageType::MsgHeartbeat => Some(LogIndex(self.0.index.max(self.0.commit))),
            // The heartbeats of an older leader do not tell.
            MessageType::MsgAppend => Some(LogIndex(self.0.commit)),
            _ => None,
        }
    }

    /// Returns the rank of the sender, if this message is the response to a heartbeat.
    pub(crate) fn sender_rank(&self) -> Option<LeaderRank> {
        let bits = self.0.index;
        match self.0.get_msg_type() {
            MessageType::MsgHeartbeatResponse if bits & HAS_RANK == 0 => Some(LeaderRank::default()),
            MessageType::MsgHeartbeatResponse => Some(LeaderRank {
                is_healthy: bits & IS_HEALTHY != 0,
                has_joined: bits & HAS_JOINED != 0,
                priority: bits.to_le_bytes()[0],
            }),
            _ => None,
        }
    }
}
