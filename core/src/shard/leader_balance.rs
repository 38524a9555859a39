//! Balances leaders among the members: if one leads at least two groups more than another, it
//! transfers one. Each shard balances its own groups.
//!
//! A new leader keeps its group for a while, so that one election does not follow another. A shard
//! transfers one group at a time, so that writes to the other groups continue.

use std::collections::BTreeMap;

use crate::operation::GroupStatus;
use crate::types::{GroupId, NodeId};

/// How long a leader keeps a group before it may transfer it.
pub(super) const LED_MS_MIN: u64 = 10_000;
/// The time between two transfers of a shard.
pub(super) const BALANCE_EVERY_MS: u64 = 1_000;
/// How long to skip a member that declined a group. Its disk may be stalled.
const DECLINED_MS: u64 = 30_000;

/// The offer of a group's leadership to a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeadershipOffer {
    pub group: GroupId,
    pub to: NodeId,
    pub at_ms: u64,
}

impl LeadershipOffer {
    /// Returns whether this member recently got the offer and did not accept it.
    pub(super) fn was_declined_by(&self, id: NodeId, groups: &[GroupStatus], own: NodeId, now_ms: u64) -> bool {
        let still_led = groups.iter().any(|group| group.group == self.group && group.leader == Some(own));
        self.to == id && still_led && now_ms < self.at_ms + DECLINED_MS
    }
}

/// Returns a group that `own` should transfer, and the member that should lead it. `may_lead`
/// selects the members, `may_move` the groups. Returns `None` while any group has no leader.
pub(super) fn next(
    groups: &[GroupStatus],
    own: NodeId,
    may_lead: impl Fn(NodeId) -> bool,
    may_move: impl Fn(GroupId) -> bool,
) -> Option<(GroupId, NodeId)> {
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    for group in groups {
        *leads.entry(group.leader?).or_default() += 1;
    }
    let count = |id: NodeId| leads.get(&id).copied().unwrap_or_default();
    let mine = groups.iter().filter(|group| group.leader == Some(own) && may_move(group.group));
    let transferees = mine.flat_map(|group| group.voters.iter().map(move |voter| (group.group, *voter)));
    let transferees = transferees
        .filter(|(_, transferee)| *transferee != own && may_lead(*transferee) && count(*transferee) + 2 <= count(own));
    transferees.min_by_key(|(group, transferee)| (count(*transferee), *transferee, *group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogIndex, Term};

    fn group(id: u32, leader: u64) -> GroupStatus {
        GroupStatus {
            group: GroupId(id),
            leader: (leader != 0).then_some(NodeId(leader)),
            term: Term(1),
            committed: LogIndex(1),
            applied: LogIndex(1),
            voters: [1, 2, 3].map(NodeId).to_vec(),
            learners: Vec::new(),
            matched: Vec::new(),
            scrub: None,
        }
    }

    #[test]
    fn a_member_that_declined_a_group_is_skipped_for_a_while() {
        let offer = LeadershipOffer { group: GroupId(1), to: NodeId(2), at_ms: 5_000 };
        let has_declined =
            |leader, id, now_ms| offer.was_declined_by(NodeId(id), &[group(1, leader)], NodeId(1), now_ms);
        assert!(has_declined(1, 2, 6_000));
        assert!(!has_declined(1, 3, 6_000), "another member did not get the offer");
        assert!(!has_declined(2, 2, 6_000), "it leads now");
        assert!(!has_declined(1, 2, 35_000), "it is long ago");
    }

    #[test]
    fn leaders_end_up_balanced() {
        let mut groups: Vec<_> = (0..17).map(|id| group(id, 1)).collect();
        let mut moves = 0;
        while let Some((id, transferee)) = (1..=3).find_map(|own| next(&groups, NodeId(own), |_| true, |_| true)) {
            groups[id.0 as usize].leader = Some(transferee);
            moves += 1;
        }
        let count = |id| groups.iter().filter(|group| group.leader == Some(NodeId(id))).count();
        assert_eq!((moves, [1, 2, 3].map(count)), (11, [6, 6, 5]));
    }

    #[test]
    fn no_group_moves_to_a_member_that_cannot_lead_or_while_another_has_no_leader() {
        let groups: Vec<_> = (0..4).map(|id| group(id, 1)).collect();
        assert_eq!(next(&groups, NodeId(1), |_| false, |_| true), None);
        assert_eq!(next(&groups, NodeId(1), |id| id == NodeId(3), |_| true), Some((GroupId(0), NodeId(3))));
        assert_eq!(next(&groups, NodeId(1), |_| true, |_| false), None);
        let leaderless: Vec<_> = (0..4).map(|id| group(id, u64::from(id > 0))).collect();
        assert_eq!(next(&leaderless, NodeId(1), |_| true, |_| true), None);
    }
}
