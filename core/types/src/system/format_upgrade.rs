//! Decides when the cluster's format can be raised (see [`crate::format`]).

use std::collections::BTreeMap;

use crate::format::FORMAT_RAISED_FIRST;
use crate::mutation::{Mutation, is_on};
use crate::system::Members;
use crate::types::NodeId;

/// Returns the format that the system group's leader should raise the cluster to, if every member
/// supports a newer one. `own` is the leader with its format. `linked` has the formats of the
/// members that it has a link to. Without a link to some member, nothing is raised, since that
/// member may come back with an older version.
///
/// A new cluster does not wait for the founders in `absent`. They have no data that an older version would have to
/// read, and must arrive with the cluster's format. Each has the format of its last link, if there was one.
pub fn next(
    members: &Members,
    own: (NodeId, u16),
    linked: &BTreeMap<NodeId, u16>,
    absent: &BTreeMap<NodeId, Option<u16>>,
) -> Option<u16> {
    let format = |id: NodeId| if id == own.0 { Some(own.1) } else { linked.get(&id).copied() };
    let has_majority = 2 * members.iter().filter_map(|member| format(member.id)).count() > members.iter().count();
    let is_new = members.format() < FORMAT_RAISED_FIRST;
    let needed = |id: NodeId| match absent.get(&id) {
        Some(last) if is_new && has_majority => format(id).or(*last).or(Some(own.1)),
        _ => format(id),
    };
    let all: Option<Vec<u16>> = members.iter().map(|member| needed(member.id)).collect();
    let spoken = if is_on(Mutation::RaisedEarly) { own.1 } else { all?.into_iter().min()? };
    let is_newer = spoken > members.format() || is_on(Mutation::FormatRaisedForever);
    (spoken >= FORMAT_RAISED_FIRST && is_newer).then_some(spoken)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::system::Founder;

    #[test]
    fn every_member_must_support_the_format() {
        let mut members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        let next = |members: &Members, own, linked: &[(u64, u16)]| {
            let linked = linked.iter().map(|&(id, format)| (NodeId(id), format)).collect();
            next(members, (NodeId(1), own), &linked, &BTreeMap::new())
        };
        assert_eq!(next(&members, 6, &[(2, 6), (3, 6)]), Some(6));
        assert_eq!(next(&members, 8, &[(2, 9), (3, 7)]), Some(7));
        assert_eq!(next(&members, 6, &[(2, 6)]), None, "one has no link");
        assert_eq!(next(&members, 6, &[(2, 6), (3, 5)]), None, "one is old");
        assert_eq!(next(&members, 5, &[(2, 6), (3, 6)]), None, "the leader is old");
        assert_eq!(next(&members, 5, &[(2, 5), (3, 5)]), None, "nothing was stored before 6");
        members.raise_format(6, members.changes());
        assert_eq!(next(&members, 6, &[(2, 6), (3, 6)]), None, "it is raised");
        members.join("n4", "host4:9000", None).unwrap();
        assert_eq!(next(&members, 7, &[(2, 7), (3, 7)]), None, "one has not arrived yet");
        assert_eq!(next(&members, 7, &[(2, 7), (3, 7), (4, 7)]), Some(7));
        assert_eq!(next(&Members::bootstrap(&[Founder::numbered(1)]), 6, &[]), Some(6), "it is alone");
    }

    #[test]
    fn a_founder_that_is_lost_at_once_counts_with_its_last_format() {
        let members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        let linked = [(NodeId(2), 9)].into_iter().collect();
        let next = |last| next(&members, (NodeId(1), 9), &linked, &[(NodeId(3), Some(last))].into_iter().collect());
        assert_eq!([9, 7, 5].map(next), [Some(9), Some(7), None]);
    }

    #[test]
    fn only_a_new_cluster_leaves_out_founders_that_never_arrived() {
        let mut members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        let next = |members: &Members, linked: &[(u64, u16)], absent: &[u64]| {
            let linked = linked.iter().map(|&(id, format)| (NodeId(id), format)).collect();
            next(members, (NodeId(1), 9), &linked, &absent.iter().map(|id| (NodeId(*id), None)).collect())
        };
        assert_eq!(next(&members, &[(2, 9)], &[3]), Some(9));
        assert_eq!(next(&members, &[(2, 8)], &[3]), Some(8));
        assert_eq!(next(&members, &[], &[2, 3]), None, "there is no majority");
        members.raise_format(8, members.changes());
        assert_eq!(next(&members, &[(2, 9)], &[3]), None, "another leader may have met it");
    }
}
