//! Commands on lists.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drey_core::collection::operation::Verb;
use drey_core::limits::ELEMENTS_PER_COMMAND_MAX;
use drey_service::Overlay;
use drey_service::collections::{Kind, check_count};

use super::arguments::{at_least, either, negatable, optional_count, or_all, pairs, ranks_between};
use super::pops::{self, End};
use super::{Answer, Open, length, number, open, operations, query, strings, update};
use crate::commands::{Command, Keys, Stop, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update("LPUSH", "key element [element ...]", "1.0.0", "Adds to the front of a list.", |arguments, view| {
        push(arguments, view, End::First, false)
    }),
    update("RPUSH", "key element [element ...]", "1.0.0", "Adds to the end of a list.", |arguments, view| {
        push(arguments, view, End::Last, false)
    }),
    update(
        "LPUSHX",
        "key element [element ...]",
        "2.2.0",
        "Adds to the front of a list that exists.",
        |arguments, view| push(arguments, view, End::First, true),
    ),
    update(
        "RPUSHX",
        "key element [element ...]",
        "2.2.0",
        "Adds to the end of a list that exists.",
        |arguments, view| push(arguments, view, End::Last, true),
    ),
    update("LPOP", "key [count]", "1.0.0", "Takes from the front of a list.", |arguments, view| {
        pop(arguments, view, End::First)
    }),
    update("RPOP", "key [count]", "1.0.0", "Takes from the end of a list.", |arguments, view| {
        pop(arguments, view, End::Last)
    }),
    update(
        "BLPOP",
        "key [key ...] timeout",
        "2.0.0",
        "Takes from the front of a list, or waits.",
        |arguments, view| pops::blocking(arguments, view, Kind::List, End::First),
    )
    .with_keys(Keys::AllButLast),
    update("BRPOP", "key [key ...] timeout", "2.0.0", "Takes from the end of a list, or waits.", |arguments, view| {
        pops::blocking(arguments, view, Kind::List, End::Last)
    })
    .with_keys(Keys::AllButLast),
    update(
        "LMPOP",
        "numkeys key [key ...] LEFT|RIGHT [COUNT count]",
        "7.0.0",
        "Takes from the first list that exists.",
        |arguments, view| pops::multiple(arguments, view, Kind::List, None),
    )
    .with_keys(Keys::Counted(0)),
    update(
        "BLMPOP",
        "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]",
        "7.0.0",
        "Like LMPOP, but waits.",
        |arguments, view| pops::multiple(&arguments[1..], view, Kind::List, arguments.first()),
    )
    .with_keys(Keys::Counted(1)),
    update(
        "LMOVE",
        "source destination LEFT|RIGHT LEFT|RIGHT",
        "6.2.0",
        "Moves an element to another list.",
        move_element,
    )
    .with_keys(Keys::First(2)),
    update(
        "BLMOVE",
        "source destination LEFT|RIGHT LEFT|RIGHT timeout",
        "6.2.0",
        "Like LMOVE, but waits.",
        move_element,
    )
    .with_keys(Keys::First(2)),
    update("RPOPLPUSH", "source destination", "1.2.0", "Like LMOVE with RIGHT and LEFT.", move_element)
        .with_keys(Keys::First(2)),
    update("BRPOPLPUSH", "source destination timeout", "2.2.0", "Like RPOPLPUSH, but waits.", move_element)
        .with_keys(Keys::First(2)),
    update("LINSERT", "key BEFORE|AFTER pivot element", "2.2.0", "Inserts an element beside another one.", insert),
    update("LSET", "key index element", "1.0.0", "Replaces the element at a position.", set),
    update("LREM", "key count element", "1.0.0", "Removes equal elements: the first, the last, or all for 0.", remove),
    update("LTRIM", "key start stop", "1.0.0", "Keeps only the elements between two positions.", trim),
    query("LLEN", "key", "1.0.0", "Returns the length of a list.", |arguments, view| {
        length(arguments, view, Kind::List)
    }),
    query("LINDEX", "key index", "1.0.0", "Returns the element at a position.", get),
    query("LRANGE", "key start stop", "1.0.0", "Returns the elements between two positions. -1 is the last.", range),
    query("LPOS", "key element [RANK rank] [COUNT count] [MAXLEN len]", "6.0.6", "Finds an element.", positions),
];

const POPS: [&str; 2] = ["lpop", "rpop"];

/// Returns the event.
fn add(list: &mut Open, end: End, elements: &[Bytes]) -> Result<&'static str, Stop> {
    let verb = end.choose([Verb::PushFront, Verb::PushBack]);
    verb.run(list, elements.iter().cloned())?;
    Ok(verb.event())
}

fn push(arguments: &[Bytes], view: &mut Overlay, end: End, must_exist: bool) -> Answer {
    let mut list = open(view, &arguments[0], Kind::List)?;
    if !(must_exist && list.is_empty()) {
        let event = add(&mut list, end, &arguments[1..])?;
        list.save(view, event)?;
    }
    Ok(number(list.len()))
}

/// Removes elements from an end, and returns them in that order.
pub(super) fn take(list: &mut Open, view: &mut Overlay, end: End, count: u64) -> Result<Vec<Value>, Stop> {
    let ranks = end.ranks(list.len(), count);
    let taken = end.ordered(strings(list.cells(ranks.clone())?.into_iter().map(|cell| cell.value)));
    list.remove_ranks(ranks)?;
    list.save(view, end.choose(POPS)).map(|()| taken)
}

