//! What lets the news of a forced promotion reach a cluster that has no link to the promoted one.
//!
//! Each member with a region stores the public half of its key. The promoted member signs a fence with the private half,
//! and puts it into the backup. So no key that could stop a cluster is ever in that backup.
//!
//! A promoted cluster also remembers the members that it has given up. If an operator has promoted one of these later,
//! against the vote, the cluster learns that by dialing them.

use bytes::Bytes;

use crate::codec::codec;
use crate::limits::MEMBERS_MAX;
use crate::system::{Members, check_address};
use crate::types::NodeId;

/// The length of a member's public key.
pub const KEY_BYTES: usize = 32;

/// What a cluster stores for fences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fencing {
    /// The keys of the members, in the order of their ids.
    pub keys: Vec<StoredKey>,
    /// What the last forced promotion has left behind.
    pub succession: Option<Succession>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StoredKey {
    pub member: NodeId,
    pub key: Bytes,
}

/// The step from the cluster before a forced promotion to the one after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Succession {
    /// The member that has continued the cluster.
    pub promoted: NodeId,
    /// The epoch before the promotion.
    pub former_epoch: u64,
    /// The other members of that epoch that had a region.
    pub former_members: Vec<FormerMember>,
}

/// A member that a forced promotion has given up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FormerMember {
    /// The id that it had.
    pub id: NodeId,
    /// The address that it had.
    pub address: String,
    /// Its public key, if it had stored one.
    pub key: Option<Bytes>,
}

codec! { struct Fencing { keys, succession } }
codec! { struct StoredKey { member, key } }
codec! { struct Succession { promoted, former_epoch, former_members } }
codec! { struct FormerMember { id, address, key } }

impl Fencing {
    /// Returns the public key of a member, if it has stored one.
    pub fn key_of(&self, member: NodeId) -> Option<&Bytes> {
        self.keys.iter().find(|stored| stored.member == member).map(|stored| &stored.key)
    }

    pub(super) fn set_key(&mut self, member: NodeId, key: &[u8]) {
        self.keys.retain(|stored| stored.member != member);
        let position = self.keys.partition_point(|stored| stored.member < member);
        self.keys.insert(position, StoredKey { member, key: Bytes::copy_from_slice(key) });
    }

    /// Returns whether bytes from a peer or a disk have only what a cluster can have stored.
    pub(super) fn is_valid(&self) -> bool {
        let former = self.succession.as_ref().map_or(&[][..], |succession| &succession.former_members);
        let former_keys = former.iter().filter_map(|member| member.key.as_ref());
        let mut keys = self.keys.iter().map(|stored| &stored.key).chain(former_keys);
        self.keys.len() <= MEMBERS_MAX
            && former.len() <= MEMBERS_MAX
            && keys.all(|key| key.len() == KEY_BYTES)
            && former.iter().all(|member| check_address(&member.address).is_ok())
    }
}

impl Members {
    /// Returns what the cluster stores for fences.
    pub fn fencing(&self) -> &Fencing {
        &self.fencing
    }

    /// Remembers the other members, which the forced promotion of `promoted` is about to give up.
    pub fn note_succession(&mut self, promoted: NodeId, former_epoch: u64) {
        let others = self.iter().filter(|member| member.id != promoted && self.regions.of(member.id).is_some());
        let former_members = others
            .filter(|member| check_address(&member.address).is_ok())
            .map(|member| FormerMember {
                id: member.id,
                address: member.address.clone(),
                key: self.fencing.key_of(member.id).cloned(),
            })
            .collect();
        self.fencing.succession = Some(Succession { promoted, former_epoch, former_members });
    }
}
