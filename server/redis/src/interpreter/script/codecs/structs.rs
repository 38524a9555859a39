//! The library `struct`, which packs numbers and strings as C stores them on x86-64.

use mlua::{Lua, LuaString, MultiValue, Value};

use super::{check_size, fail};
use crate::interpreter::script::Check;

/// The most values of one `unpack`, as in Redis.
const VALUES_MAX: usize = 8_000;
const INTEGER_BYTES_MAX: usize = 32;
const ALIGNMENT_DEFAULT: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of a given length. 0 stands for that of the value.
    Counted,
    /// A string that ends with a zero.
    Terminated,
}

/// The options of a format that are still to come.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
    check: Check<'a>,
}

struct Field {
    kind: Kind,
    bytes: usize,
    /// The padding before it.
    gap: usize,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8], check: Check<'a>) -> Format<'a> {
        let rest = text.split(|byte| *byte == 0).next().unwrap_or_default();
        Format { rest, is_big_endian: false, alignment: 1, check }
    }

    fn number(&mut self, default: usize) -> mlua::Result<usize> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let digits = self.rest.split_off(..digits).unwrap_or_default();
        match str::from_utf8(digits).unwrap_or_default().parse::<i32>() {
            _ if digits.is_empty() => Ok(default),
            Ok(number) => Ok(number as usize),
            Err(_) => fail("integral size overflow"),
        }
    }

    /// Returns the next field, which follows this offset.
    fn next(&mut self, offset: usize) -> mlua::Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            (self.check)()?;
            let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, bytes) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.number(4)? {
                    bytes @ ..=INTEGER_BYTES_MAX => (integer, bytes),
                    bytes => {
                        return fail(format_args!("integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}"));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Counted, self.number(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.control(option)?;
                    continue;
                }
            };
            let mask = if kind == Kind::Counted { 0 } else { bytes.min(self.alignment).saturating_sub(1) };
            return Ok(Some(Field { kind, bytes, gap: (mask + 1 - (offset & mask)) & mask }));
        }
        Ok(None)
    }

    fn control(&mut self, option: u8) -> mlua::Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.number(ALIGNMENT_DEFAULT)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                alignment => return fail(format_args!("alignment {alignment} is not a power of 2")),
            },
            _ => return fail(format_args!("invalid format option '{}'", option.escape_ascii())),
        }
        Ok(())
    }

    /// Converts between the bytes of a number with the lowest first, and those in the data.
    fn ordered(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

pub(crate) fn pack(lua: &Lua, format: &[u8], values: MultiValue, check: Check<'_>) -> mlua::Result<Vec<u8>> {
    let (mut format, mut values, mut out) = (Format::new(format, check), values.into_iter(), Vec::new());
    while let Some(Field { kind, bytes, gap }) = format.next(out.len())? {
        out.resize(out.len() + gap, 0);
        let mut value = || values.next().unwrap_or(Value::Nil);
        match kind {
            Kind::Padding => out.push(0),
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let Some(number) = lua.coerce_number(value())? else {
                    return fail("bad argument to 'pack' (number expected)");
                };
                let bits = match (kind, bytes) {
                    (Kind::Float, 4) => (number as f32).to_bits().into(),
                    (Kind::Float, _) => number.to_bits(),
                    _ if number < 0.0 => (number as i64).cast_unsigned(),
                    _ => number as u64,
                };
                let mut lowest_first = bits.to_le_bytes().to_vec();
                lowest_first.resize(bytes, 0);
                out.extend(format.ordered(lowest_first));
            }
            Kind::Counted | Kind::Terminated => {
                let Some(text) = lua.coerce_string(value())? else {
                    return fail("bad argument to 'pack' (string expected)");
                };
                let text = text.as_bytes();
                let Some(part) = text.get(..if bytes == 0 { text.len() } else { bytes }) else {
                    return fail("bad argument to 'pack' (string too short)");
                };
                check_size(out.len() + part.len())?;
                out.extend(part.iter().chain((kind == Kind::Terminated).then_some(&0)));
            }
        }
        check_size(out.len())?;
    }
    Ok(out)
}

/// Returns the values, and then the position after them. Positions count from 1.
pub(crate) fn unpack(
    lua: &Lua,
    (format, data, position): (LuaString, LuaString, Option<i64>),
    check: Check<'_>,
) -> mlua::Result<MultiValue> {
    let (format, data) = (format.as_bytes(), data.as_bytes());
    let (mut format, mut values) = (Format::new(&format, check), Vec::<Value>::new());
    let Ok(mut offset) = usize::try_from(position.unwrap_or(1).saturating_sub(1)) else {
        return fail("bad argument #3 to 'unpack' (offset must be 1 or greater)");
    };
    while let Some(Field { kind, mut bytes, gap }) = format.next(offset)? {
        offset += gap;
        let rest = data.get(offset..);
        if kind == Kind::Counted && bytes == 0 {
            let previous = values.pop().map(|previous| lua.coerce_number(previous)).transpose()?.flatten();
            let Some(len) = previous else { return fail("format 'c0' needs a previous size") };
            bytes = if len < 0.0 { usize::MAX } else { len as usize };
        } else if let (Kind::Terminated, Some(rest)) = (kind, rest) {
            let Some(len) = memchr::memchr(0, rest) else { return fail("unfinished string in data") };
            bytes = len + 1;
        }
        let Some(field) = rest.and_then(|rest| rest.get(..bytes)) else {
            return fail("bad argument #2 to 'unpack' (data string too short)");
        };
        offset += bytes;
        values.extend(match kind {
            Kind::Padding => None,
            Kind::Counted => Some(Value::String(lua.create_string(field)?)),
            Kind::Terminated => Some(Value::String(lua.create_string(&field[..bytes - 1])?)),
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                Some(Value::Number(number_of(kind, format.ordered(field.to_vec()))))
            }
        });
        if values.len() > VALUES_MAX {
            return fail("too many results");
        }
    }
    Ok(values.into_iter().chain([Value::Number(offset as f64 + 1.0)]).collect())
}

fn number_of(kind: Kind, lowest_first: Vec<u8>) -> f64 {
    let bits = lowest_first.iter().rev().fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
    let unused = 64 - 8 * lowest_first.len().clamp(1, 8);
    match (kind, lowest_first.len()) {
        (Kind::Float, 4) => f32::from_bits(bits as u32).into(),
        (Kind::Float, _) => f64::from_bits(bits),
        (Kind::Signed, _) => ((bits << unused).cast_signed() >> unused) as f64,
        _ => bits as f64,
    }
}

pub(crate) fn size(format: &[u8], check: Check<'_>) -> mlua::Result<usize> {
    let (mut format, mut size) = (Format::new(format, check), 0);
    while let Some(Field { kind, bytes, gap }) = format.next(size)? {
        if matches!(kind, Kind::Counted | Kind::Terminated) && bytes == 0 {
            return fail("bad argument #1 to 'size' (options 'c0' and 's' have no fixed size)");
        }
        size += gap + bytes;
    }
    Ok(size)
}
