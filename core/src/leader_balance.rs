//! Decides which member should lead. A leader transfers its group to a member with a higher
//! [rank](LeaderRank). Among members of equal rank, one that leads at least two groups more than
//! another transfers one, unless an operator has chosen it. Each shard balances its own groups.
//!
//! A new leader keeps its group for a while, so that one election does not follow another. A shard
//! transfers one group at a time, so that writes to the other groups continue.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use drey_types::operation::GroupStatus;
use drey_types::{GroupId, NodeId};

use crate::raft::LeaderRank;

/// How long a leader keeps a group before it may transfer it to a member of equal rank.
const LED_MS_MIN: u64 = 10_000;
/// The same for a member of higher rank.
const OUTRANKED_LED_MS_MIN: u64 = 2_000;
/// The time between two transfers of a shard.
pub(crate) const BALANCE_EVERY_MS: u64 = 1_000;
/// How long to skip a member that declined a group. Its disk may be stalled.
const DECLINED_MS: u64 = 30_000;

/// How long a disk must be slow before its node is demoted.
const SLOW_MS_MIN: u64 = 10_000;
/// How long a node stays demoted after its disk was last slow: the first time, and at most.
const PROBATION_MS_MIN: u64 = 60_000;
const PROBATION_MS_MAX: u64 = 3_600_000;

/// Decides whether a slow disk lowers the rank of its node.
///
/// A disk may look fast only because its node has lost its load. So the node stays demoted for a
/// probation period, which doubles with each relapse.
#[derive(Debug, Default)]
pub(crate) struct SlowDisk {
    slow_since_ms: Option<u64>,
    demoted_until_ms: u64,
    probation_ms: u64,
}

impl SlowDisk {
    /// Takes the current state of the disk, and returns whether the node is demoted.
    pub(crate) fn is_demoted(&mut self, is_slow: bool, now_ms: u64) -> bool {
        let was_demoted = now_ms < self.demoted_until_ms;
        if !is_slow {
            self.slow_since_ms = None;
            return was_demoted;
        }
        if !was_demoted {
            if now_ms < *self.slow_since_ms.get_or_insert(now_ms) + SLOW_MS_MIN {
                return false;
            }
            let is_relapse = now_ms < self.demoted_until_ms + PROBATION_MS_MAX;
            let doubled_ms = if is_relapse { 2 * self.probation_ms } else { 0 };
            self.probation_ms = doubled_ms.clamp(PROBATION_MS_MIN, PROBATION_MS_MAX);
        }
        self.demoted_until_ms = now_ms + self.probation_ms;
        true
    }
}

/// A group that this node leads.
#[derive(Clone, Debug)]
pub(crate) struct LedGroup {
    pub group: GroupId,
    /// The rank of this node's replica.
    pub rank: LeaderRank,
    pub led_ms: u64,
    /// Whether an operator has chosen this leader.
    pub is_chosen: bool,
    /// Whether it sends a copy, which another leader would have to begin again.
    pub sends_copies: bool,
    /// The other voters that could lead now.
    pub candidates: Vec<(NodeId, LeaderRank)>,
}

/// The offer of a group's leadership to a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeadershipOffer {
    pub group: GroupId,
    pub to: NodeId,
    pub at_ms: u64,
}

impl LeadershipOffer {
    /// Returns whether this member recently got the offer and did not accept it.
    pub(crate) fn was_declined_by(&self, id: NodeId, groups: &[GroupStatus], own: NodeId, now_ms: u64) -> bool {
        let still_led = groups.iter().any(|group| group.group == self.group && group.leader == Some(own));
        self.to == id && still_led && now_ms < self.at_ms + DECLINED_MS
    }
}

