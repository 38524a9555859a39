//! The payloads of `DUMP` and of `FUNCTION DUMP`.
//!
//! ```text
//! type and value, or for each library: 245 | its code as a string
//! version u16 | CRC-64 of all before u64, both little-endian
//! ```

use std::io::Cursor;

use bytes::{BufMut, Bytes};
use drey_core::collection::{Element, Kind};

use crate::format::*;
use crate::input::{Input, Room};
use crate::output::put_string;
use crate::value_reader::{self, CollectionReader, Value};
use crate::value_writer::has_expiring_fields;
use crate::{Content, Error, Result, ValueWriter};

/// That of Redis 7.0, which has introduced functions. Later versions have not changed their form.
const LIBRARY_VERSION: u16 = 10;

/// A payload whose version and checksum are right.
pub struct Payload<'a> {
    input: Input<&'a [u8]>,
    version: u16,
    collection: Option<CollectionReader>,
}

fn seal(mut payload: Vec<u8>, version: u16) -> Bytes {
    payload.put_u16_le(version);
    payload.put_u64_le(CHECKSUM.checksum(&payload));
    payload.into()
}

/// Returns the payload of a string.
pub fn of_string(value: &[u8]) -> Bytes {
    let mut payload = vec![STRING];
    put_string(&mut payload, value);
    seal(payload, Dialect::Redis6.version())
}

/// Returns the payload of a collection that was read at this Unix time, in the oldest version that holds all
/// of it. None if it is empty.
pub fn of_collection(kind: Kind, elements: &[Element], now_ms: u64) -> Result<Option<Bytes>> {
    let dialect = match kind {
        _ if has_expiring_fields(kind, elements) => Dialect::Redis74,
        Kind::Stream => Dialect::Redis72,
        _ => Dialect::Redis6,
    };
    let mut value = ValueWriter::new(kind, dialect, Cursor::new(Vec::new()));
    value.add(elements, false, now_ms)?;
    let Some(form) = value.form() else { return Ok(None) };
    let mut payload = vec![form];
    value.finish(&mut payload)?;
    Ok(Some(seal(payload, dialect.version())))
}

/// Returns the payload of libraries with this code.
pub fn of_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Bytes {
    let mut payload = Vec::new();
    for code in codes {
        payload.put_u8(LIBRARY);
        put_string(&mut payload, code);
    }
    seal(payload, LIBRARY_VERSION)
}

impl<'a> Payload<'a> {
    /// Checks a payload, whose content may take this much memory.
    pub fn open(payload: &'a [u8], bytes_max: usize) -> Option<Payload<'a>> {
        let (rest, _) =
            payload.split_last_chunk().filter(|(rest, sum)| CHECKSUM.checksum(rest) == u64::from_le_bytes(**sum))?;
        let (body, version) = rest.split_last_chunk()?;
        let version = check_version(u16::from_le_bytes(*version)).ok()?;
        Some(Payload { input: Input::new(body, Room(bytes_max)), version, collection: None })
    }

    /// Reads the value, or its next part, at this Unix time.
    pub fn next_part(&mut self, now_ms: u64) -> Result<Content> {
        let value = match self.collection.take() {
            Some(collection) => Value::Collection(collection),
            None => self.input.byte().and_then(|form| value_reader::open(&mut self.input, form, self.version))?,
        };
        match value {
            Value::Whole(content) => Ok(content),
            Value::Collection(collection) => self.collection.insert(collection).next_part(&mut self.input, now_ms),
        }
    }

    /// Returns the code of each library.
    pub fn libraries(mut self) -> Result<Vec<Bytes>> {
        let mut codes = Vec::new();
        while !self.input.reader.is_empty() {
            match self.input.byte()? {
                LIBRARY => codes.push(self.input.string()?),
                form => return Err(Error::Unknown(format!("type {form} as a function"))),
            }
        }
        Ok(codes)
    }
}
