//! The fence that a promoted member leaves in the backup, for a former region that has no link to it.
//!
//! ```text
//! member u64 | epoch u64 | signature            (little endian)
//! ```
//! The signature is that of the member's key, which [the former cluster has stored](drey_core::system::fencing). It
//! covers the member, the epoch, and the epoch that is fenced.

use drey_core::NodeId;
use drey_core::wire::fence::Fence;
use drey_tls::{MemberKey, PublicKey};

use super::handle::NodeHandle;

/// Returns the public key of a node, once its key pair is on disk.
pub fn saved_public_key(node: &NodeHandle) -> Option<PublicKey> {
    let keys = &node.shared.member_keys;
    keys.save(&node.shared.roster).ok().map(|()| keys.own.public())
}

/// Returns the epoch that a node has fenced and the fence, if its forced promotion has begun the present epoch.
pub fn signed_fence(node: &NodeHandle) -> Option<(u64, Vec<u8>)> {
    let shared = &node.shared;
    let members = shared.roster.members();
    let epoch = members.regions().forced.as_ref()?.epoch;
    let succession = members.fencing().succession.as_ref()?;
    if succession.promoted != shared.node() || epoch != shared.identity.epoch {
        return None;
    }
    let signature = shared.member_keys.own.sign(&signed(shared.node(), epoch, succession.former_epoch));
    let fence = [&shared.node().0.to_le_bytes()[..], &epoch.to_le_bytes(), &signature].concat();
    Some((succession.former_epoch, fence))
}

/// Stops a node for good if one of its members has signed `fence` for its epoch. Returns whether that is so.
pub fn hear_signed_fence(node: &NodeHandle, fence: &[u8]) -> bool {
    let shared = &node.shared;
    let members = shared.roster.members();
    let verified = || {
        let (member, rest) = fence.split_first_chunk()?;
        let (epoch, signature) = rest.split_first_chunk()?;
        let member = members.get(NodeId(u64::from_le_bytes(*member)))?;
        let epoch = u64::from_le_bytes(*epoch);
        let key: &PublicKey = members.fencing().key_of(member.id)?.as_ref().try_into().ok()?;
        let region = members.regions().of(member.id)?.to_owned();
        let message = signed(member.id, epoch, shared.identity.epoch);
        MemberKey::verify(key, &message, signature.try_into().ok()?).then_some((Fence { region, epoch }, member))
    };
    let Some((fence, member)) = verified() else { return false };
    shared.hear_fence(&fence, &member.address);
    true
}

fn signed(member: NodeId, epoch: u64, former_epoch: u64) -> Vec<u8> {
    [&b"drey fence"[..], &member.0.to_le_bytes(), &epoch.to_le_bytes(), &former_epoch.to_le_bytes()].concat()
}