fn pop(arguments: &[Bytes], view: &mut Overlay, end: End) -> Answer {
    if arguments.len() > 2 {
        return Err(Refusal::arity(end.choose(POPS)).into());
    }
    let Some(count) = optional_count(arguments)? else {
        return operations::run(end.choose([Verb::PopFront, Verb::PopBack]), &arguments[0], &[], view);
    };
    let mut list = open(view, &arguments[0], Kind::List)?;
    Ok(if list.is_empty() { Value::NullArray } else { Value::Array(take(&mut list, view, end, count)?) })
}

fn move_element(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (from, to, timeout) = match &arguments[2..] {
        [from, to, timeout @ ..] => (End::parse(from, Kind::List)?, End::parse(to, Kind::List)?, timeout),
        timeout => (End::Last, End::First, timeout),
    };
    let mut source = pops::first_with_elements(&arguments[..1], view, Kind::List, timeout.first(), Value::Null)?;
    let mut target = open(view, &arguments[1], Kind::List)?;
    let mut ranks = from.ranks(source.len(), 1);
    let element = source.cells(ranks.clone())?.pop().unwrap_or_default().value;
    // The push comes first, so that a list with one element can rotate.
    let event = add(&mut target, to, std::slice::from_ref(&element))?;
    if source.key == target.key {
        target.save(view, event)?;
        if to == End::First {
            ranks = ranks.start + 1..ranks.end + 1;
        }
        source = target;
        source.remove_ranks(ranks)?;
    } else {
        source.remove_ranks(ranks)?;
        target.save(view, event)?;
    }
    source.save(view, from.choose(POPS)).map(|()| Value::Bytes(element))
}

/// Returns the ranks of at most `count` equal elements, among the first `len` from an end.
fn find(list: &Open, element: &Bytes, end: End, len: u64, count: u64) -> Result<Vec<u64>, Stop> {
    let mut found = Vec::new();
    list.visit(end.ranks(list.len(), len), end == End::Last, |rank, cell| {
        found.extend((cell.value == element).then_some(rank));
        if (found.len() as u64) < count.min(ELEMENTS_PER_COMMAND_MAX + 1) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(check_count(found.len() as u64).map(|()| found)?)
}

fn insert(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (is_after, mut list) = (either(&arguments[1], ["BEFORE", "AFTER"])?, open(view, &arguments[0], Kind::List)?);
    let Some(pivot) = find(&list, &arguments[2], End::First, u64::MAX, 1)?.pop() else {
        return Ok(Value::Integer(if list.is_empty() { 0 } else { -1 }));
    };
    list.insert(pivot + u64::from(is_after), arguments[3].clone())?;
    list.save(view, "linsert").map(|()| number(list.len()))
}

fn set(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut list =
        Some(open(view, &arguments[0], Kind::List)?).filter(|list| !list.is_empty()).ok_or(Refusal::NO_SUCH_KEY)?;
    let index = integer(&arguments[1])?;
    let rank = ranks_between(index, index, list.len()).next().ok_or(Refusal::new("ERR index out of range"))?;
    list.replace(rank, arguments[2].clone())?;
    list.save(view, "lset").map(|()| Value::OK)
}

fn get(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let list = open(view, &arguments[0], Kind::List)?;
    let index = if list.is_empty() { 0 } else { integer(&arguments[1])? };
    Ok(Value::of_bytes(list.cells(ranks_between(index, index, list.len()))?.pop().map(|cell| cell.value)))
}

fn remove(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (count, mut list) = (negatable(&arguments[1])?, open(view, &arguments[0], Kind::List)?);
    let found = find(&list, &arguments[2], End::last_if(count < 0), u64::MAX, or_all(count.unsigned_abs()))?;
    let removed = found.len() as u64;
    list.remove_each(found)?;
    list.save(view, "lrem").map(|()| number(removed))
}

fn open_range(arguments: &[Bytes], view: &mut Overlay) -> Result<(Range<u64>, Open), Stop> {
    let (first, last, list) =
        (integer(&arguments[1])?, integer(&arguments[2])?, open(view, &arguments[0], Kind::List)?);
    Ok((ranks_between(first, last, list.len()), list))
}

fn range(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (ranks, list) = open_range(arguments, view)?;
    Ok(Value::Array(strings(list.cells(ranks)?.into_iter().map(|cell| cell.value))))
}

fn trim(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (kept, mut list) = open_range(arguments, view)?;
    [kept.end..list.len(), 0..kept.start].into_iter().try_for_each(|ranks| list.remove_ranks(ranks))?;
    list.save(view, "ltrim").map(|()| Value::OK)
}

fn positions(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    const NO_RANK: Refusal = Refusal::new(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
         from the end of the list",
    );
    let (mut rank, mut count, mut len) = (1, None, 0);
    for pair in pairs(&arguments[2..]) {
        match pair? {
            [option, value] if is(option, "RANK") => {
                rank = Some(negatable(value)?).filter(|rank| *rank != 0).ok_or(NO_RANK)?
            }
            [option, value] if is(option, "COUNT") => count = Some(at_least(value, 0, "ERR COUNT can't be negative")?),
            [option, value] if is(option, "MAXLEN") => len = at_least(value, 0, "ERR MAXLEN can't be negative")?,
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let (list, skipped) = (open(view, &arguments[0], Kind::List)?, rank.unsigned_abs() - 1);
    let found = find(
        &list,
        &arguments[1],
        End::last_if(rank < 0),
        or_all(len),
        skipped.saturating_add(count.map_or(1, or_all)),
    )?;
    let mut found = found.into_iter().skip(skipped as usize).map(number);
    Ok(if count.is_some() { Value::Array(found.collect()) } else { found.next().unwrap_or(Value::Null) })
}
