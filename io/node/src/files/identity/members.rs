//! The files that describe the other members of a node's cluster.
//!
//! `peers.json` has the incarnation of every peer that this node has been connected to, which
//! reveals a peer that lost its disk. `members.json` has the latest addresses of all members.

use std::collections::BTreeMap;
use std::path::Path;

use drey_core::system::Members;
use drey_core::wire::known_peers::KnownPeers;
use drey_core::{Incarnation, NodeId};

use super::{Identity, IdentityError, Member, json_file};

pub(super) const PEERS_FILE: &str = "peers.json";
pub(super) const MEMBERS_FILE: &str = "members.json";

/// Reads the known peers.
pub(crate) fn load_known_peers(data_dir: &Path) -> Result<KnownPeers, IdentityError> {
    let path = data_dir.join(PEERS_FILE);
    let kept: BTreeMap<u64, u64> = json_file::load(&path)?.unwrap_or_default();
    let incarnations = kept.into_iter().map(|(id, incarnation)| (NodeId(id), Incarnation(incarnation))).collect();
    Ok(KnownPeers::recovered(incarnations))
}

/// Saves the known peers, durably.
pub(crate) fn save_known_peers(data_dir: &Path, known: &KnownPeers) -> Result<(), IdentityError> {
    let kept: BTreeMap<u64, u64> = known.incarnations.iter().map(|(id, incarnation)| (id.0, incarnation.0)).collect();
    json_file::save(&data_dir.join(PEERS_FILE), &kept)
}

/// Saves the list of members. If the other files are damaged, the node asks these members for help.
pub(crate) fn save_members(data_dir: &Path, members: &Members) -> Result<(), IdentityError> {
    let member = |member: &drey_core::system::Member| Member {
        id: member.id.0,
        name: member.name.clone(),
        address: member.address.clone(),
    };
    let kept: Vec<Member> = members.iter().map(member).collect();
    json_file::save(&data_dir.join(MEMBERS_FILE), &kept)
}

/// Returns the members that were saved last, if the file is readable.
pub(super) fn load_members(data_dir: &Path) -> Option<Vec<Member>> {
    json_file::load(&data_dir.join(MEMBERS_FILE)).ok().flatten()
}

/// Returns whether a node has other members, according to its files.
pub(crate) fn has_peers(data_dir: &Path, identity: &Identity) -> bool {
    load_members(data_dir).as_ref().unwrap_or(&identity.members).len() > 1
}
