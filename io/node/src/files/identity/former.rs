//! Examines and deletes the identity of a node that may need a new one, because it joins a cluster
//! or because its own never began.

use std::path::Path;

use super::log_owner::{LOG_OWNER_FILE, LogOwner};
use super::member_keys::MEMBER_KEYS_FILE;
use super::members::{MEMBERS_FILE, PEERS_FILE, load_members};
use super::{ADDRESS_FILE, FoundingMember, IDENTITY_FILE, Identity, IdentityError, JOINING_FILE, Member, json_file};
use crate::store::Engine;

impl Identity {
    /// Returns whether this node needs other founding members to form its cluster.
    pub(crate) fn awaits_founders(&self) -> bool {
        !self.joined && !self.continued_alone && self.members.len() > 1
    }

    /// Returns whether the founding members have these names and addresses, in any order.
    pub(crate) fn was_founded_by(&self, founders: &[FoundingMember]) -> bool {
        let is_known = |founder: &FoundingMember| {
            self.members.iter().any(|member| member.name == founder.name && member.address == founder.address)
        };
        founders.len() == self.members.len() && founders.iter().all(is_known)
    }
}

/// Returns whether a node founded its cluster together with a member at one of these addresses, or
/// alone at the first of them. Only the first counts, so that of several standalone nodes with the
/// same list, all others are still refused.
pub(crate) fn was_founded_with(data_dir: &Path, addresses: &[String]) -> Result<bool, IdentityError> {
    let identity = Identity::of(data_dir)?;
    Ok(identity.is_some_and(|identity| {
        let mut others = identity.members.iter().filter(|member| member.id != identity.node);
        let is_sole_founder = matches!(identity.members.as_slice(), [own] if addresses.first() == Some(&own.address));
        !identity.joined && (is_sole_founder || others.any(|member| addresses.contains(&member.address)))
    }))
}

/// What damaged files still tell about a node and the other members.
pub(crate) struct FormerIdentity {
    pub cluster: String,
    pub unique_id: Option<String>,
    pub node: u64,
    pub engine: Option<Engine>,
    /// All members, including this node.
    pub members: Vec<Member>,
}

impl FormerIdentity {
    /// Returns what is known of the node in `data_dir`, whose log is in `log_dir`. Returns `None`
    /// if that is not enough to repair the node.
    pub(crate) fn of(data_dir: &Path, log_dir: &Path) -> Option<FormerIdentity> {
        let identity = Identity::of(data_dir).ok().flatten();
        let owner = json_file::load::<LogOwner>(&log_dir.join(LOG_OWNER_FILE)).ok().flatten();
        let (cluster, node) = match (&identity, owner) {
            (Some(identity), _) => (identity.cluster.clone(), identity.node),
            (None, Some(owner)) => (owner.cluster, owner.node),
            (None, None) => return None,
        };
        let known = load_members(data_dir);
        let members = known.or_else(|| identity.as_ref().map(|identity| identity.members.clone()))?;
        let unique_id = identity.as_ref().and_then(|identity| identity.unique_id.clone());
        let engine = identity.map(|identity| identity.engine);
        Some(FormerIdentity { cluster, unique_id, node, engine, members })
    }
}

/// Deletes all files that belong to the identity of a node. The caller deletes its log and its
/// store.
pub(crate) fn delete(data_dir: &Path, log_dir: &Path) -> Result<(), IdentityError> {
    for file in [IDENTITY_FILE, PEERS_FILE, MEMBER_KEYS_FILE, JOINING_FILE, MEMBERS_FILE, ADDRESS_FILE] {
        json_file::remove(&data_dir.join(file))?;
    }
    json_file::remove(&log_dir.join(LOG_OWNER_FILE))?;
    // The fence goes last, so that no crash leaves the former identity without it.
    json_file::remove(&data_dir.join(super::fence::FENCE_FILE))
}
