//! Examines a data directory before a node starts in it.

use std::path::Path;

#[cfg(feature = "join")]
use super::{
    ADDRESS_FILE, Member,
    log_owner::{LOG_OWNER_FILE, LogOwner},
    members::{MEMBERS_FILE, PEERS_FILE, load_members},
};
use super::{IDENTITY_FILE, Identity, IdentityError, JOINING_FILE, json_file, random_u64};
use crate::files::private_files;
#[cfg(feature = "join")]
use crate::store::Engine;
use crate::store::is_absent_or_empty;

/// The state of a data directory before a node starts in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataDir {
    /// It is empty. A node that joins with it has this incarnation, which is now saved in the
    /// directory.
    Empty(u64),
    /// It belongs to a node that joined a cluster.
    Joined,
    /// It belongs to a node that founded a cluster, alone or with others.
    Founded,
}

/// Examines the data directory of a node that is to join a cluster. Creates it if it does not
/// exist.
pub fn inspect_data_dir(data_dir: &Path) -> Result<DataDir, IdentityError> {
    match Identity::of(data_dir)? {
        Some(identity) => {
            identity.check_usable(data_dir)?;
            Ok(if identity.joined { DataDir::Joined } else { DataDir::Founded })
        }
        None => {
            check_no_store(data_dir)?;
            private_files::create_dir_all(data_dir).map_err(|source| IdentityError::Io {
                operation: "create",
                path: data_dir.to_owned(),
                source,
            })?;
            Ok(DataDir::Empty(incarnation_of(data_dir)?))
        }
    }
}

/// Checks that a directory without an identity has no store either: otherwise it is not that of a
/// new node, but has lost files.
pub(crate) fn check_no_store(data_dir: &Path) -> Result<(), IdentityError> {
    let store = data_dir.join("store");
    let failed = |source| IdentityError::Io { operation: "list", path: store.clone(), source };
    if is_absent_or_empty(&store).map_err(failed)? {
        return Ok(());
    }
    Err(IdentityError::Lost(format!(
        "{} contains a store, but {} is missing: restore it from a backup, or start a new node with an empty \
         directory",
        store.display(),
        data_dir.join(IDENTITY_FILE).display()
    )))
}

/// Returns the incarnation with which a node joins. It is saved when it is first generated, so that
/// the node can repeat its request.
fn incarnation_of(data_dir: &Path) -> Result<u64, IdentityError> {
    let path = data_dir.join(JOINING_FILE);
    if let Some(incarnation) = json_file::load(&path)? {
        return Ok(incarnation);
    }
    let incarnation = random_u64()?;
    json_file::save(&path, &incarnation)?;
    Ok(incarnation)
}

/// Returns whether a node founded its cluster together with a member at one of these addresses.
#[cfg(feature = "join")]
pub(crate) fn was_founded_with(data_dir: &Path, addresses: &[String]) -> Result<bool, IdentityError> {
    let identity = Identity::of(data_dir)?;
    Ok(identity.is_some_and(|identity| {
        let mut others = identity.members.iter().filter(|member| member.id != identity.node);
        !identity.joined && others.any(|member| addresses.contains(&member.address))
    }))
}

/// What damaged files still tell about a node and the other members.
#[cfg(feature = "join")]
pub(crate) struct Remains {
    pub cluster: String,
    pub unique_id: Option<String>,
    pub node: u64,
    pub engine: Option<Engine>,
    /// All members, including this node.
    pub members: Vec<Member>,
}

#[cfg(feature = "join")]
impl Remains {
    /// Returns what is known of the node in `data_dir`, whose log is in `log_dir`. Returns `None`
    /// if that is not enough to repair the node.
    pub fn of(data_dir: &Path, log_dir: &Path) -> Option<Remains> {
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
        Some(Remains { cluster, unique_id, node, engine, members })
    }
}

/// Deletes all files that belong to the identity of a node. The caller deletes its log and its
/// store.
#[cfg(feature = "join")]
pub(crate) fn delete(data_dir: &Path, log_dir: &Path) -> Result<(), IdentityError> {
    for file in [IDENTITY_FILE, PEERS_FILE, JOINING_FILE, MEMBERS_FILE, ADDRESS_FILE] {
        json_file::remove(&data_dir.join(file))?;
    }
    json_file::remove(&log_dir.join(LOG_OWNER_FILE))
}
