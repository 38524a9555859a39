//! Commands on sets.

use bytes::Bytes;
use drey_core::collection::operation::Verb;
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::algebra::Operation::{Difference, Intersection, Union};
use super::algebra::{count_of_sets, of_sets, store_of_sets};
use super::arguments::optional_count;
use super::{Answer, browse, length, number, open, operations, query, update};
use crate::commands::room::Room;
use crate::commands::{Command, Keys, Stop};
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update("SADD", "key member [member ...]", "1.0.0", "Adds members to a set. Returns how many are new.", add),
    update("SREM", "key member [member ...]", "1.0.0", "Removes members from a set.", |arguments, view| {
        super::remove_members(arguments, view, Kind::Set, "srem")
    }),
    update("SPOP", "key [count]", "1.0.0", "Takes random members from a set.", pop),
    update("SMOVE", "source destination member", "1.0.0", "Moves a member to another set.", move_member)
        .with_keys(Keys::First(2)),
    query("SCARD", "key", "1.0.0", "Returns the size of a set.", |arguments, view| length(arguments, view, Kind::Set)),
    query("SISMEMBER", "key member", "1.0.0", "Returns whether a set has a member.", |arguments, view| {
        Ok(has(arguments, view)?.remove(0))
    }),
    query(
        "SMISMEMBER",
        "key member [member ...]",
        "6.2.0",
        "Returns whether a set has each member.",
        |arguments, view| has(arguments, view).map(Value::Array),
    ),
    query("SMEMBERS", "key", "1.0.0", "Returns all members of a set.", |arguments, view| {
        of_sets(arguments, view, Intersection)
    }),
    query("SRANDMEMBER", "key [count]", "1.0.0", "Returns random members of a set.", |arguments, view| {
        browse::random(arguments, view, Kind::Set)
    }),
    query(
        "SSCAN",
        "key cursor [MATCH pattern] [COUNT count]",
        "2.8.0",
        "Returns a set in parts.",
        |arguments, view| browse::scan(arguments, view, Kind::Set),
    ),
    query("SUNION", "key [key ...]", "1.0.0", "Returns the members of any of the sets.", |arguments, view| {
        of_sets(arguments, view, Union)
    })
    .with_keys(Keys::All),
    query("SINTER", "key [key ...]", "1.0.0", "Returns the members that all sets have.", |arguments, view| {
        of_sets(arguments, view, Intersection)
    })
    .with_keys(Keys::All),
    query("SDIFF", "key [key ...]", "1.0.0", "Returns the members that only the first set has.", |arguments, view| {
        of_sets(arguments, view, Difference)
    })
    .with_keys(Keys::All),
    query("SINTERCARD", "numkeys key [key ...] [LIMIT limit]", "7.0.0", "Counts the result of SINTER.", count_of_sets)
        .with_keys(Keys::Counted(0)),
    update("SUNIONSTORE", "destination key [key ...]", "1.0.0", "Stores the result of SUNION.", |arguments, view| {
        store_of_sets(arguments, view, Union, "sunionstore")
    })
    .with_keys(Keys::All),
    update("SINTERSTORE", "destination key [key ...]", "1.0.0", "Stores the result of SINTER.", |arguments, view| {
        store_of_sets(arguments, view, Intersection, "sinterstore")
    })
    .with_keys(Keys::All),
    update("SDIFFSTORE", "destination key [key ...]", "1.0.0", "Stores the result of SDIFF.", |arguments, view| {
        store_of_sets(arguments, view, Difference, "sdiffstore")
    })
    .with_keys(Keys::All),
];

fn add(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    operations::run(Verb::AddMembers, &arguments[0], &arguments[1..], view)
}

fn has(arguments: &[Bytes], view: &mut Overlay) -> Result<Vec<Value>, Stop> {
    let set = open(view, &arguments[0], Kind::Set)?;
    arguments[1..].iter().map(|member| Ok(number(set.get(member)?.is_some().into()))).collect()
}

fn pop(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (count, mut set, mut taken) = (optional_count(arguments)?, open(view, &arguments[0], Kind::Set)?, Vec::new());
    let ranks = browse::random_ranks(set.len(), count.unwrap_or(1) as i64)?;
    let mut room = Room::WHOLE;
    for &rank in &ranks {
        taken.push(browse::pick(&set, rank, false, &mut room)?.0);
    }
    set.remove_each(ranks)?;
    set.save(view, "spop")?;
    Ok(if count.is_some() { Value::Set(taken) } else { taken.pop().unwrap_or(Value::Null) })
}

fn move_member(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut source = open(view, &arguments[0], Kind::Set)?;
    if source.is_empty() {
        return Ok(number(0));
    }
    let (mut target, existed) = (open(view, &arguments[1], Kind::Set)?, source.remove(&arguments[2])?);
    if existed && source.key != target.key {
        Verb::AddMembers.run(&mut target, arguments[2..].iter().cloned())?;
        source.save(view, "srem")?;
        target.save(view, "sadd")?;
    }
    Ok(number(existed.into()))
}
