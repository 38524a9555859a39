//! Pops from the first of several lists or sorted sets, which may wait for an element.

use std::ops::Range;

use bytes::Bytes;
use drey_node::runtime;
use drey_service::Overlay;
use drey_service::collections::Kind;

use super::arguments::{at_least, either, float, pairs};
use super::{Answer, Open, lists, open, sorted_sets};
use crate::commands::{Stop, Wait, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// An end of a collection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    First,
    Last,
}

impl End {
    pub(super) fn last_if(is_last: bool) -> End {
        if is_last { End::Last } else { End::First }
    }

    pub(super) fn parse(word: &[u8], kind: Kind) -> Result<End, Refusal> {
        either(word, if kind == Kind::List { ["LEFT", "RIGHT"] } else { ["MIN", "MAX"] }).map(End::last_if)
    }

    pub(super) fn choose<T>(self, [first, last]: [T; 2]) -> T {
        if self == End::First { first } else { last }
    }

    /// Returns the ranks of at most `count` elements at this end.
    pub(super) fn ranks(self, len: u64, count: u64) -> Range<u64> {
        self.slice(0..len, 0..count)
    }

    /// Returns some of these ranks, counted from this end.
    pub(super) fn slice(self, Range { start, end }: Range<u64>, part: Range<u64>) -> Range<u64> {
        let (near, far) = (part.start.min(end - start), part.end.min(end - start));
        self.choose([start + near..start + far, end - far..end - near])
    }

    /// Lets elements begin at this end.
    pub(super) fn ordered<T>(self, mut elements: Vec<T>) -> Vec<T> {
        if self == End::Last {
            elements.reverse();
        }
        elements
    }
}

/// Checks a timeout. 0 means that there is none.
pub(super) fn checked_timeout(timeout_ms: i64) -> Result<u64, Refusal> {
    timeout_ms.checked_add_unsigned(runtime::now().wall_ms).ok_or(Refusal::new("ERR timeout is out of range"))?;
    u64::try_from(timeout_ms).map_err(|_| Refusal::new("ERR timeout is negative"))
}

/// Opens the first collection that has an element for this client. If there is none, the command
/// waits for `timeout` seconds, or replies with `nothing` if it cannot.
pub(super) fn first_with_elements(
    names: &[Bytes],
    view: &mut Overlay,
    kind: Kind,
    timeout: Option<&Bytes>,
    nothing: Value,
) -> Result<Open, Stop> {
    let seconds = timeout
        .map_or(Ok(0.0), |text| float(text))
        .map_err(|_| Refusal::new("ERR timeout is not a float or out of range"))?;
    let timeout_ms = checked_timeout((seconds * 1_000.0).ceil() as i64)?;
    for name in names {
        let found = open(view, name, kind)?;
        if !found.is_empty() && view.may_take(&found.key, &found) {
            return Ok(found);
        }
    }
    Err(Stop::Blocked(Box::new((Wait::new(names, kind, timeout_ms), nothing))))
}

/// `BLPOP`, `BZPOPMIN` and their mirror images.
pub(super) fn blocking(arguments: &[Bytes], view: &mut Overlay, kind: Kind, end: End) -> Answer {
    let mut found =
        first_with_elements(&arguments[..arguments.len() - 1], view, kind, arguments.last(), Value::NullArray)?;
    let mut reply = vec![Value::Bytes(found.key.as_bytes().clone())];
    match kind {
        Kind::List => reply.extend(lists::take(&mut found, view, end, 1)?),
        _ => reply.extend(Value::flat(sorted_sets::take(&mut found, view, end, 1)?)),
    }
    Ok(Value::Array(reply))
}

/// `LMPOP` and `ZMPOP`, and with a timeout their blocking forms.
pub(super) fn multiple(arguments: &[Bytes], view: &mut Overlay, kind: Kind, timeout: Option<&Bytes>) -> Answer {
    let keys = at_least(&arguments[0], 1, "ERR numkeys should be greater than 0")?;
    let Some((names, [end, options @ ..])) = arguments[1..].split_at_checked(keys as usize) else {
        return Err(Refusal::SYNTAX.into());
    };
    let (end, mut count) = (End::parse(end, kind)?, None);
    for pair in pairs(options) {
        match pair? {
            [option, value] if is(option, "COUNT") && count.is_none() => {
                count = Some(at_least(value, 1, "ERR count should be greater than 0")?)
            }
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let (mut found, count) = (first_with_elements(names, view, kind, timeout, Value::NullArray)?, count.unwrap_or(1));
    let taken = match kind {
        Kind::List => lists::take(&mut found, view, end, count)?,
        _ => Value::nested(sorted_sets::take(&mut found, view, end, count)?),
    };
    Ok(Value::Array(vec![Value::Bytes(found.key.as_bytes().clone()), Value::Array(taken)]))
}
