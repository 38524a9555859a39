//! Commands on the bits of strings. Bit 0 is the highest of the first byte.

use std::ops::Range;

use bytes::Bytes;
use drey_core::collection::lean_reads::steps_for;
use drey_core::executor::TaskView;
use drey_core::limits::BITMAP_BYTES_MAX;
use drey_service::Overlay;

use super::arguments::either;
use super::bit_fields::{self, Field};
use super::text::{READ_BYTES_MAX, Text, clamped_span, span};
use super::{Answer, number, query, update};
use crate::commands::{Command, Keys, Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update("SETBIT", "key offset value", "2.2.0", "Sets a bit of a string. Returns its previous value.", set),
    query("GETBIT", "key offset", "2.2.0", "Returns a bit of a string.", get),
    query("BITCOUNT", "key [start end [BYTE | BIT]]", "2.6.0", "Counts the bits that are 1.", count),
    query("BITPOS", "key bit [start [end [BYTE | BIT]]]", "2.8.7", "Finds the first bit with this value.", position),
    update("BITOP", "AND|OR|XOR|NOT destination key [key ...]", "2.6.0", "Combines strings bit by bit.", combine)
        .with_keys(Keys::AllButFirst),
    update(
        "BITFIELD",
        "key [GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW mode]",
        "3.2.0",
        "Reads and changes any number of integers in a string. A type is such as u8 or i64.",
        |arguments, view| bit_fields::run(arguments, view, true),
    ),
    query("BITFIELD_RO", "key [GET type offset]", "6.0.0", "Like BITFIELD, but only reads.", |arguments, view| {
        bit_fields::run(arguments, view, false)
    }),
];

/// How many bytes a search reads at once.
const WINDOW_BYTES: usize = 256 << 10;

fn get(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let bit = Field::bit(&arguments[1])?;
    bit.read(&Text::open(view, &arguments[0])?).map(Value::Integer)
}

fn set(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let bit = Field::bit(&arguments[1])?;
    let value =
        either(&arguments[2], ["0", "1"]).map_err(|_| Refusal::new("ERR bit is not an integer or out of range"))?;
    let mut text = Text::open(view, &arguments[0])?;
    let before = bit.read(&text)?;
    if bit.write(&mut text, view, value.into())? {
        text.save(view, "setbit")?;
    }
    Ok(Value::Integer(before))
}

/// Opens a string, and returns the bits that `[start [end [BYTE | BIT]]]` selects.
fn select(
    view: &mut Overlay,
    name: &Bytes,
    options: &[Bytes],
    span: fn(i64, i64, u64) -> Range<u64>,
) -> Result<(Range<u64>, Text), Stop> {
    if options.len() > 3 {
        return Err(Refusal::SYNTAX.into());
    }
    let place = |at: usize, default| options.get(at).map_or(Ok(default), |text| integer(text));
    let (first, in_bits) = (place(0, 0)?, options.get(2).map_or(Ok(false), |unit| either(unit, ["BYTE", "BIT"]))?);
    let (last, text, unit) = (place(1, -1)?, Text::open(view, name)?, if in_bits { 1 } else { 8 });
    let Range { start, end } = span(first, last, text.len()? as u64 * 8 / unit);
    Ok((start * unit..end * unit, text))
}

/// Reads bits in parts.
struct Windows {
    bits: Range<u64>,
    /// The offset of the next byte.
    offset: usize,
    wanted: bool,
}

impl Windows {
    fn new(bits: Range<u64>, wanted: bool) -> Windows {
        Windows { offset: (bits.start / 8) as usize, bits, wanted }
    }

    /// Returns the first bit and the bytes of the next part, in which the `wanted` bits are 1. It may
    /// skip parts without such a bit.
    fn next(&mut self, text: &Text, view: &Overlay) -> Result<Option<(u64, Vec<u8>)>, Stop> {
        let Windows { bits, wanted, .. } = self;
        let (start, end) = ((bits.start / 8) as usize, bits.end.div_ceil(8) as usize);
        let offset = if *wanted { text.skip_zeros(self.offset)?.unwrap_or(end) } else { self.offset };
        if offset >= end {
            return Ok(None);
        }
        self.offset = end.min(offset + WINDOW_BYTES);
        view.spend(steps_for(self.offset - offset))?;
        let mut bytes = Vec::from(text.read(offset..self.offset)?);
        if !*wanted {
            bytes.iter_mut().for_each(|byte| *byte = !*byte);
        }
        if offset == start {
            bytes[0] &= 0xff >> (bits.start % 8);
        }
        if let Some(last) = bytes.get_mut(end - 1 - offset) {
            *last &= 0xff << (end as u64 * 8 - bits.end);
        }
        Ok(Some((offset as u64 * 8, bytes)))
    }
}

fn count(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (bits, text) = select(view, &arguments[0], &arguments[1..], span)?;
    let (mut windows, mut ones) = (Windows::new(bits, true), 0);
    while let Some((_, bytes)) = windows.next(&text, view)? {
        ones += u64::from(bytes.iter().map(|byte| byte.count_ones()).sum::<u32>());
    }
    Ok(number(ones))
}

fn position(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    integer(&arguments[1])?;
    let wanted = either(&arguments[1], ["0", "1"]).map_err(|_| Refusal::new("ERR The bit argument must be 1 or 0."))?;
    let (bits, text) = select(view, &arguments[0], &arguments[2..], clamped_span)?;
    let mut windows = Windows::new(bits.clone(), wanted);
    while let Some((first, bytes)) = windows.next(&text, view)? {
        if let Some(at) = bytes.iter().position(|byte| *byte != 0) {
            return Ok(number(first + at as u64 * 8 + u64::from(bytes[at].leading_zeros())));
        }
    }
    // Without an end, zeros follow the string.
    let is_endless = !text.exists || (arguments.len() < 4 && !bits.is_empty());
    Ok(if !wanted && is_endless { number(bits.end) } else { Value::Integer(-1) })
}

fn combine(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (initial, operation): (u8, fn(u8, u8) -> u8) = match arguments[0].to_ascii_uppercase().as_slice() {
        b"AND" => (0xff, |one, other| one & other),
        b"OR" => (0, |one, other| one | other),
        b"XOR" => (0, |one, other| one ^ other),
        b"NOT" if arguments.len() == 3 => (0, |_, byte| !byte),
        b"NOT" => return Err(Refusal::new("ERR BITOP NOT must be called with a single source key.").into()),
        _ => return Err(Refusal::SYNTAX.into()),
    };
    let sources = arguments[2..].iter().map(|name| Text::open(view, name)).collect::<Result<Vec<_>, _>>()?;
    let len = sources.iter().try_fold(0, |longest, source| source.len().map(|len| len.max(longest)))?;
    if len > READ_BYTES_MAX || len.saturating_mul(sources.len()) > BITMAP_BYTES_MAX {
        let (each, all) = (READ_BYTES_MAX >> 20, BITMAP_BYTES_MAX >> 20);
        return Err(Refusal::limit(format_args!(
            "the strings of BITOP may have {each} MiB each, and {all} MiB together"
        ))
        .into());
    }
    let mut result = vec![initial; len];
    for source in sources {
        let own_len = source.len()?;
        view.spend(steps_for(own_len))?;
        let (own, after) = result.split_at_mut(own_len);
        own.iter_mut().zip(&source.read(0..own_len)?).for_each(|(byte, other)| *byte = operation(*byte, *other));
        // Zeros follow a shorter string, which change only the result of AND.
        if operation(0xff, 0) == 0 {
            after.fill(0);
        }
    }
    Text::store(view, &arguments[1], &result).map(|()| number(len as u64))
}
