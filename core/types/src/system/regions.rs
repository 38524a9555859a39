//! The regions of a cluster's members, and the one that votes.
//!
//! A region alone changes no vote. Once a region is promoted, it is the **primary region**, and only its members have
//! votes. The members of other regions are **standby** members. Each group then follows the votes: see
//! [`reconcile`](super::reconcile).

use std::fmt;

use bytes::Bytes;

use crate::codec::codec;
use crate::error::Error;
use crate::format::{FORMAT_WITH_REGIONS, FORMAT_WITH_SIGNED_FENCES};
use crate::limits::{MEMBERS_MAX, NODE_NAME_BYTES_MAX};
use crate::system::fencing::KEY_BYTES;
use crate::system::{Member, Members, Vote, check_name};
use crate::types::NodeId;

/// A region with this many voters survives the loss of one. No promotion needs more.
const VOTERS_NEEDED_MAX: usize = 3;

/// What a cluster stores about regions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Regions {
    /// The only region whose members vote. `None`: regions do not matter for votes.
    pub primary: Option<String>,
    /// How often the primary region has changed.
    pub promotions: u64,
    /// The last forced promotion.
    pub forced: Option<ForcedPromotion>,
    /// The members that have named a region, in the order of their ids.
    pub placements: Vec<Placement>,
}

/// A promotion for which the former primary region was given up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ForcedPromotion {
    /// The region that was promoted.
    pub region: String,
    /// The epoch that it began. Nodes of earlier epochs are fenced.
    pub epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Placement {
    pub member: NodeId,
    pub region: String,
}

/// A change of the [`Regions`]. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegionChange {
    /// Names the region of a member.
    Place {
        /// The member.
        member: NodeId,
        /// Its region.
        region: String,
    },
    /// Makes a region the primary one.
    Promote {
        /// The region.
        region: String,
        /// The members of it that get a vote at once. Others get theirs when they have caught up.
        voters: Vec<NodeId>,
        /// [`Regions::promotions`] when the operator decided. The change is refused if another promotion came first.
        promotions: u64,
    },
    /// Lets the members of all regions vote again.
    PromoteAll {
        /// As for [`RegionChange::Promote`].
        promotions: u64,
    },
    /// Stores the public key with which the others verify a [fence](super::fencing) of a member.
    SetKey {
        /// The member.
        member: NodeId,
        /// Its key.
        key: Bytes,
    },
}

codec! { struct Regions { primary, promotions, forced, placements } }
codec! { struct ForcedPromotion { region, epoch } }
codec! { struct Placement { member, region } }
codec! {
    enum RegionChange {
        0: Place { member, region },
        1: Promote { region, voters, promotions },
        2: PromoteAll { promotions },
        3: SetKey { member, key },
    }
}

/// Refuses invalid names of regions. They follow the rules for the names of nodes.
pub fn check_region(region: &str) -> Result<(), Error> {
    check_name(region).map_err(|_| {
        let start: String = region.chars().take(NODE_NAME_BYTES_MAX).collect();
        Error::invalid(format!("invalid region {start:?}: use 1 to {NODE_NAME_BYTES_MAX} of a-z A-Z 0-9 . _ -"))
    })
}

impl Regions {
    /// Returns the region of a member, if it has named one.
    pub fn of(&self, member: NodeId) -> Option<&str> {
        self.placements.iter().find(|placed| placed.member == member).map(|placed| placed.region.as_str())
    }

    /// Returns whether a member's region lets it vote.
    pub fn allow_vote(&self, member: NodeId) -> bool {
        self.primary.is_none() || self.primary.as_deref() == self.of(member)
    }

    /// Returns whether bytes from a peer or a disk have only what a cluster can have stored.
    pub(super) fn are_valid(&self) -> bool {
        let placed = self.placements.iter().map(|placed| &placed.region);
        let mut names = placed.chain(&self.primary).chain(self.forced.as_ref().map(|forced| &forced.region));
        self.placements.len() <= MEMBERS_MAX && names.all(|name| check_region(name).is_ok())
    }

    fn check_no_promotion_since(&self, promotions: u64) -> Result<(), Error> {
        if promotions == self.promotions {
            return Ok(());
        }
        let voting = self.primary.as_ref().map_or("all regions".to_owned(), |region| format!("region {region}"));
        Err(Error::Refused(format!("another promotion came first, and has given the votes to {voting}")))
    }

    fn set_primary(&mut self, primary: Option<String>) {
        self.primary = primary;
        self.promotions = self.promotions.wrapping_add(1);
    }
}

impl RegionChange {
    /// Checks the limits.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            RegionChange::Promote { voters, .. } if voters.len() > MEMBERS_MAX => {
                Err(Error::invalid(format!("a cluster has at most {MEMBERS_MAX} members")))
            }
            RegionChange::Place { region, .. } | RegionChange::Promote { region, .. } => check_region(region),
            RegionChange::SetKey { key, .. } if key.len() != KEY_BYTES => {
                Err(Error::invalid(format!("the key of a member has {KEY_BYTES} bytes")))
            }
            RegionChange::PromoteAll { .. } | RegionChange::SetKey { .. } => Ok(()),
        }
    }

    /// Returns the format that introduced the change.
    pub fn format(&self) -> u16 {
        match self {
            RegionChange::Place { .. } | RegionChange::Promote { .. } | RegionChange::PromoteAll { .. } => {
                FORMAT_WITH_REGIONS
            }
            RegionChange::SetKey { .. } => FORMAT_WITH_SIGNED_FENCES,
        }
    }
}

