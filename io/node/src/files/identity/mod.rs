//! The identity of a node: its id, its name, and its cluster. It is decided when the data directory
//! is created, and no option changes it later.
//!
//! The identity is in `identity.json`. This folder also has the other small files that describe a
//! node and its cluster.

mod data_dir;
mod error;
pub mod fence;
#[cfg(feature = "join")]
pub(crate) mod former;
pub(crate) mod json_file;
mod log_owner;
pub(crate) mod member_keys;
mod members;
mod origin;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use drey_core::system::Founder;
use drey_core::wire::known_peers::KnownPeers;
use drey_core::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::store::Engine;

pub(crate) use data_dir::check_no_store;
pub use data_dir::{DataDir, inspect_data_dir};
pub use error::IdentityError;
pub(crate) use members::{has_peers, load_known_peers, save_known_peers, save_members};
pub use origin::{BeforeJoin, FoundingMember, JoinedCluster, Member, StandaloneNode};

/// The version of the format of `identity.json`.
const FORMAT: u32 = 1;
const IDENTITY_FILE: &str = "identity.json";
/// The incarnation of a node that is about to join, so that it can repeat its request.
const JOINING_FILE: &str = "joining.json";
/// The address of the node at its last start.
pub(crate) const ADDRESS_FILE: &str = "address.json";
/// The invitation that a node has accepted, until it has joined the other cluster.
pub(crate) const INVITATION_FILE: &str = "invitation.json";
/// The progress of a repair.
pub(crate) const REPAIR_FILE: &str = "repair.json";

/// The identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    format: u32,
    /// The id that the cluster was founded with. Logs and handshakes have it.
    cluster: String,
    /// The id that the founders have agreed on, if it is another one: see
    /// [`crate::peers::cluster_id`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unique_id: Option<String>,
    /// Whether this node is a founder that has not learned yet what they have agreed on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_id: bool,
    /// This node's id.
    pub node: u64,
    /// This node's name.
    pub name: String,
    /// The incarnation: a random number that identifies this data directory.
    pub incarnation: u64,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The number of groups that hold buckets.
    pub groups: u32,
    /// The engine that created the store.
    pub engine: Engine,
    /// The members that the cluster was founded with, or that it had when this node joined,
    /// including this node. The system group knows the current members.
    pub members: Vec<Member>,
    /// Whether the node joined an existing cluster.
    #[serde(default)]
    pub joined: bool,
    /// Whether the node was another member before, whose files were damaged.
    #[serde(default)]
    pub(crate) repaired: bool,
    /// The node before it was invited, if it was a standalone node.
    #[serde(default)]
    pub(crate) former: Option<StandaloneNode>,
    /// Whether the node has left its cluster. It can never start again, because no id is used
    /// twice.
    #[serde(default)]
    left: bool,
    /// Whether the other first members were lost for good, and this one continued without them.
    #[serde(default)]
    continued_alone: bool,
}

impl Identity {
    /// Returns the identity of a node that has joined a cluster.
    pub(crate) fn join(joined: &JoinedCluster, engine: Engine) -> Result<Identity, IdentityError> {
        let name = joined.members.iter().find(|member| member.id == joined.node).map(|own| own.name.clone());
        let (Some(name), Ok(_)) = (name, u128::from_str_radix(&joined.cluster, 16)) else {
            return Err(IdentityError::Invalid("the cluster sent an invalid reply to the join request".to_owned()));
        };
        Ok(Identity {
            format: FORMAT,
            cluster: joined.cluster.clone(),
            unique_id: None,
            awaits_id: false,
            node: joined.node,
            name,
            incarnation: joined.incarnation,
            epoch: joined.epoch,
            groups: joined.groups,
            engine,
            members: joined.members.clone(),
            joined: true,
            repaired: joined.past.repaired,
            former: joined.past.former.clone(),
            left: false,
            continued_alone: false,
        })
    }

    /// Returns the identity of a node that founds a cluster. `founders` are all founding members,
    /// sorted by name, and `own` is the index of this node. All founders compute the same founding
    /// id from the same list.
    pub(crate) fn found(
        founders: Vec<FoundingMember>,
        own: usize,
        groups: u32,
        engine: Engine,
    ) -> Result<Identity, IdentityError> {
        let cluster = match founders.len() {
            1 => u128::from(random_u64()?) << 64 | u128::from(random_u64()?),
            _ => {
                let text: String =
                    founders.iter().map(|member| format!("{}={}\n", member.name, member.address)).collect();
                xxh3_128(format!("{text}groups={groups}").as_bytes())
            }
        };
        let name = founders[own].name.clone();
        let awaits_id = founders.len() > 1;
        let members = founders.into_iter().zip(1..);
        Ok(Identity {
            format: FORMAT,
            cluster: ClusterId(cluster).to_string(),
            unique_id: None,
            awaits_id,
            node: own as u64 + 1,
            name,
            incarnation: random_u64()?,
            epoch: 0,
            groups,
            engine,
            members: members.map(|(member, id)| Member { id, name: member.name, address: member.address }).collect(),
            joined: false,
            repaired: false,
            former: None,
            left: false,
            continued_alone: false,
        })
    }

    /// Returns whether this founder has agreed on an id with the others, or is about to. Early versions did not.
    pub(crate) fn is_founded_with_id(&self) -> bool {
        self.awaits_id || self.unique_id.is_some()
    }

