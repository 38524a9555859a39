//! The arguments that commands on collections have in common, with the errors of Redis.

use std::ops::Range;

use bytes::Bytes;

use crate::commands::{integer, is};
use crate::refusal::Refusal;

/// Returns the ranks from one position to another. Negative positions count from the end.
pub(super) fn ranks_between(first: i64, last: i64, len: u64) -> Range<u64> {
    let rank = |position: i64| if position < 0 { position.saturating_add(len as i64) } else { position };
    let end = rank(last).saturating_add(1).clamp(0, len as i64);
    rank(first).clamp(0, end) as u64..end as u64
}

pub(super) fn at_least(text: &[u8], min: i64, error: &'static str) -> Result<u64, Refusal> {
    integer(text).ok().filter(|number| *number >= min).map(i64::cast_unsigned).ok_or(Refusal::new(error))
}

/// Parses the count of a pop, which follows the key.
pub(super) fn optional_count(arguments: &[Bytes]) -> Result<Option<u64>, Refusal> {
    match arguments {
        [_] => Ok(None),
        [_, count] => at_least(count, 0, "ERR value is out of range, must be positive").map(Some),
        _ => Err(Refusal::SYNTAX),
    }
}

/// Parses a number whose sign has a meaning of its own.
pub(super) fn negatable(text: &[u8]) -> Result<i64, Refusal> {
    let outside = || Refusal::error(format_args!("value is out of range, value must between -{0} and {0}", i64::MAX));
    Some(integer(text)?).filter(|number| *number != i64::MIN).ok_or_else(outside)
}

/// Parses a number with a fraction, which may be rounded to zero or to infinity.
pub(super) fn rounded_float(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Parses a number with a fraction. It is zero or infinite only if it says so.
pub(super) fn float(text: &[u8]) -> Result<f64, Refusal> {
    let mut mantissa = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    rounded_float(text)
        .filter(|number| (number.is_finite() && *number != 0.0) || !mantissa.any(|byte| matches!(byte, b'1'..=b'9')))
        .ok_or(Refusal::NOT_A_FLOAT)
}

/// Returns whether an argument is the second of two words.
pub(super) fn either(argument: &[u8], words: [&str; 2]) -> Result<bool, Refusal> {
    words.iter().position(|word| is(argument, word)).map(|at| at == 1).ok_or(Refusal::SYNTAX)
}

/// Returns options with their values. One without a value is an error.
pub(super) fn pairs(options: &[Bytes]) -> impl Iterator<Item = Result<&[Bytes; 2], Refusal>> {
    options.chunks(2).map(|pair| pair.try_into().map_err(|_| Refusal::SYNTAX))
}

/// Returns a limit for which 0 means that there is none.
pub(super) fn or_all(limit: u64) -> u64 {
    if limit == 0 { u64::MAX } else { limit }
}
