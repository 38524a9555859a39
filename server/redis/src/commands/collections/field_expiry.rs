//! Commands on the times to live of a hash's fields.

use bytes::Bytes;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::executor::TaskView;
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::{Answer, Open, open, query, update};
use crate::commands::expiry::When;
use crate::commands::options::{Expiry, Unit};
use crate::commands::{Command, Stop, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "HEXPIRE",
        "key seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "7.4.0",
        "Sets the time to live of fields in seconds.",
        |arguments, view| expire(arguments, view, Unit::SECONDS, "HEXPIRE"),
    ),
    update(
        "HPEXPIRE",
        "key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "7.4.0",
        "Sets the time to live of fields in milliseconds.",
        |arguments, view| expire(arguments, view, Unit::MILLISECONDS, "HPEXPIRE"),
    ),
    update(
        "HEXPIREAT",
        "key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "7.4.0",
        "Sets when fields expire, as a Unix time in seconds.",
        |arguments, view| expire(arguments, view, Unit::UNIX_SECONDS, "HEXPIREAT"),
    ),
    update(
        "HPEXPIREAT",
        "key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field ...]",
        "7.4.0",
        "Sets when fields expire, as a Unix time in milliseconds.",
        |arguments, view| expire(arguments, view, Unit::UNIX_MILLISECONDS, "HPEXPIREAT"),
    ),
    update("HPERSIST", FIELDS, "7.4.0", "Removes the time to live of fields.", persist),
    query("HTTL", FIELDS, "7.4.0", "Returns the time to live of fields in seconds.", |arguments, view| {
        ttl(arguments, view, Unit::SECONDS)
    }),
    query("HPTTL", FIELDS, "7.4.0", "Returns the time to live of fields in milliseconds.", |arguments, view| {
        ttl(arguments, view, Unit::MILLISECONDS)
    }),
    query(
        "HEXPIRETIME",
        FIELDS,
        "7.4.0",
        "Returns when fields expire, as a Unix time in seconds.",
        |arguments, view| ttl(arguments, view, Unit::UNIX_SECONDS),
    ),
    query(
        "HPEXPIRETIME",
        FIELDS,
        "7.4.0",
        "Returns when fields expire, as a Unix time in milliseconds.",
        |arguments, view| ttl(arguments, view, Unit::UNIX_MILLISECONDS),
    ),
];

const FIELDS: &str = "key FIELDS numfields field [field ...]";

/// The replies for each field.
const NO_FIELD: i64 = -2;
const NO_TTL: i64 = -1;
const NOT_ALLOWED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

fn parse_fields(arguments: &[Bytes]) -> Result<&[Bytes], Refusal> {
    match arguments {
        [word, count, fields @ ..] if is(word, "FIELDS") => match integer(count) {
            Ok(count @ 1..) if count as usize == fields.len() => Ok(fields),
            Ok(1..) => Err(Refusal::new("ERR The `numfields` parameter must match the number of arguments")),
            _ => Err(Refusal::new("ERR Number of fields must be a positive integer")),
        },
        _ => Err(Refusal::new("ERR Mandatory argument FIELDS is missing or not at the right position")),
    }
}

/// Passes the time to live of each field that exists to `reply`.
fn for_each(
    hash: &mut Open,
    fields: &[Bytes],
    mut reply: impl FnMut(&mut Open, &Bytes, Option<u64>) -> Result<i64, Stop>,
) -> Answer {
    let one = |field: &Bytes| {
        let ttl_ms = hash.get(field)?.map(|_| hash.field_ttl_ms(field)).transpose()?;
        ttl_ms.map_or(Ok(NO_FIELD), |ttl_ms| reply(hash, field, ttl_ms)).map(Value::Integer)
    };
    fields.iter().map(one).collect::<Result<_, _>>().map(Value::Array)
}

fn ttl(arguments: &[Bytes], view: &mut Overlay, unit: Unit) -> Answer {
    let unix_ms = view.unix_ms();
    let convert = |ttl_ms| unit.of_ttl(ttl_ms, unix_ms);
    let mut hash = open(view, &arguments[0], Kind::Hash)?;
    for_each(&mut hash, parse_fields(&arguments[1..])?, |_, _, ttl_ms| Ok(ttl_ms.map_or(NO_TTL, convert)))
}

fn expire(arguments: &[Bytes], view: &mut Overlay, unit: Unit, name: &str) -> Answer {
    let mut hash = open(view, &arguments[0], Kind::Hash)?;
    if integer(&arguments[1])? < 0 {
        return Err(Refusal::new("ERR invalid expire time, must be >= 0").into());
    }
    let expiry = unit.expiry(&arguments[1], name, view.unix_ms())?;
    let (when, rest) = When::parse(&arguments[2..3]).map_or((When::default(), 2), |when| (when, 3));
    let replies = for_each(&mut hash, parse_fields(&arguments[rest..])?, |hash, field, before_ms| match expiry {
        Expiry::In(ttl_ms) if when.allows(before_ms, ttl_ms) => {
            Ok(hash.expire_field(field, Some(ttl_ms)).map(|()| CHANGED)?)
        }
        Expiry::Past if when.allows(before_ms, 0) => Ok(hash.remove(field).map(|_| DELETED)?),
        _ => Ok(NOT_ALLOWED),
    })?;
    hash.save(view, if expiry == Expiry::Past { "hexpired" } else { "hexpire" }).map(|()| replies)
}

fn persist(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut hash = open(view, &arguments[0], Kind::Hash)?;
    let replies = for_each(&mut hash, parse_fields(&arguments[1..])?, |hash, field, ttl_ms| match ttl_ms {
        Some(_) => Ok(hash.expire_field(field, None).map(|()| CHANGED)?),
        None => Ok(NO_TTL),
    })?;
    hash.save(view, "hpersist").map(|()| replies)
}
