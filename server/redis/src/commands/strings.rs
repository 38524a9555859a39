//! Commands on values.

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::name::Key;
use drey_core::operation::{BatchOp, Condition, Entry};
use drey_service::Overlay;

use super::collections::text::{Text, span};
use super::options::{Expiry, Unit, integer, is, value};
use super::room::Room;
use super::{Action, Command, Direct, Keys, Outcome, Stop, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new("GET", "key", "1.0.0", "Returns the value of a key.", Keys::First(1), Action::Read(get)),
    Command::new(
        "SET",
        "key value [seconds] [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT \
                 unix-time-milliseconds | KEEPTTL]",
        "1.0.0",
        "Sets the value of a key, optionally with a time to live or a condition.",
        Keys::First(1),
        Action::Plan(set),
    ),
    Command::new(
        "GETDEL",
        "key",
        "6.2.0",
        "Returns the value of a key and deletes the key.",
        Keys::First(1),
        Action::Plan(getdel),
    ),
    Command::new(
        "GETEX",
        "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]",
        "6.2.0",
        "Returns the value of a key and changes its time to live.",
        Keys::First(1),
        Action::Update(getex),
    ),
    Command::new(
        "GETSET",
        "key value",
        "1.0.0",
        "Sets the value of a key and returns the previous value.",
        Keys::First(1),
        Action::Plan(getset),
    ),
    Command::new(
        "MGET",
        "key [key ...]",
        "1.0.0",
        "Returns the values of several keys, as they are at one moment.",
        Keys::All,
        Action::Read(mget),
    ),
    Command::new(
        "MSET",
        "key value [key value ...]",
        "1.0.1",
        "Sets the values of several keys at once.",
        Keys::Alternate,
        Action::Plan(mset),
    ),
    Command::new(
        "MSETNX",
        "key value [key value ...]",
        "1.0.1",
        "Sets the values of several keys at once, but only if none of them exists.",
        Keys::Alternate,
        Action::Plan(msetnx),
    ),
    Command::new(
        "SETNX",
        "key value",
        "1.0.0",
        "Sets the value of a key, but only if the key does not exist.",
        Keys::First(1),
        Action::Plan(msetnx),
    ),
    Command::new(
        "SETEX",
        "key seconds value",
        "2.0.0",
        "Sets the value of a key, and its time to live in seconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| setex(Unit::SECONDS, "SETEX", arguments, direct)),
    ),
    Command::new(
        "PSETEX",
        "key milliseconds value",
        "2.6.0",
        "Sets the value of a key, and its time to live in milliseconds.",
        Keys::First(1),
        Action::Plan(|arguments, direct| setex(Unit::MILLISECONDS, "PSETEX", arguments, direct)),
    ),
    Command::new(
        "APPEND",
        "key value",
        "2.0.0",
        "Appends to the value of a key. Returns its new length.",
        Keys::First(1),
        Action::Plan(append),
    ),
    Command::new(
        "STRLEN",
        "key",
        "2.2.0",
        "Returns the length of a value in bytes.",
        Keys::First(1),
        Action::Read(|_, found| Ok(Value::Integer(found[0].as_ref().map_or(0, Entry::value_bytes) as i64))),
    ),
    Command::new(
        "GETRANGE",
        "key start end",
        "2.4.0",
        "Returns a part of a value. Negative positions count from its end.",
        Keys::First(1),
        Action::Read(getrange),
    ),
    Command::new(
        "SUBSTR",
        "key start end",
        "1.0.0",
        "Returns a part of a value. Use GETRANGE, which is the same.",
        Keys::First(1),
        Action::Read(getrange),
    ),
    Command::new(
        "SETRANGE",
        "key offset value",
        "2.2.0",
        "Overwrites a part of a value, and fills a gap with zero bytes.",
        Keys::First(1),
        Action::Update(setrange),
    ),
    Command::new(
        "LCS",
        "key other [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]",
        "7.0.0",
        "Returns the longest common subsequence of two strings.",
        Keys::First(2),
        Action::Query(super::subsequence::run),
    ),
];

fn bytes_of(found: &Option<Entry>) -> Bytes {
    found.as_ref().map(|entry| entry.value.clone()).unwrap_or_default()
}

