//! The changes of a cluster's members. The system group applies them in the order of its log.

use crate::error::Error;
use crate::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_READ_REPLICAS};
use crate::limits::{MEMBERS_MAX, REMOVED_MEMBERS_MAX};
use crate::system::members::{check_address, check_name};
use crate::system::{Identity, Member, Members, Vote};
use crate::types::{GroupId, Incarnation, NodeId};

/// How many changes a lost majority may have made without the survivor's knowledge.
const UNKNOWN_CHANGES_MAX: u64 = 1 << 20;
/// How many of these may have been new members.
const UNKNOWN_JOINS_MAX: u64 = 100;

impl Member {
    /// Returns the refusal of a new node that has this member's name or address.
    pub fn refuse_other(&self, new_name: &str, new_address: &str) -> Error {
        let Member { name, id, address, .. } = self;
        let advice = match (name == new_name, address == new_address) {
            _ if self.leaving.is_some() => "wait until it has left".to_owned(),
            (true, false) => "give the new node another name".to_owned(),
            (false, _) => "give the new node another address".to_owned(),
            (true, true) => {
                format!("start it with its data directory; only if that is lost, run `drey remove {name}` first")
            }
        };
        Error::Refused(format!("{name} (id {id}) at {address} is already a member: {advice}"))
    }
}

impl Members {
    /// Raises the cluster's format. Does nothing if the members have changed since version
    /// `changes`, whose members all supported the format.
    pub fn raise_format(&mut self, format: u16, changes: u64) {
        if changes == self.changes && format > self.format {
            self.format = format;
            self.changes += 1;
        }
    }

    pub fn create_identity(&mut self, identity: &Identity, only_first: bool) -> Result<(), Error> {
        if self.format >= FORMAT_WITH_BOUNDS {
            self.identities.revoked_names.check_room(identity, &self.identities)?;
        }
        self.changes += u64::from(self.identities.create(identity, only_first)?);
        Ok(())
    }

    pub fn revoke_identity(&mut self, name: &str) -> Result<(), Error> {
        let identity = self.identities.user(name).map(|user| super::access::remembered(user));
        self.changes += u64::from(self.identities.revoke(name)?);
        if let Some(identity) = identity
            && self.format >= FORMAT_WITH_BOUNDS
        {
            self.identities.remember(&identity);
        }
        Ok(())
    }

    /// Gives a member a vote. Does nothing if the members have changed since version `changes`,
    /// whose votes were counted.
    pub fn give_vote(&mut self, id: NodeId, changes: u64) {
        if changes == self.changes
            && let Some(member) = self.by_id.get_mut(&id).filter(|member| member.vote == Vote::Waits)
        {
            member.vote = Vote::Has;
            self.changes += 1;
        }
    }

    /// Changes a member's address. Two members may have the same address for a while, if one moved
    /// to where the other was before.
    pub fn relocate(&mut self, id: NodeId, address: &str) {
        if let Some(member) = self.by_id.get_mut(&id).filter(|member| member.address != address) {
            address.clone_into(&mut member.address);
            self.changes += 1;
        }
    }

    /// Makes a member that has just joined a permanent read replica.
    pub fn exclude_from_votes(&mut self, id: NodeId) {
        if let Some(member) = self.by_id.get_mut(&id).filter(|member| member.vote == Vote::Waits) {
            member.vote = Vote::Never;
            self.changes += 1;
        }
    }

    /// Adds a member, or finds the one that joined with this incarnation before.
    pub fn join(&mut self, name: &str, address: &str, incarnation: Option<Incarnation>) -> Result<NodeId, Error> {
        check_name(name)?;
        check_address(address)?;
        let same_disk = |member: &&mut Member| incarnation.is_some() && member.incarnation == incarnation;
        if let Some(member) = self.by_id.values_mut().find(same_disk) {
            return match member.leaving {
                None if member.name != name || member.address != address => Err(Error::Refused(format!(
                    "this data directory already belongs to {} (id {}) at {}: start it with that name and address, \
                     or run `drey remove {}`",
                    member.name, member.id, member.address, member.name
                ))),
                None => Ok(member.id),
                Some(_) => Err(Error::Refused(format!(
                    "{} is leaving the cluster: it can join again with an empty data directory",
                    member.name
                ))),
            };
        }
        if incarnation.is_some_and(|incarnation| self.removed.contains(&incarnation)) {
            return Err(Error::Refused(
                "the member with this data directory was removed: delete the directory, then join again".into(),
            ));
        }
        let next = NodeId(self.next_id);
        if let Some(member) = self.by_id.values_mut().find(|member| member.name == name || member.address == address) {
            let is_same = member.name == name && member.address == address && member.leaving.is_none();
            if !is_same || !member.expected {
                return Err(member.refuse_other(name, address));
            }
            if incarnation.is_some() {
                (member.incarnation, member.expected) = (incarnation, false);
                self.changes += 1;
            }
            return Ok(member.id);
        }
        if self.by_id.len() >= MEMBERS_MAX {
            return Err(Error::QuotaExceeded(format!("the cluster has {MEMBERS_MAX} members, the maximum")));
        }
        let (name, address) = (name.to_owned(), address.to_owned());
        // Older versions do not support members without a vote.
        let vote = if self.format >= FORMAT_WITH_READ_REPLICAS { Vote::Waits } else { Vote::Has };
        let expected = incarnation.is_none();
        let member = Member { id: next, name, address, expected, incarnation, leaving: None, vote };
        self.by_id.insert(next, member);
        self.next_id += 1;
        self.changes += 1;
        Ok(next)
    }

