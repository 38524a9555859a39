//! Corrects the initial members of a node whose cluster never began, after an operator has changed
//! `--initial-members`.

use drey_core::INITIAL_LOG_POSITION;
use drey_core::log::GroupLog;

use super::rejoin;
use crate::config::Config;
use crate::error::StartError;
use crate::files::identity::{self, Identity, IdentityError};
use crate::files::{damaged_store, log_reader};
use crate::settings::Directories;

/// Returns whether the node has no data: its directory has no identity, or its founding members
/// have never formed their cluster.
pub(crate) fn is_without_data(config: &Config) -> Result<bool, IdentityError> {
    let Some(directories) = config.directories() else { return Ok(true) };
    let identity = Identity::of(&directories.data)?;
    Ok(identity.is_none_or(|identity| identity.awaits_founders() && has_empty_log(&identity, &directories)))
}

fn has_empty_log(identity: &Identity, directories: &Directories) -> bool {
    let is_empty = |log: &GroupLog| log.entries.is_empty() && log.truncated.0 <= INITIAL_LOG_POSITION.0;
    let log = identity.check_log_owner(&directories.log).map_err(StartError::from).and_then(|()| {
        let segments = log_reader::segments(&directories.log)?;
        log_reader::scan(identity, &segments)
    });
    log.is_ok_and(|log| log.groups.values().all(is_empty))
}

/// Removes the identity of a node whose cluster never began, if the operator names other initial
/// members now. This deletes the node's files. So the node must never have connected to another
/// member, and its log must be empty.
pub(crate) fn correct(config: &Config) -> Result<(), StartError> {
    let Some(directories) = config.directories().filter(|_| !config.initial_members.is_empty()) else { return Ok(()) };
    // Damaged files are reported when the node starts.
    let Ok(Some(identity)) = Identity::of(&directories.data) else { return Ok(()) };
    if !identity.awaits_founders() || identity.was_founded_by(&config.initial_members) {
        return Ok(());
    }
    let has_met = !identity::load_known_peers(&directories.data)?.incarnations.is_empty();
    if has_met || !has_empty_log(&identity, &directories) {
        return Ok(());
    }
    let name = &identity.name;
    tracing::info!(name, "the cluster of this node never began: it starts anew with the corrected initial members");
    let is_former = |former: &Identity| former.node == identity.node && former.cluster() == identity.cluster();
    let cleared = rejoin::clear(config, is_former, damaged_store::discard);
    cleared.map_err(|error| StartError::Invalid(error.to_string()))
}