fn get(_: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    Ok(reply_of(&found[0]))
}

fn mget(_: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    Ok(Value::Array(found.iter().map(reply_of).collect()))
}

fn reply_of(found: &Option<Entry>) -> Value {
    Value::of_bytes(found.as_ref().map(|entry| entry.value.clone()))
}

fn getrange(arguments: &[Bytes], found: &[Option<Entry>]) -> Result<Value, Refusal> {
    let (start, end) = (integer(&arguments[1])?, integer(&arguments[2])?);
    let value = bytes_of(&found[0]);
    let bytes = span(start, end, value.len() as u64);
    Ok(Value::Bytes(value.slice(bytes.start as usize..bytes.end as usize)))
}

/// Runs a command that reads strings, if one of its keys has a bitmap or another collection.
pub(super) fn read_texts(command: &str, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    match (command, arguments) {
        ("MGET", _) => {
            let mut room = Room::WHOLE;
            let get = |name| match Text::open(view, name) {
                Ok(text) if text.exists => {
                    let len = text.len()?;
                    room.take_string(len)?;
                    text.read(0..len).map(Value::Bytes)
                }
                Ok(_) => Ok(Value::Null),
                Err(Stop::Refused(refusal)) if refusal == Refusal::WRONG_TYPE => Ok(Value::Null),
                Err(stop) => Err(stop),
            };
            arguments.iter().map(get).collect::<Result<_, _>>().map(Value::Array)
        }
        ("STRLEN", _) => Ok(Value::Integer(Text::open(view, &arguments[0])?.len()? as i64)),
        (_, [name, start, end]) => {
            let (start, end, text) = (integer(start)?, integer(end)?, Text::open(view, name)?);
            let bytes = span(start, end, text.len()? as u64);
            text.read(bytes.start as usize..bytes.end as usize).map(Value::Bytes)
        }
        _ => Text::get(view, &arguments[0]).map(Value::of_bytes),
    }
}

/// The options after key and value.
#[derive(Clone, Copy, Debug, Default)]
struct SetOptions<'a> {
    expiry: Option<(Unit, &'a Bytes)>,
    keeps_ttl: bool,
    /// Whether the key must exist, or must not.
    exists: Option<bool>,
    returns_previous: bool,
}

impl SetOptions<'_> {
    fn parse(arguments: &[Bytes]) -> Result<SetOptions<'_>, Refusal> {
        let mut set = SetOptions::default();
        // The short form for people: SET key value 300.
        if let [seconds] = arguments
            && seconds.first().is_some_and(|first| first.is_ascii_digit() || *first == b'-')
        {
            set.expiry = Some((Unit::SECONDS, seconds));
            return Ok(set);
        }
        let mut rest = arguments.iter();
        while let Some(option) = rest.next() {
            let has_ttl = set.expiry.is_some() || set.keeps_ttl;
            if is(option, "NX") && set.exists != Some(true) {
                set.exists = Some(false);
            } else if is(option, "XX") && set.exists != Some(false) {
                set.exists = Some(true);
            } else if is(option, "GET") {
                set.returns_previous = true;
            } else if is(option, "KEEPTTL") && set.expiry.is_none() {
                set.keeps_ttl = true;
            } else if let Some(unit) = Unit::of_option(option)
                && !has_ttl
            {
                let time = rest.next().ok_or(Refusal::SYNTAX)?;
                set.expiry = Some((unit, time));
            } else {
                return Err(Refusal::SYNTAX);
            }
        }
        Ok(set)
    }
}

fn set(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let (key, value) = (key(&arguments[0])?, value(&arguments[1])?);
    let set = SetOptions::parse(&arguments[2..])?;
    let mut expiry = None;
    if let Some((unit, time)) = set.expiry {
        let Some(unix_ms) = direct.unix_ms_for(unit) else { return Ok(Outcome::NeedsView) };
        expiry = Some(unit.positive_expiry(time, "SET", unix_ms)?);
    }
    if let Some(exists) = set.exists {
        direct.compare.push((key.clone(), Condition::Exists(exists)));
    }
    if set.returns_previous {
        direct.success.push(BatchOp::Get { key: key.clone() });
        if set.exists.is_some() {
            direct.failure.push(BatchOp::Get { key: key.clone() });
        }
    }
    direct.success.push(match expiry {
        _ if set.keeps_ttl => BatchOp::Replace { key, value },
        Some(Expiry::Past) => BatchOp::Delete { key },
        Some(Expiry::In(ttl_ms)) => BatchOp::Put { key, value, ttl_ms: Some(ttl_ms) },
        None => BatchOp::Put { key, value, ttl_ms: None },
    });
    Ok(if set.returns_previous { Outcome::Value } else { Outcome::Done })
}

