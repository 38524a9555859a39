//! Requests that need a state which random clients seldom have. They are cheap, so they follow the most
//! frequent drill.

mod archives;
mod collections;
mod fields;
mod functions;
mod histories;
mod keyspaces;
mod lock_sessions;
mod protection;
mod quotas;

use super::cached_replies;
use super::client::{DrillClient, Stop};

pub(super) fn rare_operations(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    histories::histories(client)?;
    keyspaces::keyspaces(client)?;
    collections::collections(client)?;
    cached_replies::owners(client)?;
    functions::functions(client)?;
    fields::fields(client)?;
    quotas::quotas(client)?;
    lock_sessions::lock_sessions(client)?;
    protection::protection(client)
}
