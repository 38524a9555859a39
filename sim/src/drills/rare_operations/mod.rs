//! Requests that need a state which random clients seldom have. Most are cheap, so they follow the most
//! frequent drill.

pub(super) mod access;
mod archives;
mod collections;
mod functions;
mod histories;
mod keyspaces;
mod logged_operations;
mod quotas;
mod refusals;

pub(super) use refusals::rare_refusals;

use super::cached_replies;
use super::client::{DrillClient, Stop};

pub(super) fn rare_operations(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    histories::histories(client)?;
    keyspaces::keyspaces(client)?;
    collections::collections(client)?;
    cached_replies::owners(client)?;
    functions::functions(client)?;
    quotas::quotas(client)
}

/// Those that need the log segments and messages of a real cluster.
pub(super) fn large_operations(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    logged_operations::logged_operations(client)?;
    histories::large_history(client)
}
