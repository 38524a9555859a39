//! Commands that tell how a key is stored.

use bytes::Bytes;
use drey_core::operation::Entry;
use drey_service::collections::Kind;

use super::collections::subcommands;
use super::{Action, Command, Keys, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new(
        "OBJECT",
        "subcommand [key]",
        "2.2.3",
        "Describes a key as Redis would: ENCODING, REFCOUNT.",
        Keys::Second,
        Action::Read(object),
    ),
    Command::new(
        "MEMORY",
        "subcommand [key [SAMPLES count]]",
        "4.0.0",
        "MEMORY USAGE returns the bytes of a key and its value.",
        Keys::Second,
        Action::Read(usage),
    ),
];

/// Up to this length, Redis stores a string together with its header.
const EMBEDDED_BYTES_MAX: usize = 44;

fn object(arguments: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    Ok(match found {
        [] => subcommands::help("OBJECT"),
        [Some(_)] if is(&arguments[0], "REFCOUNT") => Value::Integer(1),
        [Some(entry)] => Value::text(encoding_of(entry)),
        _ => Value::Null,
    })
}

/// Returns the encoding that Redis has for such a string, or for a large collection of this type.
fn encoding_of(entry: &Entry) -> &'static str {
    match entry.collection().map(|summary| summary.kind) {
        Some(Kind::Hash | Kind::Set) => "hashtable",
        Some(Kind::List) => "quicklist",
        Some(Kind::SortedSet) => "skiplist",
        Some(Kind::Stream) => "stream",
        None if integer(&entry.value).is_ok() => "int",
        None if entry.value.len() <= EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    }
}

/// The size is exact, so it needs no samples.
fn usage(arguments: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    match arguments {
        [_] => return Ok(subcommands::help("MEMORY")),
        [_, _] => {}
        [_, _, option, count] if is(option, "SAMPLES") && integer(count)? >= 0 => {}
        _ => return Err(Refusal::SYNTAX),
    }
    Ok(found[0]
        .as_ref()
        .map_or(Value::Null, |entry| Value::Integer((entry.key.len() as u64 + entry.value_bytes()) as i64)))
}
