//! `cmsgpack`.

use mlua::{ExternalResult, Lua, Value};
use rmp::{Marker, decode, encode};

use super::{DEPTH_MAX, check_size, fail, limit, number_of, shape_of};
use crate::interpreter::script::Check;

/// Deeper tables are packed as nil, as in Redis.
const PACKED_DEPTH_MAX: usize = 16;

pub(in crate::interpreter::script) fn pack(
    value: &Value,
    depth: usize,
    check: Check<'_>,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    match (value, number_of(value)) {
        (_, Some(number)) if number.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&number) => {
            encode::write_sint(out, number as i64).into_lua_err()?;
        }
        (_, Some(number)) if f64::from(number as f32) == number => {
            encode::write_f32(out, number as f32).into_lua_err()?
        }
        (_, Some(number)) => encode::write_f64(out, number).into_lua_err()?,
        (Value::Boolean(truth), _) => encode::write_bool(out, *truth)?,
        (Value::String(text), _) => {
            let text = text.as_bytes();
            check_size(out.len() + text.len())?;
            encode::write_str_len(out, text.len() as u32).into_lua_err()?;
            out.extend_from_slice(&text);
        }
        (Value::Table(table), _) if depth < PACKED_DEPTH_MAX => match check().and_then(|()| shape_of(table))? {
            (count, last) if last == Some(count) => {
                encode::write_array_len(out, count as u32).into_lua_err()?;
                table.sequence_values().try_for_each(|item| pack(&item?, depth + 1, check, out))?;
            }
            (count, _) => {
                encode::write_map_len(out, count as u32).into_lua_err()?;
                table.for_each(|key, value| {
                    [key, value].iter().try_for_each(|part| pack(part, depth + 1, check, out))
                })?;
            }
        },
        _ => encode::write_nil(out)?,
    }
    check_size(out.len())
}

/// Takes one value from the input.
pub(in crate::interpreter::script) fn unpack(
    lua: &Lua,
    input: &mut &[u8],
    depth: usize,
    check: Check<'_>,
) -> mlua::Result<Value> {
    use Marker::*;
    check().and(check_size(input.len()))?;
    Ok(match whole(decode::read_marker(&mut &**input).ok())? {
        Null => whole(decode::read_nil(input).ok()).map(|()| Value::Nil)?,
        True | False => Value::Boolean(whole(decode::read_bool(input).ok())?),
        FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
            Value::Number(whole(decode::read_int(input).ok())?)
        }
        F32 => Value::Number(whole(decode::read_f32(input).ok())?.into()),
        F64 => Value::Number(whole(decode::read_f64(input).ok())?),
        FixStr(_) | Str8 | Str16 | Str32 => {
            let length = whole(decode::read_str_len(input).ok())? as usize;
            Value::String(lua.create_string(whole(input.split_off(..length))?)?)
        }
        _ if depth == DEPTH_MAX => return Err(limit(format_args!("excessive nesting: the maximum is {DEPTH_MAX}"))),
        FixArray(_) | Array16 | Array32 => {
            let table = lua.create_table()?;
            for position in 1..=whole(decode::read_array_len(input).ok())? {
                table.raw_set(position, unpack(lua, input, depth + 1, check)?)?;
            }
            Value::Table(table)
        }
        FixMap(_) | Map16 | Map32 => {
            let table = lua.create_table()?;
            for _ in 0..whole(decode::read_map_len(input).ok())? {
                table.raw_set(unpack(lua, input, depth + 1, check)?, unpack(lua, input, depth + 1, check)?)?;
            }
            Value::Table(table)
        }
        _ => return fail("Bad data format in input."),
    })
}

fn whole<T>(read: Option<T>) -> mlua::Result<T> {
    read.map_or_else(|| fail("Missing bytes in input."), Ok)
}