impl fmt::Display for RegionChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegionChange::Place { member, region } => write!(f, "place member {member} in region {region}"),
            RegionChange::Promote { region, .. } => write!(f, "promote region {region}"),
            RegionChange::PromoteAll { .. } => write!(f, "promote all regions"),
            RegionChange::SetKey { member, .. } => write!(f, "store the key of member {member}"),
        }
    }
}

impl Members {
    /// Returns the regions.
    pub fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Returns whether a member is outside of the primary region.
    pub fn is_standby(&self, id: NodeId) -> bool {
        self.get(id).is_some() && !self.regions.allow_vote(id)
    }

    /// Returns whether a member stays, and is in a region that votes.
    pub fn may_lead(&self, id: NodeId) -> bool {
        self.stays(id) && self.regions.allow_vote(id)
    }

    /// Returns the members of a region that can vote once it is the primary one.
    pub fn candidates<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a Member> {
        let can_vote = |member: &&Member| member.leaving.is_none() && member.vote != Vote::Never;
        self.iter().filter(can_vote).filter(move |member| self.regions.of(member.id) == Some(region))
    }

    /// Returns how many voters a region needs for a planned promotion: as many as the region with the most has now, but no
    /// more than survive a failure.
    pub fn voters_needed(&self) -> usize {
        let voters = || self.iter().filter(|member| member.vote == Vote::Has && member.leaving.is_none());
        let beside =
            |one: &Member| voters().filter(|other| self.regions.of(other.id) == self.regions.of(one.id)).count();
        voters().map(beside).max().unwrap_or(0).clamp(1, VOTERS_NEEDED_MAX)
    }

    /// Fails unless a region exists and has at least `needed` [candidates](Members::candidates).
    pub fn check_candidates(&self, region: &str, needed: usize) -> Result<(), Error> {
        if self.regions.placements.iter().all(|placed| placed.region != region) {
            return Err(Error::NotFound(format!("no member is in region {region}: start its members with --region")));
        }
        match self.candidates(region).count() {
            count if count >= needed => Ok(()),
            count => Err(too_few_voters(region, count, needed)),
        }
    }

    pub fn change_regions(&mut self, change: &RegionChange) -> Result<(), Error> {
        match change {
            RegionChange::Place { member, region } if self.regions.of(*member) == Some(region) => return Ok(()),
            RegionChange::Promote { region, .. } if self.regions.primary.as_ref() == Some(region) => return Ok(()),
            RegionChange::PromoteAll { .. } if self.regions.primary.is_none() => return Ok(()),
            RegionChange::SetKey { member, key } if self.fencing.key_of(*member) == Some(key) => return Ok(()),
            RegionChange::SetKey { member, key } => {
                self.get(*member).ok_or_else(|| no_such_member(*member))?;
                self.fencing.set_key(*member, key);
            }
            RegionChange::Place { member, region } => self.place(*member, region)?,
            RegionChange::Promote { region, voters, promotions } => {
                self.regions.check_no_promotion_since(*promotions)?;
                self.promote(region, voters)?;
            }
            RegionChange::PromoteAll { promotions } => {
                self.regions.check_no_promotion_since(*promotions)?;
                self.regions.set_primary(None);
            }
        }
        self.changes += 1;
        Ok(())
    }

    fn place(&mut self, id: NodeId, region: &str) -> Result<(), Error> {
        let member = self.get(id).ok_or_else(|| no_such_member(id))?;
        if let (Vote::Has, Some(primary)) = (member.vote, &self.regions.primary) {
            let name = &member.name;
            return Err(Error::Refused(format!(
                "{name} votes in the primary region {primary}, so it cannot move to {region}: remove it, and let it join again"
            )));
        }
        let placements = &mut self.regions.placements;
        placements.retain(|placed| placed.member != id);
        let position = placements.partition_point(|placed| placed.member < id);
        placements.insert(position, Placement { member: id, region: region.to_owned() });
        Ok(())
    }

    fn promote(&mut self, region: &str, named_voters: &[NodeId]) -> Result<(), Error> {
        let needed = self.voters_needed();
        self.check_candidates(region, needed)?;
        let will_vote = |member: &&Member| member.vote == Vote::Has || named_voters.contains(&member.id);
        let voters: Vec<NodeId> = self.candidates(region).filter(will_vote).map(|member| member.id).collect();
        if voters.len() < needed {
            return Err(too_few_voters(region, voters.len(), needed));
        }
        self.regions.set_primary(Some(region.to_owned()));
        for member in self.by_id.values_mut() {
            if voters.contains(&member.id) {
                member.vote = Vote::Has;
            } else if member.vote == Vote::Has && !self.regions.allow_vote(member.id) {
                member.vote = Vote::Waits;
            }
        }
        Ok(())
    }

