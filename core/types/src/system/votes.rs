//! Decides which read replica gets a vote, one at a time. The system group's leader decides,
//! because only it knows which members have caught up.
//!
//! A vote becomes free only when all groups have removed a voter, so no group ever has more voters
//! than allowed. An unreachable voter keeps its vote, since it may come back.

use crate::system::{Members, Vote};
use crate::types::NodeId;

/// Returns the read replica that should vote from now on, if there are fewer than `voters_max`
/// voters. It is the one that joined first among those that have caught up, and are no standby members.
pub fn next(members: &Members, voters_max: usize, has_caught_up: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    if members.votes() >= voters_max {
        return None;
    }
    let mut waiting = members.iter().filter(|member| member.vote == Vote::Waits && members.may_lead(member.id));
    waiting.find(|member| has_caught_up(member.id)).map(|member| member.id)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::format::FORMAT_WITH_READ_REPLICAS;
    use crate::system::Founder;
    use crate::types::{GroupId, Incarnation};

    #[test]
    fn a_removed_voter_is_replaced_by_the_first_that_has_caught_up() {
        let mut members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        members.raise_format(FORMAT_WITH_READ_REPLICAS, 0);
        for id in 4..=6 {
            members.join(&format!("n{id}"), &format!("host{id}:9000"), Some(Incarnation(id))).unwrap();
        }
        members.exclude_from_votes(NodeId(4));
        assert_eq!(next(&members, 3, |_| true), None, "three vote");
        members.leave(NodeId(2), [GroupId(0)].into_iter()).unwrap();
        assert_eq!(next(&members, 3, |_| true), None, "it is still there");
        members.left(NodeId(2), GroupId(0));
        assert_eq!(next(&members, 3, |_| true), Some(NodeId(5)), "4 never votes");
        assert_eq!(next(&members, 3, |id| id != NodeId(5)), Some(NodeId(6)));
        assert_eq!(next(&members, 3, |_| false), None);
    }
}
