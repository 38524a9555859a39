//! `BITFIELD`: integers of any width in a string.

use std::ops::Range;

use bytes::Bytes;
use drey_core::limits::BITMAP_BYTES_MAX;
use drey_service::Overlay;

use super::Answer;
use super::text::Text;
use crate::commands::{Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

#[derive(Clone, Copy)]
pub(super) struct Field {
    offset: u64,
    bits: u32,
    is_signed: bool,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

enum Operation {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

fn parse_offset(text: &[u8], unit: u32) -> Result<u64, Refusal> {
    let offset = integer(text).ok().and_then(|offset| u64::try_from(offset).ok()?.checked_mul(unit.into()));
    offset
        .filter(|offset| offset / 8 < BITMAP_BYTES_MAX as u64)
        .ok_or(Refusal::new("ERR bit offset is not an integer or out of range"))
}

impl Field {
    pub(super) fn bit(offset: &[u8]) -> Result<Field, Refusal> {
        Ok(Field { offset: parse_offset(offset, 1)?, bits: 1, is_signed: false })
    }

    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field, Refusal> {
        const INVALID: Refusal = Refusal::new(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        );
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, integer(bits))) {
            Some((b'i', Ok(bits @ 1..=64))) => (true, bits as u32),
            Some((b'u', Ok(bits @ 1..=63))) => (false, bits as u32),
            _ => return Err(INVALID),
        };
        let offset =
            offset.strip_prefix(b"#").map_or_else(|| parse_offset(offset, 1), |index| parse_offset(index, bits))?;
        Ok(Field { offset, bits, is_signed })
    }

    /// Returns the bytes with the field, and the number of bits behind it.
    fn place(self) -> (Range<usize>, u64) {
        let end = self.offset + u64::from(self.bits);
        ((self.offset / 8) as usize..end.div_ceil(8) as usize, end.next_multiple_of(8) - end)
    }

    fn surroundings(self, text: &Text) -> Result<i128, Stop> {
        Ok(text.read(self.place().0)?.iter().fold(0, |sum, byte| sum << 8 | i128::from(*byte)))
    }

    fn fit(self, value: i128, overflow: Overflow) -> Option<i64> {
        let count = 1_i128 << self.bits;
        let min = if self.is_signed { -count / 2 } else { 0 };
        let fitting = match overflow {
            Overflow::Wrap => (value - min).rem_euclid(count) + min,
            Overflow::Saturate => value.clamp(min, min + count - 1),
            Overflow::Fail => Some(value).filter(|value| (min..min + count).contains(value))?,
        };
        Some(fitting as i64)
    }

    pub(super) fn read(self, text: &Text) -> Result<i64, Stop> {
        Ok(self.fit(self.surroundings(text)? >> self.place().1, Overflow::Wrap).unwrap_or_default())
    }

    /// Returns whether the string has changed.
    pub(super) fn write(self, text: &mut Text, view: &Overlay, value: i64) -> Result<bool, Stop> {
        let ((bytes, shift), before) = (self.place(), self.surroundings(text)?);
        let mask = ((1 << self.bits) - 1) << shift;
        let after = before & !mask | (i128::from(value) << shift) & mask;
        if after == before && bytes.end <= text.len()? {
            return Ok(false);
        }
        text.write_bits(view, bytes.start, &after.to_be_bytes()[size_of::<i128>() - bytes.len()..]).map(|()| true)
    }
}

fn parse(mut rest: &[Bytes]) -> Result<Vec<(Field, Operation)>, Refusal> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let Some(name) = rest.split_off_first() {
        rest = match (name.to_ascii_uppercase().as_slice(), rest) {
            (b"GET", [kind, offset, others @ ..]) => {
                operations.push((Field::parse(kind, offset)?, Operation::Get));
                others
            }
            (name @ (b"SET" | b"INCRBY"), [kind, offset, value, others @ ..]) => {
                let operation = if name == b"SET" { Operation::Set } else { Operation::Increment };
                operations.push((Field::parse(kind, offset)?, operation(integer(value)?, overflow)));
                others
            }
            (b"OVERFLOW", [mode, others @ ..]) => {
                overflow = match mode.to_ascii_uppercase().as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err(Refusal::new("ERR Invalid OVERFLOW type specified")),
                };
                others
            }
            _ => return Err(Refusal::SYNTAX),
        };
    }
    Ok(operations)
}

pub(super) fn run(arguments: &[Bytes], view: &mut Overlay, may_write: bool) -> Answer {
    let operations = parse(&arguments[1..])?;
    if !may_write && !operations.iter().all(|(_, operation)| matches!(operation, Operation::Get)) {
        return Err(Refusal::new("ERR BITFIELD_RO only supports the GET subcommand").into());
    }
    let (mut text, mut replies, mut has_changed) = (Text::open(view, &arguments[0])?, Vec::new(), false);
    for (field, operation) in operations {
        let before = field.read(&text)?;
        let after = match operation {
            Operation::Get => {
                replies.push(Value::Integer(before));
                continue;
            }
            Operation::Set(value, overflow) if field.is_signed => field.fit(value.into(), overflow),
            Operation::Set(value, overflow) => field.fit(value.cast_unsigned().into(), overflow),
            Operation::Increment(by, overflow) => field.fit(i128::from(before) + i128::from(by), overflow),
        };
        // The string grows even if the operation fails.
        has_changed |= field.write(&mut text, view, after.unwrap_or(before))?;
        let reply = if matches!(operation, Operation::Set(..)) { after.and(Some(before)) } else { after };
        replies.push(reply.map_or(Value::Null, Value::Integer));
    }
    if has_changed {
        text.save(view, "setbit")?;
    }
    Ok(Value::Array(replies))
}
