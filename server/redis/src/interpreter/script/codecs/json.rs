//! `cjson`. Its strings are any bytes.

use std::cell::Cell;
use std::fmt;

use mlua::{Lua, Table, Value};
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::{DEPTH_MAX, check_size, fail, limit, number_of, shape_of};
use crate::interpreter::script::Check;
use crate::interpreter::script::numbers::lua_text;

/// An array with a higher position must have at least half of its elements.
const SPARSE_POSITION_MAX: usize = 10;
/// While a text that is no JSON is parsed, its raw bytes stand as the private characters from here.
const RAW_BYTES: u32 = 0x10_FE00;
/// In such a text, a string that begins with this private character stands for a number.
const NUMBER_MARK: char = '\u{10FDFF}';

pub(in crate::interpreter::script) fn encode(
    value: &Value,
    _: usize,
    check: Check<'_>,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    encode_within(value, &mut Vec::new(), check, out)
}

/// Encodes a value that is inside these tables.
fn encode_within(value: &Value, outer: &mut Vec<Table>, check: Check<'_>, out: &mut Vec<u8>) -> mlua::Result<()> {
    match (value, number_of(value)) {
        (_, Some(number)) if number.is_finite() => out.extend(lua_text(number).bytes()),
        (_, Some(_)) => return fail("Cannot serialise number: must not be NaN or Inf"),
        (Value::String(text), _) => encode_string(&text.as_bytes(), out)?,
        (Value::Boolean(truth), _) => out.extend(truth.to_string().bytes()),
        (Value::Table(table), _) if outer.len() == DEPTH_MAX => {
            let why = format_args!("Cannot serialise, excessive nesting ({})", DEPTH_MAX + 1);
            // Redis allows more levels, but it also refuses a table that contains itself.
            return if outer.contains(table) { fail(why) } else { Err(limit(why)) };
        }
        (Value::Table(table), _) => {
            outer.push(table.clone());
            encode_table(table, outer, check, out)?;
            outer.pop();
        }
        _ if value.is_nil() || value.is_null() => out.extend(b"null"),
        _ => return fail(format_args!("Cannot serialise {}: type not supported", value.type_name())),
    }
    check_size(out.len())
}

