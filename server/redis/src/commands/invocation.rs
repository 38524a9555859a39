//! A request whose command is known, and has a valid number of arguments.

use bytes::Bytes;

use super::{Command, refuse_unknown};
use crate::refusal::Refusal;

/// A command on keys, with its arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation<'a> {
    pub command: &'static Command,
    pub arguments: &'a [Bytes],
}

impl Invocation<'_> {
    /// Returns about how many operations the command takes.
    pub(crate) fn weight(&self) -> usize {
        self.arguments.len().max(1)
    }
}

/// Parses a request. The command must exist, and must have a valid number of arguments.
pub(crate) fn invocation<'a>(request: &'a [Bytes]) -> Result<Invocation<'a>, Refusal> {
    let Some((name, arguments)) = request.split_first() else { return Err(Refusal::SYNTAX) };
    let command = Command::find(name).ok_or_else(|| refuse_unknown(name, arguments))?;
    command.check_arity(arguments)?;
    Ok(Invocation { command, arguments })
}
