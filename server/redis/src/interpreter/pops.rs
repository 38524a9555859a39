//! The leader's part in putting back the elements of pops whose replies have reached no client.

use bytes::Bytes;
use drey_core::Version;
use drey_core::executor::{Overlay, TaskView};
use drey_service::programs::Pop;

use super::Context;
use crate::commands::{Command, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// Describes the pop that has just taken elements.
pub(super) fn describe(view: &Overlay) -> Option<Pop> {
    let (data_version, position) = view.position()?;
    Some(Pop::new(data_version, position, view.saved_ttl_ms()))
}

/// Runs the command that undoes a pop, unless its key was deleted since.
pub(super) fn undo(
    pop: &Pop,
    command: &Command,
    arguments: &[Bytes],
    context: &mut Context,
    view: &mut Overlay,
) -> Result<Value, Stop> {
    let key = key(arguments.first().ok_or(Refusal::SYNTAX)?)?;
    // The elements may use the reserve of a full bucket.
    context.begins_by_taking = Some(true);
    let is_new = view.entry(&key)?.is_none();
    if view.was_deleted_since(&key, Version(pop.data_version), pop.position()) {
        return Ok(Value::Null);
    }
    let reply = context.run(command, arguments, view)?;
    if is_new && view.saved_ttl_ms() != pop.ttl_ms {
        view.expire(&key, pop.ttl_ms)?;
    }
    Ok(reply)
}