    /// Reads the identity of the node in a data directory. Returns `None` if there is none.
    pub(crate) fn of(data_dir: &Path) -> Result<Option<Identity>, IdentityError> {
        let path = data_dir.join(IDENTITY_FILE);
        let Some(identity) = json_file::load::<Identity>(&path)? else { return Ok(None) };
        if u128::from_str_radix(&identity.cluster, 16).is_err() || identity.format != FORMAT {
            let reason = "unknown format or cluster id".into();
            return Err(IdentityError::Damaged { path, reason });
        }
        Ok(Some(identity))
    }

    /// Saves the identity, durably.
    pub(crate) fn save(&self, data_dir: &Path) -> Result<(), IdentityError> {
        json_file::save(&data_dir.join(IDENTITY_FILE), self)
    }

    /// Changes the saved identity of a running node, durably.
    fn change(data_dir: &Path, change: impl FnOnce(Identity) -> Identity) -> Result<(), IdentityError> {
        static CHANGING: Mutex<()> = Mutex::new(());
        let _alone = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        let lost = || IdentityError::Lost(format!("{} is missing", data_dir.join(IDENTITY_FILE).display()));
        change(Identity::of(data_dir)?.ok_or_else(lost)?).save(data_dir)
    }

    /// Saves the id that the founders have agreed on, durably.
    pub(crate) fn save_agreed_cluster(data_dir: &Path, id: ClusterId) -> Result<(), IdentityError> {
        Identity::change(data_dir, |saved| {
            let unique_id = (id != saved.cluster()).then(|| id.to_string());
            Identity { unique_id, awaits_id: false, ..saved }
        })
    }

    /// Saves that the node has left its cluster, durably.
    pub(crate) fn leave(data_dir: &Path) -> Result<(), IdentityError> {
        Identity::change(data_dir, |saved| Identity { left: true, ..saved })
    }

    /// Saves that the node continues in a later epoch as the only member, durably.
    pub(crate) fn continue_alone(&self, data_dir: &Path, epoch: u64) -> Result<(), IdentityError> {
        let own: Vec<&Member> = self.members.iter().filter(|member| member.id == self.node).collect();
        json_file::save(&data_dir.join(members::MEMBERS_FILE), &own)?;
        save_known_peers(data_dir, &KnownPeers::default())?;
        member_keys::forget_pins(data_dir)?;
        Identity { epoch, continued_alone: true, awaits_id: false, ..self.clone() }.save(data_dir)
    }

    /// Checks that the node can still start: it has not left its cluster, and has not accepted an
    /// invitation to another one.
    pub(crate) fn check_usable(&self, data_dir: &Path) -> Result<(), IdentityError> {
        if !self.joined && data_dir.join(INVITATION_FILE).exists() {
            return Err(IdentityError::Contradiction(format!(
                "the node in {} has accepted an invitation to a cluster: run `drey start` to join it",
                data_dir.display()
            )));
        }
        if !self.left {
            return Ok(());
        }
        Err(IdentityError::Left {
            directory: data_dir.to_owned(),
            name: self.name.clone(),
            node: self.node,
            cluster: self.shown_cluster().to_string(),
        })
    }

    /// Returns the id of the cluster that clients see, unless this node has not learned it yet.
    pub(crate) fn agreed_cluster(&self) -> Option<ClusterId> {
        (!self.awaits_id).then(|| self.shown_cluster())
    }

    /// Returns the id of the cluster to show: the unique one, or else the founding id.
    pub(crate) fn shown_cluster(&self) -> ClusterId {
        let unique = self.unique_id.as_ref().and_then(|id| u128::from_str_radix(id, 16).ok());
        unique.map_or(self.cluster(), ClusterId)
    }

    /// Returns the id that the cluster was founded with.
    pub(crate) fn cluster(&self) -> ClusterId {
        ClusterId(u128::from_str_radix(&self.cluster, 16).unwrap_or_default())
    }

    /// Returns the address of this node when it was created; empty if it was not reachable.
    pub(crate) fn address(&self) -> &str {
        self.members.iter().find(|member| member.id == self.node).map_or("", |own| &own.address)
    }

    /// Returns the members with which the cluster was founded. After a recovery from a lost
    /// majority, this is only the surviving node.
    pub(crate) fn first_members(&self) -> Vec<Founder> {
        let founder = |member: &Member| Founder {
            id: NodeId(member.id),
            name: member.name.clone(),
            address: member.address.clone(),
        };
        let is_there = |member: &&Member| !self.continued_alone || member.id == self.node;
        self.members.iter().filter(is_there).map(founder).collect()
    }

    /// Returns whether the founding members have these names.
    pub(crate) fn has_founders(&self, named: &[FoundingMember]) -> bool {
        let is_known = |founder: &FoundingMember| self.members.iter().any(|member| member.name == founder.name);
        named.len() == self.members.len() && named.iter().all(is_known)
    }
}

/// Returns a random number from the operating system.
pub(crate) fn random_u64() -> Result<u64, IdentityError> {
    let path = PathBuf::from("/dev/urandom");
    let mut bytes = [0; 8];
    File::open(&path).and_then(|mut file| file.read_exact(&mut bytes)).map_err(|source| IdentityError::Io {
        operation: "read",
        path,
        source,
    })?;
    Ok(u64::from_le_bytes(bytes))
}
