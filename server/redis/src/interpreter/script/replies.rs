//! Converts replies to values of Lua and back, with the rules of Redis.

use bytes::Bytes;
use drey_core::limits::REPLY_BYTES_MAX;
use mlua::{Lua, LuaString, Table};

use crate::doubles::redis_text;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};

const DEPTH_MAX: usize = 32;
const TOO_LARGE: &str = "the script's reply is too large: it may have 64 MiB and 32 levels";

/// Converts the reply to a command that a script has called.
pub(super) fn to_lua(lua: &Lua, reply: Value, protocol: Protocol) -> mlua::Result<mlua::Value> {
    let table = |name: &str, text: &str| lua.create_table_from([(name, text)]).map(mlua::Value::Table);
    let wrapped = |name: &str, value: mlua::Value| lua.create_table_from([(name, value)]).map(mlua::Value::Table);
    let keyed = |name: &str, pairs: Vec<(Value, Value)>| {
        let table = lua.create_table()?;
        pairs
            .into_iter()
            .try_for_each(|(key, value)| table.raw_set(to_lua(lua, key, protocol)?, to_lua(lua, value, protocol)?))?;
        wrapped(name, mlua::Value::Table(table))
    };
    let (is_resp3, is_nested) = (protocol == Protocol::Resp3, reply.nests_pairs(protocol));
    match reply {
        // Lua 5.1 has no other numbers.
        Value::Integer(number) => Ok(mlua::Value::Number(number as f64)),
        Value::Bytes(bytes) => lua.create_string(bytes).map(mlua::Value::String),
        Value::Null | Value::NullArray if protocol == Protocol::Resp3 => Ok(mlua::Value::Nil),
        Value::Null | Value::NullArray => Ok(mlua::Value::Boolean(false)),
        Value::Simple(text) => table("ok", text),
        Value::Error(refusal) => table("err", &refusal.to_string()),
        Value::Boolean(truth) => Ok(mlua::Value::Boolean(truth)),
        Value::Double(text) if is_resp3 => wrapped("double", mlua::Value::Number(text.parse().unwrap_or(f64::NAN))),
        Value::Double(text) => lua.create_string(text).map(mlua::Value::String),
        Value::Map(pairs) | Value::Streams(pairs) if is_resp3 => keyed("map", pairs),
        Value::Set(members) if is_resp3 => {
            keyed("set", members.into_iter().map(|member| (member, Value::Boolean(true))).collect())
        }
        Value::Map(pairs) | Value::Pairs(pairs) | Value::Streams(pairs) => {
            to_lua(lua, Value::Array(if is_nested { Value::nested(pairs) } else { Value::flat(pairs) }), protocol)
        }
        Value::Array(values) | Value::Set(values) => {
            let table = lua.create_table_with_capacity(values.len(), 0)?;
            (1..).zip(values).try_for_each(|(at, value)| table.raw_seti(at, to_lua(lua, value, protocol)?))?;
            Ok(mlua::Value::Table(table))
        }
        Value::Fields(fields) => lua.create_sequence_from(fields.iter().map(LuaString::wrap)).map(mlua::Value::Table),
        _ => Err(mlua::Error::runtime("a script cannot take the reply to this command")),
    }
}

/// Converts the result of a script. Size, depth and time are limited, because a table can contain
/// itself, or the same large table many times.
pub(super) fn from_lua(value: &mlua::Value, protocol: Protocol, check: super::Check<'_>) -> mlua::Result<Value> {
    Converter { protocol, check, bytes_left: REPLY_BYTES_MAX }.value(value, 0)
}

struct Converter<'a> {
    protocol: Protocol,
    check: super::Check<'a>,
    bytes_left: usize,
}

impl Converter<'_> {
    fn value(&mut self, value: &mlua::Value, depth: usize) -> mlua::Result<Value> {
        self.count(Value::FRAME_BYTES)?;
        Ok(match value {
            mlua::Value::String(string) => Value::Bytes(self.bytes(string)?),
            mlua::Value::Integer(number) => Value::Integer(*number),
            // As on x86-64, where Redis gets the lowest integer for any number out of range.
            mlua::Value::Number(number) if number.abs() < 2_f64.powi(63) => Value::Integer(*number as i64),
            mlua::Value::Number(_) => Value::Integer(i64::MIN),
            mlua::Value::Boolean(truth) if self.protocol == Protocol::Resp3 => Value::Boolean(*truth),
            mlua::Value::Boolean(true) => Value::Integer(1),
            mlua::Value::Table(_) if depth == DEPTH_MAX => return Err(mlua::Error::runtime(TOO_LARGE)),
            mlua::Value::Table(table) => self.table(table, depth + 1)?,
            _ => Value::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Value> {
        use mlua::Value::{Integer, Number, String, Table};
        (self.check)()?;
        let mut values = Vec::new();
        for name in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
            return Ok(match (name, table.raw_get(name)?) {
                ("err", String(text)) => Value::Error(Refusal::of_text(self.text(&text)?)),
                ("ok", String(text)) => Value::Status(self.text(&text)?),
                ("double", Integer(number)) => Value::Double(redis_text(number as f64)),
                ("double", Number(number)) => {
                    Value::Double(redis_text(if number.is_nan() { f64::NAN } else { number }))
                }
                ("big_number", String(text)) => Value::BigNumber(self.text(&text)?.replace(['\r', '\n'], " ")),
                ("verbatim_string", Table(parts)) => {
                    let (String(format), String(text)) = (parts.raw_get("format")?, parts.raw_get("string")?) else {
                        continue;
                    };
                    let format = std::array::from_fn(|at| format.as_bytes().get(at).copied().unwrap_or(b' '));
                    Value::Verbatim(format, self.bytes(&text)?)
                }
                ("map", Table(map)) => {
                    let pair = |(key, value)| Ok((self.value(&key, depth)?, self.value(&value, depth)?));
                    Value::Map(map.pairs().flatten().map(pair).collect::<mlua::Result<_>>()?)
                }
                ("set", Table(set)) => {
                    set.for_each(|member, _: mlua::Value| {
                        self.value(&member, depth).map(|member| values.push(member))
                    })?;
                    Value::Set(values)
                }
                _ => continue,
            });
        }
        for value in table.sequence_values() {
            values.push(self.value(&value?, depth)?);
        }
        Ok(Value::Array(values))
    }

    fn bytes(&mut self, string: &LuaString) -> mlua::Result<Bytes> {
        self.count(string.as_bytes().len()).map(|()| Bytes::copy_from_slice(&string.as_bytes()))
    }

    fn text(&mut self, string: &LuaString) -> mlua::Result<String> {
        self.count(string.as_bytes().len()).map(|()| string.to_string_lossy())
    }

    fn count(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| mlua::Error::runtime(TOO_LARGE))?;
        Ok(())
    }
}
