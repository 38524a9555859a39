//! `LCS`: the longest common subsequence of two strings.

use std::ops::Range;

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_service::Overlay;

use super::collections::text::Text;
use super::{Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

/// The largest product of the two lengths. The shorter one then fits into 16 bits.
const CELLS_MAX: usize = 8 << 20;
const CELLS_PER_STEP: usize = 64;

/// Bytes that follow each other in both strings, by their places in each.
struct Match([Range<usize>; 2]);

pub(super) fn run(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let mut read = |name| match Text::get(view, name) {
        Err(Stop::Refused(refusal)) if refusal == Refusal::WRONG_TYPE => {
            Err(Refusal::new("ERR The specified keys must contain string values").into())
        }
        text => text.map(Option::unwrap_or_default),
    };
    let (one, other) = (read(&arguments[0])?, read(&arguments[1])?);
    let (mut wants_len, mut wants_places, mut with_lens, mut len_min) = (false, false, false, 0);
    let mut words = arguments[2..].iter();
    while let Some(word) = words.next() {
        match word.to_ascii_uppercase().as_slice() {
            b"LEN" => wants_len = true,
            b"IDX" => wants_places = true,
            b"WITHMATCHLEN" => with_lens = true,
            b"MINMATCHLEN" => len_min = integer(words.next().ok_or(Refusal::SYNTAX)?)?.max(0) as usize,
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    if wants_len && wants_places {
        return Err(Refusal::new("ERR If you want both the length and indexes, please just use IDX.").into());
    }
    let cells = (one.len() + 1) * (other.len() + 1);
    if cells > CELLS_MAX {
        return Err(
            Refusal::limit(format_args!("the product of the lengths is {cells}; the maximum is {CELLS_MAX}")).into()
        );
    }
    view.spend((cells / CELLS_PER_STEP) as u64)?;
    let matches = matches_from_end(&one, &other);
    let len = Value::Integer(matches.iter().map(|found| found.0[0].len() as i64).sum());
    Ok(if wants_places {
        let long = matches.iter().filter(|found| found.0[0].len() >= len_min);
        Value::fields([("matches", Value::Array(long.map(|found| found.reply(with_lens)).collect())), ("len", len)])
    } else if wants_len {
        len
    } else {
        Value::Bytes(matches.iter().rev().flat_map(|found| &one[found.0[0].clone()]).copied().collect())
    })
}

/// Of several longest subsequences, it finds the one that Redis does.
fn matches_from_end(one: &[u8], other: &[u8]) -> Vec<Match> {
    let width = other.len() + 1;
    // The length of the result for each pair of beginnings.
    let mut lens = vec![0_u16; (one.len() + 1) * width];
    for (row, left) in one.iter().enumerate() {
        for (column, right) in other.iter().enumerate() {
            let at = (row + 1) * width + column + 1;
            lens[at] = if left == right { lens[at - width - 1] + 1 } else { lens[at - width].max(lens[at - 1]) };
        }
    }
    let (mut row, mut column, mut matches) = (one.len(), other.len(), Vec::new());
    while row > 0 && column > 0 {
        let pairs = one[..row].iter().rev().zip(other[..column].iter().rev());
        let equal = pairs.take_while(|(left, right)| left == right).count();
        let at = row * width + column;
        if equal > 0 {
            matches.push(Match([row - equal..row, column - equal..column]));
            row -= equal;
            column -= equal;
        } else if lens[at - width] > lens[at - 1] {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    matches
}

impl Match {
    fn reply(&self, with_len: bool) -> Value {
        let number = |number: usize| Value::Integer(number as i64);
        let ends = self.0.iter().map(|places| Value::Array(vec![number(places.start), number(places.end - 1)]));
        Value::Array(ends.chain(with_len.then(|| number(self.0[0].len()))).collect())
    }
}
