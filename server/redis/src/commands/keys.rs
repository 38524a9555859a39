//! Commands on keys that do not depend on their values.

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::name::BucketName;
use drey_core::operation::{BatchOp, Entry};
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::options::is;
use super::{Action, Command, Direct, Keys, Outcome, Stop, collections, key};
use crate::databases::bucket_named;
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
        "Returns the type of a key: string, hash, list, set, zset, stream, or none.",
        Keys::First(1),
        Action::Read(|_, found| Ok(Value::Simple(found[0].as_ref().map_or("none", type_of)))),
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
        "Copies a value to another key. A string can go to another bucket.",
        Keys::First(2),
        Action::Update(copy),
    ),
];

/// Returns Redis's name for the type of a key.
pub(crate) fn type_of(entry: &Entry) -> &'static str {
    entry.collection().filter(|summary| summary.kind != Kind::Bitmap).map_or("string", |summary| summary.kind.name())
}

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
    let Entry { value, ttl_ms, .. } = view.entry(&from)?.cloned().ok_or(Refusal::NO_SUCH_KEY)?;
    if from != to && !view.rename_collection(&from, &to)? {
        view.delete(&from)?;
        view.put(&to, value, ttl_ms);
        view.carry_ttl(&to);
    }
    Ok(())
}

fn renamenx(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    if view.entry(&from)?.is_none() {
        return Err(Refusal::NO_SUCH_KEY.into());
    }
    if view.entry(&to)?.is_some() {
        return Ok(Value::Integer(0));
    }
    rename(arguments, view)?;
    Ok(Value::Integer(1))
}

/// The options of `COPY`.
#[derive(Default)]
pub(crate) struct CopyOptions {
    pub bucket: Option<BucketName>,
    pub replaces: bool,
}

impl CopyOptions {
    /// `first` is the client's database 0.
    pub(crate) fn parse(arguments: &[Bytes], first: &BucketName) -> Result<CopyOptions, Refusal> {
        let (mut options, mut words) = (CopyOptions::default(), arguments[2..].iter());
        while let Some(word) = words.next() {
            match word {
                _ if is(word, "REPLACE") => options.replaces = true,
                _ if is(word, "DB") => {
                    options.bucket = Some(bucket_named(words.next().ok_or(Refusal::SYNTAX)?, first)?)
                }
                _ => return Err(Refusal::SYNTAX),
            }
        }
        Ok(options)
    }
}

fn copy(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let (from, to) = (key(&arguments[0])?, key(&arguments[1])?);
    let CopyOptions { bucket, replaces } = CopyOptions::parse(arguments, &BucketName::DEFAULT)?;
    if bucket.is_some_and(|bucket| view.caller().is_none_or(|(_, own)| *own != bucket)) {
        return Err(Refusal::limit("a transaction or a script is about one bucket: send COPY with DB alone").into());
    }
    if from == to {
        return Err(Refusal::new("ERR source and destination objects are the same").into());
    }
    let Some(Entry { value, ttl_ms, .. }) = view.entry(&from)?.cloned() else { return Ok(Value::Integer(0)) };
    if !replaces && view.entry(&to)?.is_some() {
        return Ok(Value::Integer(0));
    }
    if !collections::copy(view, &from, &to)? {
        view.put(&to, value, ttl_ms);
    } else if ttl_ms.is_some() {
        view.expire(&to, ttl_ms)?;
    }
    view.carry_ttl(&to);
    Ok(Value::Integer(1))
}