/// Returns one of the groups in `led` that `own` should transfer, and the member that should lead it.
pub(crate) fn next(groups: &[GroupStatus], own: NodeId, led: &[LedGroup]) -> Option<(GroupId, NodeId)> {
    let mut leads: BTreeMap<Option<NodeId>, usize> = BTreeMap::new();
    for group in groups {
        *leads.entry(group.leader).or_default() += 1;
    }
    let count = |id: NodeId| leads.get(&Some(id)).copied().unwrap_or_default();
    let are_counts_known = !leads.contains_key(&None);
    let is_better = |group: &LedGroup, id: NodeId, rank: LeaderRank| match rank.cmp(&group.rank) {
        _ if group.sends_copies && (group.rank.is_healthy || !rank.is_healthy) => false,
        Ordering::Greater => group.led_ms >= OUTRANKED_LED_MS_MIN,
        Ordering::Equal => {
            are_counts_known && !group.is_chosen && group.led_ms >= LED_MS_MIN && count(id) + 2 <= count(own)
        }
        Ordering::Less => false,
    };
    let transfers = led.iter().flat_map(|group| group.candidates.iter().map(move |&(id, rank)| (group, id, rank)));
    let useful = transfers.filter(|&(group, id, rank)| is_better(group, id, rank));
    let best = useful.min_by_key(|&(group, id, rank)| (Reverse(rank), count(id), id, group.group));
    best.map(|(group, id, _)| (group.group, id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_types::{LogIndex, Term};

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

    fn healthy(priority: u8) -> LeaderRank {
        LeaderRank { priority, ..LeaderRank::default() }
    }

    /// Balances until no group moves. Returns the number of moves, and how many groups each node leads.
    fn balance(leaders: &[u64], ranks: [LeaderRank; 3], change: impl Fn(&mut LedGroup)) -> (usize, [usize; 3]) {
        let mut groups: Vec<_> = (0..).zip(leaders).map(|(id, leader)| group(id, *leader)).collect();
        let nodes = || (1..).map(NodeId).zip(ranks);
        let next_of = |groups: &[GroupStatus], (own, rank)| {
            let describe = |status: &GroupStatus| LedGroup {
                group: status.group,
                rank,
                led_ms: LED_MS_MIN,
                is_chosen: false,
                sends_copies: false,
                candidates: nodes().filter(|(id, _)| *id != own).collect(),
            };
            let mut led: Vec<_> = groups.iter().filter(|group| group.leader == Some(own)).map(describe).collect();
            led.iter_mut().for_each(&change);
            next(groups, own, &led)
        };
        let mut moves = 0;
        while let Some((id, transferee)) = nodes().find_map(|node| next_of(&groups, node)) {
            groups[id.0 as usize].leader = Some(transferee);
            moves += 1;
            assert!(moves <= groups.len(), "the leaders oscillate");
        }
        (moves, [1, 2, 3].map(|id| groups.iter().filter(|group| group.leader == Some(NodeId(id))).count()))
    }

    #[test]
    fn leaders_end_up_balanced_among_the_members_of_the_highest_rank() {
        assert_eq!(balance(&[1; 17], [1, 1, 1].map(healthy), |_| {}), (11, [6, 6, 5]));
        assert_eq!(balance(&[1; 17], [0, 1, 1].map(healthy), |_| {}), (17, [0, 9, 8]));
        assert_eq!(balance(&[1; 17], [1, 2, 3].map(healthy), |_| {}), (17, [0, 0, 17]));
        let slow = LeaderRank { is_healthy: false, ..healthy(9) };
        assert_eq!(balance(&[1; 17], [slow, healthy(0), slow], |_| {}), (17, [0, 17, 0]));
        assert_eq!(balance(&[1, 2, 3], [slow; 3], |_| {}), (0, [1, 1, 1]));
    }

    #[test]
    fn a_chosen_leader_yields_only_to_a_higher_rank() {
        let choose = |group: &mut LedGroup| group.is_chosen = true;
        assert_eq!(balance(&[1; 4], [1, 1, 1].map(healthy), choose), (0, [4, 0, 0]));
        assert_eq!(balance(&[1; 4], [1, 2, 1].map(healthy), choose), (4, [0, 4, 0]));
    }

    #[test]
    fn no_group_moves_to_a_member_that_cannot_lead_or_while_another_has_no_leader() {
        let equal = [1, 1, 1].map(healthy);
        assert_eq!(balance(&[1; 4], equal, |group| group.candidates.clear()).0, 0);
        assert_eq!(balance(&[1; 4], equal, |group| group.candidates.retain(|(id, _)| id.0 != 2)), (2, [2, 0, 2]));
        assert_eq!(balance(&[1; 4], equal, |group| group.led_ms -= 1).0, 0);
        assert_eq!(balance(&[1; 4], [1, 2, 2].map(healthy), |group| group.sends_copies = true).0, 0);
        assert_eq!(balance(&[0, 1, 1, 1], equal, |_| {}).0, 0);
    }

    #[test]
    fn a_disk_that_is_slow_only_while_its_node_leads_gets_ever_fewer_chances() {
        let mut disk = SlowDisk::default();
        let mut is_demoted = false;
        let mut demotions = Vec::new();
        for second in 0..1_000 {
            let was_demoted = is_demoted;
            is_demoted = disk.is_demoted(!was_demoted, second * 1_000);
            demotions.extend((is_demoted && !was_demoted).then_some(second));
        }
        assert_eq!(demotions, [10, 81, 212, 463, 954]);
    }

    #[test]
    fn short_periods_of_slowness_demote_no_node() {
        let mut disk = SlowDisk::default();
        assert!((0..100).all(|second| !disk.is_demoted(second % 10 < 9, second * 1_000)));
    }
}
