//! Runs those steps of a new node's start that judge its settings. Nothing is bound or sent, and the node's
//! directories are not used.

use super::{founding, start};
use crate::auth::from_config;
use crate::config::Config;
use crate::error::StartError;
use crate::membership::join::{Application, JoinError};
use crate::membership::replacement;
use crate::net::open_files;

/// No process can have more open files, because a descriptor is a signed number of 32 bits.
const OPEN_FILES_MAX: usize = i32::MAX as usize;

/// Fails if a node with empty directories would refuse these settings. With `replaces_lost`, the node would first
/// ask the cluster for its former member.
///
/// # Errors
/// The error of the start.
pub fn rehearse_start(config: &Config, replaces_lost: bool) -> Result<(), JoinError> {
    open_files::plan(OPEN_FILES_MAX, 0, 1, config.connections_max).map_err(StartError::from)?;
    if replaces_lost {
        replacement::check_addresses(config)?;
    }
    if !config.join.is_empty() {
        return Application::prepare(config, &config.join, 0).map(drop);
    }
    start::check_engine_and_shards(config)?;
    let listen = config.listen_address().map_err(StartError::Invalid)?;
    from_config::trust(config, listen)?;
    founding::create(config, listen)?;
    Ok(())
}
