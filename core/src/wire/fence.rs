//! Tells the nodes of a former epoch that a forced promotion has replaced them.
//!
//! After a plain recovery, nodes that still have a quorum go on, because the recovery may have been a mistake. The old region
//! of a forced promotion usually has its quorum, and must stop nevertheless. So the refusal of its links has a [`Fence`].

use drey_types::mutation::{Mutation, is_on};
use drey_types::system::Members;
use drey_types::system::regions::check_region;

/// The news that a region was promoted by force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The region.
    pub region: String,
    /// The epoch that its promotion began.
    pub epoch: u64,
}

/// What a node does when it hears of a [`Fence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceVerdict {
    /// The fence does not concern it.
    GoOn,
    /// The node stops for good, and keeps its files for its operator.
    Stop,
    /// The node stops, and joins the promoted region with a new id.
    Rejoin,
}

impl Fence {
    /// Returns the fence for a peer of this epoch, if there is one.
    pub fn for_epoch(members: &Members, peer_epoch: u64) -> Option<Fence> {
        let forced = members.regions().forced.as_ref().filter(|forced| peer_epoch < forced.epoch)?;
        Some(Fence { region: forced.region.clone(), epoch: forced.epoch })
    }

    /// Decides for a node of this epoch and region. `has_quorum` says whether it is a voter that can still serve.
    pub fn verdict(&self, epoch: u64, region: Option<&str>, has_quorum: bool) -> FenceVerdict {
        if epoch >= self.epoch || (has_quorum && is_on(Mutation::QuorumIgnoresFence)) {
            return FenceVerdict::GoOn;
        }
        // A voter with a quorum may have acknowledged writes that the promoted member lacks.
        if region == Some(&self.region) && !has_quorum { FenceVerdict::Rejoin } else { FenceVerdict::Stop }
    }

    /// Returns the field of a handshake: `epoch u64 | region`.
    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.epoch.to_le_bytes(), self.region.as_bytes()].concat()
    }

    pub(super) fn decode(field: &[u8]) -> Option<Fence> {
        let (epoch, region) = field.split_first_chunk()?;
        let region = str::from_utf8(region).ok().filter(|region| check_region(region).is_ok())?;
        Some(Fence { region: region.to_owned(), epoch: u64::from_le_bytes(*epoch) })
    }
}