fn encode_table(table: &Table, outer: &mut Vec<Table>, check: Check<'_>, out: &mut Vec<u8>) -> mlua::Result<()> {
    check()?;
    if let (count, Some(last @ 1..)) = shape_of(table)? {
        if last > SPARSE_POSITION_MAX.max(2 * count) {
            return fail("Cannot serialise table: excessively sparse array");
        }
        for position in 1..=last {
            out.push(if position == 1 { b'[' } else { b',' });
            encode_within(&table.raw_get(position)?, outer, check, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    table.for_each(|key: Value, value: Value| {
        match (&key, number_of(&key)) {
            (Value::String(text), _) => encode_string(&text.as_bytes(), out)?,
            (_, Some(number)) => encode_string(lua_text(number).as_bytes(), out)?,
            _ => {
                return fail(format_args!(
                    "Cannot serialise {}: table key must be a number or string",
                    key.type_name()
                ));
            }
        }
        out.push(b':');
        encode_within(&value, outer, check, out).map(|()| out.push(b','))
    })?;
    out.pop_if(|last| *last == b',');
    out.push(b'}');
    Ok(())
}

fn encode_string(text: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
    check_size(out.len() + text.len())?;
    out.push(b'"');
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
            b'\n' | b'\r' | b'\t' => out.extend(byte.escape_ascii()),
            0x08 => out.extend(b"\\b"),
            0x0c => out.extend(b"\\f"),
            ..0x20 | 0x7f => check_size(out.len()).map(|()| out.extend(format!("\\u{byte:04x}").bytes()))?,
            _ => out.push(byte),
        }
    }
    out.push(b'"');
    Ok(())
}

pub(in crate::interpreter::script) fn decode(lua: &Lua, text: &[u8], check: Check<'_>) -> mlua::Result<Value> {
    check_size(text.len())?;
    match parse(lua, text, false, check) {
        Err(mlua::Error::RuntimeError(_)) => parse(lua, to_strict(text).as_bytes(), true, check),
        done => done,
    }
}

/// Rewrites what cjson accepts and JSON does not: any bytes in strings, and the numbers of C.
fn to_strict(mut text: &[u8]) -> String {
    let (mut out, mut is_in_string, mut is_escaped) = (String::with_capacity(text.len()), false, false);
    let is_of_word = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
    while let [byte, ..] = *text {
        let len = if is_in_string { 0 } else { text.iter().take_while(is_of_word).count() };
        if len > 0 {
            let word = str::from_utf8(&text[..len]).unwrap_or_default();
            match number_of_c(word).filter(|_| serde_json::from_str::<f64>(word).is_err()) {
                Some(_) => out.extend(['"', NUMBER_MARK].into_iter().chain(word.chars()).chain(['"'])),
                None => out.push_str(word),
            }
        } else {
            let is_raw = !byte.is_ascii() || (is_in_string && (1..0x20).contains(&byte));
            out.extend(char::from_u32(u32::from(byte) + if is_raw { RAW_BYTES } else { 0 }));
            is_in_string ^= byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
        }
        text = &text[len.max(1)..];
    }
    out
}

/// Reads `NaN`, `inf`, `1e999`, `+1`, `01` and `0x1f`, as well as the numbers of JSON.
fn number_of_c(word: &str) -> Option<f64> {
    let digits = word.strip_prefix(['+', '-']).unwrap_or(word);
    let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) else {
        return word.parse().ok().filter(|_| !word.starts_with('.'));
    };
    let number = u64::from_str_radix(hex, 16).ok()? as f64;
    Some(if word.starts_with('-') { -number } else { number })
}

fn parse(lua: &Lua, text: &[u8], has_raw_bytes: bool, check: Check<'_>) -> mlua::Result<Value> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let builder = Builder { lua, check, has_raw_bytes, error: Cell::new(None) };
    let value = builder.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    value.map_err(|error| {
        let why = format!("invalid JSON: {error}");
        // serde_json has no other sign of its limit.
        let is_too_deep = why.contains("recursion limit exceeded");
        builder.error.take().unwrap_or_else(|| if is_too_deep { limit(why) } else { mlua::Error::runtime(why) })
    })
}

struct Builder<'a> {
    lua: &'a Lua,
    check: Check<'a>,
    has_raw_bytes: bool,
    error: Cell<Option<mlua::Error>>,
}

impl Builder<'_> {
    /// Keeps an error of Lua, and stops the parser.
    fn made<T, E: de::Error>(&self, result: mlua::Result<T>) -> Result<T, E> {
        (self.check)().and(result).map_err(|error| {
            self.error.set(Some(error));
            E::custom("stopped")
        })
    }
}

impl<'de> DeserializeSeed<'de> for &Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &Builder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Boolean(truth))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        if !self.has_raw_bytes {
            return self.made(self.lua.create_string(text).map(Value::String));
        }
        if let Some(number) = text.strip_prefix(NUMBER_MARK).and_then(number_of_c) {
            return Ok(Value::Number(number));
        }
        let mut bytes = Vec::new();
        for character in text.chars() {
            match u8::try_from(u32::from(character).wrapping_sub(RAW_BYTES)) {
                Ok(byte) => bytes.push(byte),
                Err(_) => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        self.made(self.lua.create_string(bytes).map(Value::String))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.made(self.lua.create_table())?;
        while let Some(item) = items.next_element_seed(self)? {
            self.made(table.raw_push(item))?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let table = self.made(self.lua.create_table())?;
        while let Some((key, value)) = members.next_entry_seed(self, self)? {
            self.made(table.raw_set(key, value))?;
        }
        Ok(Value::Table(table))
    }
}
