//! The subcommands of `COMMAND`.

use bytes::Bytes;

use super::{Command, Invocation, invocation};
use crate::refusal::Refusal;
use crate::value::Value;

/// The maximum number of commands that `COMMAND` describes at once. A description takes a thousand
/// times the memory of its name.
const DESCRIBED_MAX: usize = 1_024;

/// `COMMAND`.
pub(crate) fn describe(arguments: &[Bytes]) -> Result<Value, Refusal> {
    let Some((subcommand, names)) = arguments.split_first() else {
        return Ok(Value::Array(Command::all().map(Command::info).collect()));
    };
    let named: Vec<_> = names.iter().map(|name| Command::find(name)).collect();
    let all = || Command::all().map(Some).collect();
    let named = if names.is_empty() { all() } else { named };
    match subcommand.to_ascii_uppercase().as_slice() {
        b"DOCS" | b"INFO" if names.len() > DESCRIBED_MAX => {
            Err(Refusal::limit(format_args!("name at most {DESCRIBED_MAX} commands, or none for all of them")))
        }
        b"COUNT" => Ok(Value::Integer(Command::all().count() as i64)),
        b"DOCS" => {
            let docs = named.into_iter().flatten().map(|command| (command.lowercase_name(), command.docs()));
            Ok(Value::Map(docs.collect()))
        }
        b"INFO" => Ok(Value::Array(named.iter().map(|found| found.map_or(Value::NullArray, Command::info)).collect())),
        b"LIST" => Ok(Value::Array(Command::all().map(Command::lowercase_name).collect())),
        b"GETKEYS" => {
            let Invocation { command, arguments } = invocation(names)?;
            let keys: Vec<_> = command.keys(arguments).cloned().map(Value::Bytes).collect();
            if keys.is_empty() {
                return Err(Refusal::new("ERR The command has no key arguments"));
            }
            Ok(Value::Array(keys))
        }
        _ => Err(Refusal::unknown_subcommand("COMMAND", subcommand)),
    }
}
