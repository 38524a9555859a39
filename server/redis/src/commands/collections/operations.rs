//! The commands that are operations of core, in their plain forms.

use std::borrow::Cow;

use bytes::Bytes;
use drey_core::collection::operation::{Returned, Verb};
use drey_service::Overlay;

use super::arguments::float;
use super::{Answer, number, open};
use crate::commands::Invocation;
use crate::value::Value;

/// Returns the verb of a command that is an operation, and its arguments behind the key.
pub(crate) fn of(Invocation { command, arguments }: Invocation<'_>) -> Option<(Verb, Cow<'_, [Bytes]>)> {
    let rest = arguments.get(1..)?;
    let verb = match command.name {
        "LPUSH" => Verb::PushFront,
        "RPUSH" => Verb::PushBack,
        "LPOP" if rest.is_empty() => Verb::PopFront,
        "RPOP" if rest.is_empty() => Verb::PopBack,
        "HSET" if rest.len().is_multiple_of(2) => Verb::SetFields,
        "SADD" => Verb::AddMembers,
        "ZADD" => return Some((Verb::SetScores, with_binary_scores(rest)?.into())),
        _ => return None,
    };
    Some((verb, rest.into()))
}

/// Returns the arguments of [`Verb::SetScores`], unless `ZADD` has options or mistakes.
pub(super) fn with_binary_scores(arguments: &[Bytes]) -> Option<Vec<Bytes>> {
    let (pairs @ [_, ..], []) = arguments.as_chunks() else { return None };
    let mut converted = Vec::with_capacity(arguments.len());
    for [score, member] in pairs {
        converted.extend([Bytes::copy_from_slice(&float(score).ok()?.to_be_bytes()), member.clone()]);
    }
    Some(converted)
}

/// Runs an operation as a command of a script, a transaction or a mixed pipeline.
pub(super) fn run(verb: Verb, key: &Bytes, arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut found = open(view, key, verb.kind())?;
    let returned = verb.run(&mut found, arguments.iter().cloned())?;
    found.save(view, verb.event()).map(|()| reply(returned))
}

pub(crate) fn reply(returned: Returned) -> Value {
    match returned {
        Returned::Count(count) => number(count),
        Returned::Element(element) => Value::of_bytes(element),
    }
}
