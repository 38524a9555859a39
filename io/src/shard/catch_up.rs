//! Tracks whether the replicas of a node have caught up with their groups since it started.
//!
//! After a downtime, a node soon knows the leader, but its own data is old until it has applied the
//! entries that it missed. Only the leader knows how many there are. So the replica requests a read
//! index, as a linearizable read does, and has caught up once it has applied all entries up to it.
//!
//! A replica that falls behind later still counts as caught up. Otherwise clients would leave a
//! node that is slow under load, and overload the next one.

use std::collections::BTreeMap;

use drey_core::operation::GroupStatus;
use drey_core::{GroupId, LogIndex, NodeId, Shard};

/// The time after which an unanswered request for a read index is repeated.
const ASK_AGAIN_MS: u64 = 1_000;

/// The progress of one shard's replicas.
#[derive(Debug)]
pub(crate) struct CatchUp {
    node: NodeId,
    groups: BTreeMap<GroupId, Progress>,
    is_waiting: bool,
}

#[derive(Clone, Copy, Debug)]
enum Progress {
    /// A read index was requested at this time.
    Asked(u64),
    /// The replica must apply the entries up to this read index.
    Behind(LogIndex),
    CaughtUp,
}

impl CatchUp {
    /// Returns the progress at the start of a node: no replica has caught up.
    pub(crate) fn new(node: NodeId) -> CatchUp {
        CatchUp { node, groups: BTreeMap::new(), is_waiting: false }
    }

    /// Records the read index of a group.
    pub(crate) fn heard(&mut self, group: GroupId, committed: LogIndex) {
        if let Some(progress @ Progress::Asked(_)) = self.groups.get_mut(&group) {
            *progress = Progress::Behind(committed);
        }
    }

    /// Returns whether a replica has a leader, but has not caught up.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns the groups that have a leader and whose replicas have caught up. Calls `ask` to
    /// request the read indexes of the others.
    pub(crate) fn served_groups(&mut self, shard: &Shard, now_ms: u64, mut ask: impl FnMut(GroupId)) -> Vec<GroupId> {
        let led: Vec<GroupId> = shard.led_groups().collect();
        let served = |group: &GroupId| {
            let is_known = matches!(self.groups.get(group), Some(Progress::CaughtUp));
            is_known || shard.group_status(*group).is_some_and(|status| self.is_caught_up(&status, now_ms, &mut ask))
        };
        let served: Vec<GroupId> = led.iter().copied().filter(served).collect();
        self.is_waiting = served.len() < led.len();
        served
    }

    fn is_caught_up(&mut self, status: &GroupStatus, now_ms: u64, ask: &mut impl FnMut(GroupId)) -> bool {
        let group = status.group;
        let target = match self.groups.get(&group).copied() {
            Some(Progress::Behind(committed)) => committed,
            // The leader's own log has all committed entries, but a new leader does not know yet
            // which of them are.
            _ if status.leader == Some(self.node) => {
                let own = status.matched.iter().find(|(member, _)| *member == self.node);
                let logged = own.map_or(status.committed, |(_, logged)| status.committed.max(*logged));
                self.groups.insert(group, Progress::Behind(logged));
                logged
            }
            Some(Progress::Asked(at_ms)) if now_ms < at_ms + ASK_AGAIN_MS => return false,
            _ => {
                self.groups.insert(group, Progress::Asked(now_ms));
                ask(group);
                return false;
            }
        };
        let is_caught_up = status.applied >= target;
        if is_caught_up {
            self.groups.insert(group, Progress::CaughtUp);
        }
        is_caught_up
    }
}

#[cfg(test)]
mod tests {
    use drey_core::Term;

    use super::*;

    const GROUP: GroupId = GroupId(3);

    fn status(leader: u64, committed: u64, applied: u64) -> GroupStatus {
        GroupStatus {
            group: GROUP,
            leader: Some(NodeId(leader)),
            term: Term(1),
            committed: LogIndex(committed),
            applied: LogIndex(applied),
            voters: Vec::new(),
            learners: Vec::new(),
            matched: Vec::new(),
            scrub: None,
        }
    }

    #[test]
    fn a_follower_has_caught_up_once_it_applied_what_its_leader_had() {
        let (mut catch_up, mut asked) = (CatchUp::new(NodeId(1)), 0);
        let mut look = |catch_up: &mut CatchUp, applied, now_ms| {
            // The replica has applied all entries that it knows of.
            let is_caught_up = catch_up.is_caught_up(&status(2, applied, applied), now_ms, &mut |_| asked += 1);
            (is_caught_up, asked)
        };
        assert_eq!(look(&mut catch_up, 10, 0), (false, 1));
        assert_eq!(look(&mut catch_up, 10, ASK_AGAIN_MS - 1), (false, 1), "the answer is awaited");
        assert_eq!(look(&mut catch_up, 10, ASK_AGAIN_MS), (false, 2), "it was lost");
        catch_up.heard(GROUP, LogIndex(20));
        assert_eq!(look(&mut catch_up, 19, ASK_AGAIN_MS), (false, 2));
        catch_up.heard(GROUP, LogIndex(90));
        assert_eq!(look(&mut catch_up, 20, ASK_AGAIN_MS), (true, 2), "what comes later does not count");
    }

    #[test]
    fn a_leader_has_caught_up_once_it_applied_its_log() {
        let mut catch_up = CatchUp::new(NodeId(1));
        let mut look = |applied, logged| {
            let status = GroupStatus { matched: vec![(NodeId(1), LogIndex(logged))], ..status(1, applied, applied) };
            catch_up.is_caught_up(&status, 0, &mut |_| panic!("it asks itself"))
        };
        assert_eq!([look(4, 5), look(5, 9)], [false, true], "what comes later does not count");
    }
}
