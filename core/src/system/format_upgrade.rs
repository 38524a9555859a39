//! Decides when the cluster's format can be raised (see [`crate::wire::format`]).

use std::collections::BTreeMap;

use crate::mutation::{Mutation, is_on};
use crate::system::Members;
use crate::types::NodeId;
use crate::wire::format::FORMAT_RAISED_FIRST;

/// Returns the format that the system group's leader should raise the cluster to, if every member
/// supports a newer one. `own` is the leader with its format. `linked` has the formats of the
/// members that it has a link to. Without a link to some member, nothing is raised, since that
/// member may come back with an older version.
pub(crate) fn next(members: &Members, own: (NodeId, u16), linked: &BTreeMap<NodeId, u16>) -> Option<u16> {
    let format = |id: NodeId| if id == own.0 { Some(own.1) } else { linked.get(&id).copied() };
    let all: Option<Vec<u16>> = members.iter().map(|member| format(member.id)).collect();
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
            next(members, (NodeId(1), own), &linked.iter().map(|&(id, format)| (NodeId(id), format)).collect())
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
}