    /// Forgets the regions and the keys of those that are no members any more.
    pub(super) fn drop_former_placements(&mut self) {
        self.regions.placements.retain(|placed| self.by_id.contains_key(&placed.member));
        self.fencing.keys.retain(|stored| self.by_id.contains_key(&stored.member));
    }

    /// Lets the region of the only member vote, after a recovery from a lost quorum.
    pub(super) fn continue_in_region_of(&mut self, survivor: NodeId) {
        if !self.regions.allow_vote(survivor) {
            self.regions.set_primary(self.regions.of(survivor).map(str::to_owned));
        }
    }

    /// Makes the recovery of `survivor` a forced promotion of its region.
    pub fn fence_epochs_before(&mut self, epoch: u64, survivor: NodeId) -> Result<(), Error> {
        let region =
            self.regions.of(survivor).ok_or_else(|| Error::Refused(format!("node {survivor} has no region")))?;
        let region = region.to_owned();
        self.regions.set_primary(Some(region.clone()));
        self.regions.forced = Some(ForcedPromotion { region, epoch });
        Ok(())
    }
}

fn no_such_member(id: NodeId) -> Error {
    Error::NotFound(format!("there is no member with the id {id}"))
}

fn too_few_voters(region: &str, count: usize, needed: usize) -> Error {
    Error::Refused(format!(
        "region {region} needs {needed} members that can vote, and has {count}. Members with --non-voting never vote, and a \
         node names its region a few seconds after its start"
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::format::FORMAT;
    use crate::system::{Founder, votes};
    use crate::types::GroupId;

    /// Returns voters with these regions, and the ids from 1 on.
    fn placed_in(regions: &[&str]) -> Members {
        let mut members = Members::bootstrap(&(1..=regions.len() as u64).map(Founder::numbered).collect::<Vec<_>>());
        members.raise_format(FORMAT, 0);
        for (region, id) in regions.iter().zip(1..) {
            members.change_regions(&RegionChange::Place { member: NodeId(id), region: (*region).into() }).unwrap();
        }
        members
    }

    fn promotion(members: &Members, region: &str) -> RegionChange {
        let voters = members.candidates(region).map(|member| member.id).collect();
        RegionChange::Promote { region: region.into(), voters, promotions: members.regions.promotions }
    }

    fn promote(members: &mut Members, region: &str) -> Result<(), Error> {
        members.change_regions(&promotion(members, region))
    }

    fn voters(members: &Members) -> Vec<u64> {
        members.iter().filter(|member| member.vote == Vote::Has).map(|member| member.id.0).collect()
    }

    #[test]
    fn only_the_primary_region_votes() {
        let mut members = placed_in(&["a", "a", "b", "b"]);
        assert_eq!(voters(&members), [1, 2, 3, 4]);
        for (region, expected) in [("a", [1, 2]), ("b", [3, 4]), ("a", [1, 2])] {
            promote(&mut members, region).unwrap();
            assert_eq!(voters(&members), expected);
            assert_eq!(votes::next(&members, 7, |_| true), None);
            assert_eq!(Members::decode(members.encode()).unwrap(), members);
        }
        members.change_regions(&RegionChange::PromoteAll { promotions: 3 }).unwrap();
        assert_eq!(votes::next(&members, 7, |_| true), Some(NodeId(3)));
    }

    #[test]
    fn of_two_promotions_at_once_the_second_is_refused_and_the_first_can_be_repeated() {
        let mut members = placed_in(&["a", "b", "c"]);
        let [first, second] = ["b", "c"].map(|region| promotion(&members, region));
        members.change_regions(&first).unwrap();
        let promoted = members.clone();
        assert!(matches!(members.change_regions(&second), Err(Error::Refused(_))));
        members.change_regions(&first).unwrap();
        assert_eq!(members, promoted);
    }

    #[test]
    fn a_refused_change_changes_nothing() {
        let mut members = placed_in(&["a", "a", "a", "b", "b"]);
        promote(&mut members, "a").unwrap();
        let before = members.clone();
        assert!(matches!(promote(&mut members, "c"), Err(Error::NotFound(_))));
        assert!(matches!(promote(&mut members, "b"), Err(Error::Refused(_))));
        let move_of_voter = RegionChange::Place { member: NodeId(1), region: "b".into() };
        assert!(matches!(members.change_regions(&move_of_voter), Err(Error::Refused(_))));
        assert_eq!(members, before);
    }

    #[test]
    fn the_region_of_a_survivor_votes_and_removed_members_have_none() {
        let mut members = placed_in(&["a", "b", "b"]);
        promote(&mut members, "b").unwrap();
        members.leave(NodeId(3), [GroupId(0)].into_iter()).unwrap();
        members.left(NodeId(3), GroupId(0));
        assert_eq!(members.regions.of(NodeId(3)), None);
        members.keep_only(NodeId(1)).unwrap();
        assert_eq!((members.regions.primary.as_deref(), members.regions.placements.len()), (Some("a"), 1));
        assert_eq!(members.regions.forced, None);
    }
}
