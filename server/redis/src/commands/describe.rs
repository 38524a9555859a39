//! The subcommands of `COMMAND`, and those of `ACL` that only describe.

use bytes::Bytes;
use rand::RngExt;

use super::categories::CATEGORIES;
use super::scan::checked_pattern;
use super::{Command, Invocation, NAME_BYTES_MAX, integer, invocation, is};
use crate::refusal::{Refusal, repeat};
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
        b"INFO" => Ok(Value::Array(named.iter().map(|found| found.map_or(Value::Null, Command::info)).collect())),
        b"LIST" => list(names),
        b"GETKEYS" => keys(names, |_, _, key| key),
        b"GETKEYSANDFLAGS" => {
            keys(names, |command, place, key| Value::Array(vec![key, command.key_flags(Some(place))]))
        }
        _ => Err(Refusal::unknown_subcommand("COMMAND", subcommand)),
    }
}

fn names(is_listed: impl Fn(&Command) -> bool) -> Value {
    Value::Array(Command::all().filter(|command| is_listed(command)).map(Command::lowercase_name).collect())
}

fn in_category(category: &[u8]) -> Value {
    names(|command| command.categories(&[]).any(|own| is(category, own)))
}

fn list(filter: &[Bytes]) -> Result<Value, Refusal> {
    match filter {
        [] => Ok(names(|_| true)),
        [word, kind, value] if is(word, "FILTERBY") => match kind.to_ascii_uppercase().as_slice() {
            b"MODULE" => Ok(names(|_| false)),
            b"ACLCAT" => Ok(in_category(value)),
            b"PATTERN" => {
                let matcher = checked_pattern(&value.to_ascii_uppercase().into())?.matcher(NAME_BYTES_MAX);
                Ok(names(|command| matcher.matches(command.name.as_bytes())))
            }
            _ => Err(Refusal::SYNTAX),
        },
        _ => Err(Refusal::SYNTAX),
    }
}

fn keys(request: &[Bytes], describe: impl Fn(&Command, usize, Value) -> Value) -> Result<Value, Refusal> {
    let Invocation { command, arguments } = invocation(request)?;
    let keys: Vec<_> = command
        .keys(arguments)
        .enumerate()
        .map(|(place, key)| describe(command, place, Value::Bytes(key.clone())))
        .collect();
    // A script without keys is sent to any node.
    if keys.is_empty() && !matches!(command.action, super::Action::Script) {
        return Err(Refusal::new("ERR The command has no key arguments"));
    }
    Ok(Value::Array(keys))
}

/// `ACL`. `user` is the name of the caller's identity.
pub(crate) fn acl(subcommand: &Bytes, arguments: &[Bytes], user: Option<String>) -> Result<Value, Refusal> {
    match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"WHOAMI", []) => Ok(Value::text(user.unwrap_or("default".to_owned()))),
        (b"CAT", []) => Ok(Value::Array(CATEGORIES.map(Value::text).into())),
        (b"CAT", [category]) if CATEGORIES.iter().any(|known| is(category, known)) => Ok(in_category(category)),
        (b"CAT", [category]) => Err(Refusal::error(format_args!("Unknown category '{}'", repeat(category)))),
        (b"GENPASS", [] | [_]) => match arguments.first().map_or(Ok(256), |bits| integer(bits))? {
            bits @ 1..=4_096 => {
                let digit = |_| char::from(b"0123456789abcdef"[rand::rng().random_range(0..16)]);
                Ok(Value::text((0..bits.unsigned_abs().div_ceil(4)).map(digit).collect::<String>()))
            }
            _ => Err(Refusal::new(
                "ERR ACL GENPASS argument must be the number of bits for the output password, a \
                                   positive number up to 4096",
            )),
        },
        _ => Err(Refusal::unknown_subcommand("ACL", subcommand)),
    }
}
