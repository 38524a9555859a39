//! Commands on keys that do not depend on their values.

use bytes::Bytes;
use drey_core::operation::{BatchOp, Entry};
use drey_service::Overlay;

use super::options::is;
use super::{Action, Command, Direct, Keys, Outcome, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new(
        "DEL",
        "key [key ...]",
        "1.0.0",
        "Deletes keys. Returns how many of them existed.",
        Keys::All,
        Action::Plan(delete),
    ),
    Command::new("DELETE", "key [key ...]", "1.0.0", "Deletes keys, as DEL does.", Keys::All, Action::Plan(delete)),
    Command::new("UNLINK", "key [key ...]", "4.0.0", "Deletes keys, as DEL does.", Keys::All, Action::Plan(delete)),
    Command::new(
        "EXISTS",
        "key [key ...]",
        "1.0.0",
        "Returns how many of these keys exist.",
        Keys::All,
        Action::Read(count),
    ),
    Command::new(
        "TOUCH",
        "key [key ...]",
        "3.2.1",
        "Returns how many of these keys exist.",
        Keys::All,
        Action::Read(count),
    ),
    Command::new(
        "TYPE",
        "key",
        "1.0.0",
        "Returns \"string\" if the key exists, and \"none\" if not.",
        Keys::First(1),
        Action::Read(|_, found| Ok(Value::Simple(if found[0].is_some() { "string" } else { "none" }))),
    ),
    Command::new(
        "RENAME",
        "key newkey",
        "1.0.0",
        "Moves a value to another key, and replaces the value there.",
        Keys::First(2),
        Action::Update(|arguments, view| rename(arguments, view).map(|_| Value::OK)),
    ),
    Command::new(
        "RENAMENX",
        "key newkey",
        "1.0.0",
        "Moves a value to another key, but only if that does not exist.",
        Keys::First(2),
        Action::Update(renamenx),
    ),
    Command::new(
        "COPY",
        "source destination [DB destination-db] [REPLACE]",
        "6.2.0",
        "Copies a value to another key of the same bucket.",
        Keys::First(2),
        Action::Update(copy),
    ),
];

fn count(_: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    Ok(Value::Integer(found.iter().flatten().count() as i64))
}

fn delete(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let deletes = arguments.iter().map(|name| Ok(BatchOp::Delete { key: key(name)? }));
    direct.success.extend(deletes.collect::<Result<Vec<_>, Refusal>>()?);
    Ok(Outcome::Count)
}

fn rename(arguments: &[Bytes], view: &mut Overlay) -> Result<(), Stop> {
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    let Entry { value, ttl_ms, .. } = view.get(&from)?.cloned().ok_or(Refusal::NO_SUCH_KEY)?;
    if from != to {
        view.delete(&from)?;
        view.put(&to, value, ttl_ms);
    }
    Ok(())
}

fn renamenx(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    if view.get(&from)?.is_none() {
        return Err(Refusal::NO_SUCH_KEY.into());
    }
    if view.get(&to)?.is_some() {
        return Ok(Value::Integer(0));
    }
    rename(arguments, view)?;
    Ok(Value::Integer(1))
}

fn copy(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    let mut replaces = false;
    for option in &arguments[2..] {
        if is(option, "DB") {
            return Err(Refusal::new("ERR COPY works within one bucket: leave DB out").into());
        }
        replaces = is(option, "REPLACE");
        if !replaces {
            return Err(Refusal::SYNTAX.into());
        }
    }
    if from == to {
        return Err(Refusal::new("ERR source and destination objects are the same").into());
    }
    let Some(Entry { value, ttl_ms, .. }) = view.get(&from)?.cloned() else { return Ok(Value::Integer(0)) };
    if !replaces && view.get(&to)?.is_some() {
        return Ok(Value::Integer(0));
    }
    view.put(&to, value, ttl_ms);
    Ok(Value::Integer(1))
}