    /// Starts to remove a member from these groups. Does nothing if it was removed already.
    pub fn leave(&mut self, id: NodeId, groups: impl Iterator<Item = GroupId>) -> Result<(), Error> {
        let stay = self.by_id.values().filter(|member| member.id != id && member.leaving.is_none()).count();
        match self.by_id.get_mut(&id) {
            None if id.0 < self.next_id => Ok(()),
            None => Err(Error::NotFound(format!("there is no member with the id {id}"))),
            Some(member) if member.leaving.is_some() => Ok(()),
            Some(member) if stay == 0 => {
                Err(Error::Refused(format!("{} is the last member: stop it instead of removing it", member.name)))
            }
            Some(member) => {
                member.leaving = Some(groups.collect());
                self.changes += 1;
                Ok(())
            }
        }
    }

    /// Records that a group has removed a leaving member. When all groups have, the member is
    /// forgotten.
    pub fn left(&mut self, id: NodeId, group: GroupId) {
        let Some(groups) = self.by_id.get_mut(&id).and_then(|member| member.leaving.as_mut()) else { return };
        if groups.remove(&group) {
            self.changes += 1;
        }
        if groups.is_empty() {
            let incarnation = self.by_id.remove(&id).and_then(|member| member.incarnation);
            self.drop_former_placements();
            self.removed.extend(incarnation);
            self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MEMBERS_MAX));
        }
    }

    /// Keeps only this member, because the others are lost for good. They may have made changes
    /// that are not known here, so ids and versions continue past theirs.
    pub fn keep_only(&mut self, id: NodeId) -> Result<(), Error> {
        let Some(member) = self.by_id.get_mut(&id) else {
            return Err(Error::Refused(format!("node {id} was not a member any more")));
        };
        // The only survivor may be a read replica.
        (member.expected, member.leaving, member.vote) = (false, None, Vote::Has);
        let lost = self.by_id.extract_if(.., |other, _| *other != id).collect::<Vec<_>>();
        self.removed.extend(lost.into_iter().filter_map(|(_, member)| member.incarnation));
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MEMBERS_MAX));
        self.drop_former_placements();
        self.continue_in_region_of(id);
        self.changes += UNKNOWN_CHANGES_MAX;
        self.next_id += UNKNOWN_JOINS_MAX;
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::system::Founder;

    fn three() -> Members {
        let founder =
            |id: u64| Founder { id: NodeId(id), name: format!("n{id}"), address: format!("127.0.0.1:900{id}") };
        Members::bootstrap(&[1, 2, 3].map(founder))
    }

    #[test]
    fn a_repeated_join_changes_nothing_and_no_id_is_reused() {
        let mut members = three();
        let four = members.join("n4", "127.0.0.1:9004", Some(Incarnation(44))).unwrap();
        let changes = members.changes();
        assert_eq!(members.join("n4", "127.0.0.1:9004", Some(Incarnation(44))).unwrap(), four);
        assert_eq!(members.changes(), changes);
        assert!(members.join("n4", "127.0.0.1:9004", Some(Incarnation(45))).is_err(), "another disk");
        assert!(members.join("n5", "127.0.0.1:9005", Some(Incarnation(44))).is_err(), "another name for it");
        assert!(members.join("n1", "127.0.0.1:9001", Some(Incarnation(46))).is_err(), "a founder's place");
        assert!(members.join("n9", "127.0.0.1:9004", Some(Incarnation(47))).is_err(), "another's address");
        members.leave(four, [GroupId(0), GroupId(1)].into_iter()).unwrap();
        assert!(members.join("n4", "127.0.0.1:9004", Some(Incarnation(44))).is_err(), "it is leaving");
        members.left(four, GroupId(1));
        assert!(members.get(four).is_some() && !members.stays(four));
        members.left(four, GroupId(0));
        assert!(members.is_gone(four) && members.leave(four, [GroupId(0)].into_iter()).is_ok());
        assert!(members.join("n4", "127.0.0.1:9004", Some(Incarnation(44))).is_err(), "it has left");
        assert_eq!(members.join("n4", "127.0.0.1:9004", Some(Incarnation(48))).unwrap(), NodeId(5));
    }

    #[test]
    fn members_that_were_removed_last_cannot_join_again() {
        let mut members = three();
        let all = 1..=REMOVED_MEMBERS_MAX as u64 + 1;
        for disk in all.clone() {
            let id = members.join("n4", "host:9004", Some(Incarnation(disk))).unwrap();
            members.leave(id, [GroupId(0)].into_iter()).unwrap();
            members.left(id, GroupId(0));
        }
        let again = |disk| members.clone().join("n4", "host:9004", Some(Incarnation(disk)));
        assert_eq!(all.filter(|&disk| again(disk).is_ok()).collect::<Vec<_>>(), [1]);
        assert_eq!(Members::decode(members.encode()).unwrap(), members);
    }

    #[test]
    fn a_reserved_place_is_taken_once() {
        let mut members = three();
        let four = members.join("n4", "host:9004", None).unwrap();
        assert_eq!(members.join("n4", "host:9004", None).unwrap(), four);
        assert!(members.join("n4", "elsewhere:9004", Some(Incarnation(1))).is_err());
        assert_eq!(members.join("n4", "host:9004", Some(Incarnation(1))).unwrap(), four);
        assert!(members.join("n4", "host:9004", Some(Incarnation(2))).is_err());
    }

    #[test]
    fn the_survivor_of_a_lost_quorum_reuses_no_number() {
        let mut members = three();
        members.join("n4", "host:9004", Some(Incarnation(44))).unwrap();
        members.leave(NodeId(2), [GroupId(0)].into_iter()).unwrap();
        let mut elsewhere = members.clone();
        elsewhere.join("n5", "host:9005", Some(Incarnation(55))).unwrap();
        members.keep_only(NodeId(2)).unwrap();
        assert_eq!(members.to_string(), "2 n2");
        assert!(members.changes() > elsewhere.changes());
        assert!(members.is_gone(NodeId(1)) && members.is_gone(NodeId(5)));
        assert!(members.join("n4", "host:9004", Some(Incarnation(44))).is_err(), "it was a member before");
        assert_eq!(members.join("n1", "127.0.0.1:9001", Some(Incarnation(11))).unwrap(), NodeId(105));
        assert_eq!(Members::decode(members.encode()).unwrap(), members);
        assert!(members.keep_only(NodeId(3)).is_err(), "it is no member");
    }

    #[test]
    fn one_count_of_the_votes_gives_one_vote() {
        let mut members = three();
        members.raise_format(FORMAT_WITH_READ_REPLICAS, 0);
        let [four, five] =
            [4, 5].map(|n| members.join(&format!("n{n}"), &format!("h:{n}"), Some(Incarnation(n))).unwrap());
        assert_eq!(members.votes(), 3);
        let counted = members.changes();
        members.give_vote(four, counted);
        members.give_vote(five, counted);
        assert_eq!(members.votes(), 4, "the votes were counted before the first member got one");
        members.exclude_from_votes(four);
        members.exclude_from_votes(five);
        members.give_vote(five, members.changes());
        assert_eq!([four, five].map(|id| members.get(id).unwrap().vote), [Vote::Has, Vote::Never]);
        assert_eq!(Members::decode(members.encode()).unwrap(), members);
        members.leave(four, [GroupId(0)].into_iter()).unwrap();
        assert_eq!(members.votes(), 4, "it still votes");
        members.left(four, GroupId(0));
        assert_eq!(members.votes(), 3);
    }

    #[test]
    fn a_member_can_change_its_address() {
        let mut members = three();
        let changes = members.changes();
        members.relocate(NodeId(2), "127.0.0.1:9002");
        assert_eq!(members.changes(), changes, "it is there already");
        members.relocate(NodeId(2), "10.0.0.2:9000");
        members.relocate(NodeId(7), "10.0.0.7:9000");
        assert_eq!(
            (members.changes(), members.get(NodeId(2)).unwrap().address.as_str()),
            (changes + 1, "10.0.0.2:9000")
        );
        assert!(members.join("n4", "127.0.0.1:9002", Some(Incarnation(4))).is_ok(), "its former address is free");
    }

    #[test]
    fn the_last_member_cannot_leave_and_invalid_names_are_refused() {
        let mut members = three();
        for id in [1, 2] {
            members.leave(NodeId(id), [GroupId(0)].into_iter()).unwrap();
        }
        assert!(members.leave(NodeId(3), [GroupId(0)].into_iter()).is_err());
        assert!(members.leave(NodeId(7), [GroupId(0)].into_iter()).is_err());
        for (name, address) in [
            ("", "h:1"),
            ("a b", "h:1"),
            ("a", ""),
            ("a", "h"),
            ("a", "h:0"),
            ("a", ":1"),
            ("a", "h:x"),
            ("a", "0.0.0.0:1"),
            ("a", "[::]:1"),
        ] {
            assert!(members.join(name, address, None).is_err(), "{name:?} {address:?}");
        }
    }
}
