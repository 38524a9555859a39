//! The libraries `cjson`, `cmsgpack` and `struct`.

pub(super) mod json;
pub(super) mod msgpack;
pub(super) mod structs;

use mlua::{Table, Value};

/// The maximum size of a text that is made or read.
const TEXT_BYTES_MAX: usize = drey_core::limits::VALUE_BYTES_MAX;
/// The maximum nesting, which is that of serde_json.
const DEPTH_MAX: usize = 127;

/// An error that the libraries of Redis do not have.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Limit(String);

fn limit(why: impl ToString) -> mlua::Error {
    mlua::Error::external(Limit(why.to_string()))
}

fn check_size(bytes: usize) -> mlua::Result<()> {
    if bytes > TEXT_BYTES_MAX { Err(limit("the encoded value is too large: the maximum is 16 MiB")) } else { Ok(()) }
}

fn fail<T>(why: impl std::fmt::Display) -> mlua::Result<T> {
    Err(mlua::Error::runtime(why))
}

fn number_of(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|number| number as f64))
}

/// Returns the number of a table's keys, and the highest one if all are positions.
fn shape_of(table: &Table) -> mlua::Result<(usize, Option<usize>)> {
    let (mut count, mut last) = (0, Some(0));
    table.for_each(|key: Value, _: Value| {
        let position = key.as_usize().filter(|position| *position > 0);
        (count, last) = (count + 1, last.zip(position).map(|(last, position)| position.max(last)));
        Ok(())
    })?;
    Ok((count, last))
}