fn setex(unit: Unit, command: &str, arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let (key, value) = (key(&arguments[0])?, value(&arguments[2])?);
    direct.success.push(match unit.positive_expiry(&arguments[1], command, 0)? {
        Expiry::In(ttl_ms) => BatchOp::Put { key, value, ttl_ms: Some(ttl_ms) },
        Expiry::Past => BatchOp::Delete { key },
    });
    Ok(Outcome::Done)
}

fn getset(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let (key, value) = (key(&arguments[0])?, value(&arguments[1])?);
    direct.success.push(BatchOp::Get { key: key.clone() });
    direct.success.push(BatchOp::Put { key, value, ttl_ms: None });
    Ok(Outcome::Value)
}

fn getdel(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let key = key(&arguments[0])?;
    direct.success.push(BatchOp::Get { key: key.clone() });
    direct.success.push(BatchOp::Delete { key });
    Ok(Outcome::Value)
}

fn getex(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let key = key(&arguments[0])?;
    let expiry = match &arguments[1..] {
        [] => None,
        [option] if is(option, "PERSIST") => Some(None),
        [option, time] => {
            let unit = Unit::of_option(option).ok_or(Refusal::SYNTAX)?;
            Some(Some(unit.positive_expiry(time, "GETEX", view.unix_ms())?))
        }
        _ => return Err(Refusal::SYNTAX.into()),
    };
    let value = Text::get(view, &arguments[0])?;
    if let Some(entry) = view.entry(&key)?.cloned() {
        match expiry {
            Some(Some(Expiry::In(ttl_ms))) => drop(view.expire(&key, Some(ttl_ms))?),
            Some(Some(Expiry::Past)) => drop(view.delete(&key)?),
            Some(None) if entry.ttl_ms.is_some() => drop(view.expire(&key, None)?),
            Some(None) | None => {}
        }
    }
    Ok(Value::of_bytes(value))
}

fn pairs(arguments: &[Bytes]) -> impl Iterator<Item = Result<(Key, Bytes), Refusal>> {
    let pairs = arguments.as_chunks().0.iter();
    pairs.map(|[name, bytes]: &[Bytes; 2]| Ok((key(name)?, value(bytes)?)))
}

fn mset(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let puts = pairs(arguments).map(|pair| pair.map(|(key, value)| BatchOp::Put { key, value, ttl_ms: None }));
    direct.success.extend(puts.collect::<Result<Vec<_>, _>>()?);
    Ok(Outcome::Done)
}

fn msetnx(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    mset(arguments, direct)?;
    let absent = pairs(arguments).map(|pair| pair.map(|(key, _)| (key, Condition::Exists(false))));
    direct.compare.extend(absent.collect::<Result<Vec<_>, _>>()?);
    Ok(Outcome::Applied)
}

fn append(arguments: &[Bytes], direct: &mut Direct) -> Result<Outcome, Refusal> {
    let (key, value) = (key(&arguments[0])?, value(&arguments[1])?);
    direct.success.push(BatchOp::Append { key: key.clone(), value });
    direct.success.push(BatchOp::Get { key });
    Ok(Outcome::Length)
}

fn setrange(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let offset = usize::try_from(integer(&arguments[1])?).map_err(|_| Refusal::new("ERR offset is out of range"))?;
    let mut text = Text::open(view, &arguments[0])?;
    if arguments[2].is_empty() {
        return Ok(Value::Integer(text.len()? as i64));
    }
    text.write(offset, &arguments[2])?;
    let length = text.len()? as i64;
    text.save(view, "setrange")?;
    Ok(Value::Integer(length))
}
