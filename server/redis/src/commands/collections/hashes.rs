//! Commands on hashes.

use bytes::Bytes;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::collection::operation::Verb;
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::{Answer, browse, length, number, open, operations, query, update};
use crate::commands::long_double::LongDouble;
use crate::commands::{Command, Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "HSET",
        "key field value [field value ...]",
        "2.0.0",
        "Sets fields. Returns how many are new.",
        |arguments, view| set(arguments, view, "HSET"),
    ),
    update("HMSET", "key field value [field value ...]", "2.0.0", "Sets fields, as HSET does.", |arguments, view| {
        set(arguments, view, "HMSET").map(|_| Value::OK)
    }),
    update("HSETNX", "key field value", "2.0.0", "Sets a field, unless it exists.", set_new),
    update("HDEL", "key field [field ...]", "2.0.0", "Deletes fields. Returns how many existed.", |arguments, view| {
        super::remove_members(arguments, view, Kind::Hash, "hdel")
    }),
    update("HINCRBY", "key field increment", "2.0.0", "Adds to the number in a field.", increment),
    update(
        "HINCRBYFLOAT",
        "key field increment",
        "2.6.0",
        "Adds a number with a fraction to a field.",
        increment_float,
    ),
    query("HGET", "key field", "2.0.0", "Returns the value of a field.", |arguments, view| {
        get(arguments, view).map(Value::of_bytes)
    }),
    query("HMGET", "key field [field ...]", "2.0.0", "Returns the values of several fields.", get_many),
    query("HEXISTS", "key field", "2.0.0", "Returns whether a field exists.", |arguments, view| {
        Ok(number(get(arguments, view)?.is_some().into()))
    }),
    query("HSTRLEN", "key field", "3.2.0", "Returns the length of a field's value.", |arguments, view| {
        Ok(number(get(arguments, view)?.unwrap_or_default().len() as u64))
    }),
    query("HLEN", "key", "2.0.0", "Returns the number of fields.", |arguments, view| {
        length(arguments, view, Kind::Hash)
    }),
    query("HGETALL", "key", "2.0.0", "Returns all fields with their values.", |arguments, view| {
        Ok(Value::Map(all(arguments, view)?.collect()))
    }),
    query("HKEYS", "key", "2.0.0", "Returns all fields.", fields),
    query("HVALS", "key", "2.0.0", "Returns the values of all fields.", |arguments, view| {
        Ok(Value::Array(all(arguments, view)?.map(|(_, value)| value).collect()))
    }),
    query("HRANDFIELD", "key [count [WITHVALUES]]", "6.2.0", "Returns random fields.", |arguments, view| {
        browse::random(arguments, view, Kind::Hash)
    }),
    query(
        "HSCAN",
        "key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
        "2.8.0",
        "Returns the fields in parts.",
        |arguments, view| browse::scan(arguments, view, Kind::Hash),
    ),
];

fn get(arguments: &[Bytes], view: &mut Overlay) -> Result<Option<Bytes>, Stop> {
    Ok(open(view, &arguments[0], Kind::Hash)?.get(&arguments[1])?)
}

fn get_many(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let hash = open(view, &arguments[0], Kind::Hash)?;
    Ok(Value::Array(arguments[1..].iter().map(|field| hash.get(field).map(Value::of_bytes)).collect::<Result<_, _>>()?))
}

fn all(arguments: &[Bytes], view: &mut Overlay) -> Result<impl Iterator<Item = (Value, Value)>, Stop> {
    let cells = open(view, &arguments[0], Kind::Hash)?.live_cells(true)?;
    Ok(cells.into_iter().map(|cell| (Value::Bytes(cell.key), Value::Bytes(cell.value))))
}

/// Unlike [`all`], it works with values of any size.
fn fields(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let cells = open(view, &arguments[0], Kind::Hash)?.live_cells(false)?;
    Ok(Value::Array(cells.into_iter().map(|cell| Value::Bytes(cell.key)).collect()))
}

fn set(arguments: &[Bytes], view: &mut Overlay, name: &str) -> Answer {
    if arguments.len().is_multiple_of(2) {
        return Err(Refusal::arity(name).into());
    }
    operations::run(Verb::SetFields, &arguments[0], &arguments[1..], view)
}

fn set_new(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    if get(arguments, view)?.is_some() { Ok(number(0)) } else { set(arguments, view, "HSETNX") }
}

fn increment(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (by, mut hash) = (integer(&arguments[2])?, open(view, &arguments[0], Kind::Hash)?);
    let before = hash.get(&arguments[1])?.map_or(Ok(0), |value| integer(&value));
    let before = before.map_err(|_| Refusal::new("ERR hash value is not an integer"))?;
    let sum = before.checked_add(by).ok_or(Refusal::OVERFLOW)?;
    hash.replace_field(arguments[1].clone(), sum.to_string().into())?;
    hash.save(view, "hincrby").map(|()| Value::Integer(sum))
}

fn increment_float(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let by = LongDouble::parse(&arguments[2]).ok_or(Refusal::NOT_A_FLOAT)?;
    if !by.is_finite() {
        return Err(Refusal::new("ERR value is NaN or Infinity").into());
    }
    let mut hash = open(view, &arguments[0], Kind::Hash)?;
    let before = hash.get(&arguments[1])?.map_or(Some(LongDouble::default()), |value| LongDouble::parse(&value));
    let sum = before.ok_or(Refusal::new("ERR hash value is not a float"))?.sum_text(by)?;
    hash.replace_field(arguments[1].clone(), sum.clone())?;
    hash.save(view, "hincrbyfloat").map(|()| Value::Bytes(sum))
}
