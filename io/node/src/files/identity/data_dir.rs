//! Examines a data directory before a node starts in it.

use std::path::Path;

use super::{IDENTITY_FILE, Identity, IdentityError, JOINING_FILE, json_file, random_u64};
use crate::files::private_files;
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
