//! The regions of members, and the promotion of one of them.

use drey_types::NodeId;
use drey_types::system::regions::RegionChange;
use drey_types::system::{Member, Vote};

use crate::refusal::{Why, require};
use crate::state::Cluster;

impl Cluster {
    pub(super) fn change_regions(&mut self, change: &RegionChange) -> Result<(), Why> {
        let before = self.clone();
        match change {
            RegionChange::Place { member, region } if self.regions.get(member) != Some(region) => {
                let vote = self.members.get(member).ok_or(Why::NotFound)?.vote;
                // Only the primary region may have votes.
                require(vote != Vote::Has || self.primary_region.is_none(), Why::Conflict)?;
                self.regions.insert(*member, region.clone());
            }
            RegionChange::Promote { region, voters, promotions } if self.primary_region.as_ref() != Some(region) => {
                require(*promotions == self.promotions, Why::Conflict)?;
                self.promote(region, voters)?;
            }
            RegionChange::PromoteAll { promotions } if self.primary_region.is_some() => {
                require(*promotions == self.promotions, Why::Conflict)?;
                self.primary_region = None;
            }
            RegionChange::SetKey { member, key } => {
                require(self.members.contains_key(member), Why::NotFound)?;
                self.keys.insert(*member, key.clone());
            }
            RegionChange::Place { .. } | RegionChange::Promote { .. } | RegionChange::PromoteAll { .. } => {}
        }
        self.promotions += u64::from(self.primary_region != before.primary_region);
        self.changes += u64::from(*self != before);
        Ok(())
    }

    /// The region must get three voters, unless no region had as many.
    fn promote(&mut self, region: &String, voters: &[NodeId]) -> Result<(), Why> {
        require(self.regions.values().any(|known| known == region), Why::NotFound)?;
        let mut promoted = self.clone();
        for member in self.members.values() {
            let vote = match (self.regions.get(&member.id) == Some(region), member.vote) {
                (true, Vote::Waits) if voters.contains(&member.id) && member.leaving.is_none() => Vote::Has,
                (false, Vote::Has) => Vote::Waits,
                (_, vote) => vote,
            };
            promoted.members[&member.id].vote = vote;
        }
        require(promoted.most_voters_in_a_region() >= self.most_voters_in_a_region().clamp(1, 3), Why::Conflict)?;
        *self = Cluster { primary_region: Some(region.clone()), ..promoted };
        Ok(())
    }

    fn most_voters_in_a_region(&self) -> usize {
        let votes = |member: &&Member| member.vote == Vote::Has && member.leaving.is_none();
        let regions: Vec<_> = self.members.values().filter(votes).map(|member| self.regions.get(&member.id)).collect();
        regions.iter().map(|one| regions.iter().filter(|other| *other == one).count()).max().unwrap_or(0)
    }
}
