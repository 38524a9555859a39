//! Writes one collection. Its count comes first, so its body waits in a buffer of the caller's choice.

use std::io::{self, Read, Seek, SeekFrom, Write};

use bytes::{BufMut, Bytes};
use drey_core::collection::{Element, Kind};

use crate::format::*;
use crate::output::{put_length, put_string};
use crate::stream_writer::StreamWriter;
use crate::value_reader::parse;
use crate::{Error, Result};

/// A collection that is being written.
pub struct ValueWriter<B> {
    kind: Kind,
    dialect: Dialect,
    /// Known with the first part.
    form: Option<u8>,
    body: B,
    /// The number of elements, or of the bytes of a bitmap.
    count: u64,
    stream: StreamWriter,
}

/// Returns whether a hash has fields with a time to live.
pub(crate) fn has_expiring_fields(kind: Kind, elements: &[Element]) -> bool {
    kind == Kind::Hash && elements.iter().any(|field| field.len() > 2)
}

impl<B: Read + Write + Seek> ValueWriter<B> {
    /// Begins a collection. `body` must be empty.
    pub fn new(kind: Kind, dialect: Dialect, body: B) -> ValueWriter<B> {
        ValueWriter { kind, dialect, form: None, body, count: 0, stream: StreamWriter::new(dialect) }
    }

    /// Adds elements, which were read at this Unix time. `more` says whether others follow.
    pub fn add(&mut self, elements: &[Element], more: bool, now_ms: u64) -> Result<()> {
        let expires = has_expiring_fields(self.kind, elements);
        let form = self.form.unwrap_or(match (self.kind, self.dialect) {
            (Kind::Hash, Dialect::Redis74) if expires || more => EXPIRING_HASH,
            (Kind::Hash, Dialect::Valkey9) if expires || more => EXPIRING_HASH_OF_VALKEY,
            (Kind::Hash, _) => HASH,
            (Kind::List, _) => LIST,
            (Kind::Set, _) => SET,
            (Kind::SortedSet, _) => ZSET,
            (Kind::Stream, Dialect::Redis6) => STREAM,
            (Kind::Stream, _) => STREAM_WITH_ACTIVITY,
            (Kind::Bitmap, _) => STRING,
        });
        if expires && form == HASH {
            return Err(Error::ExpiringFields);
        }
        self.form = Some(form);
        let mut out = Vec::new();
        for element in elements {
            match (self.kind, &element[..]) {
                (Kind::Bitmap, [offset, bytes]) => self.add_chunk(parse(offset)?, bytes)?,
                (Kind::Stream, _) => self.stream.add(element, &mut out)?,
                (_, strings) => put_element(&mut out, form, strings, now_ms).map(|()| self.count += 1)?,
            }
        }
        Ok(self.body.write_all(&out)?)
    }

    fn add_chunk(&mut self, offset: u64, bytes: &[u8]) -> Result<()> {
        let zeros = offset.checked_sub(self.count).ok_or(Error::Damaged("the chunks of a bitmap overlap"))?;
        io::copy(&mut io::repeat(0).take(zeros).chain(bytes), &mut self.body)?;
        self.count = offset + bytes.len() as u64;
        Ok(())
    }

    /// Returns the type. None if there are no elements, which only a stream can be without.
    pub(crate) fn form(&self) -> Option<u8> {
        self.form.filter(|_| self.count > 0 || self.kind == Kind::Stream)
    }

    /// Writes all that follows the type and the key.
    pub(crate) fn finish(mut self, out: &mut impl Write) -> Result<()> {
        let (mut head, mut tail) = (Vec::new(), Vec::new());
        if self.kind == Kind::Stream {
            self.count = self.stream.finish(&mut tail);
        }
        if self.form == Some(EXPIRING_HASH) {
            // The earliest time is not known before the last field. Any earlier one does, too.
            head.put_i64_le(0);
        }
        put_length(&mut head, self.count);
        self.body.seek(SeekFrom::Start(0))?;
        io::copy(&mut Read::chain(&head[..], self.body).chain(&tail[..]), out)?;
        Ok(())
    }
}

fn put_element(out: &mut Vec<u8>, form: u8, strings: &[Bytes], now_ms: u64) -> Result<()> {
    let expires_ms =
        strings.get(2).map(|ttl_ms| parse(ttl_ms).map(|ttl_ms| now_ms.saturating_add(ttl_ms))).transpose()?;
    if form == EXPIRING_HASH {
        put_length(out, expires_ms.map_or(0, |expires_ms| expires_ms.saturating_add(1)));
    }
    match (form, strings) {
        (LIST | SET, [string]) => put_string(out, string),
        (ZSET, [member, score]) => {
            put_string(out, member);
            out.put_f64_le(parse(score)?);
        }
        (HASH | EXPIRING_HASH | EXPIRING_HASH_OF_VALKEY, [name, value, ..]) => {
            put_string(out, name);
            put_string(out, value);
        }
        _ => return Err(Error::Damaged("an element does not fit its type")),
    }
    if form == EXPIRING_HASH_OF_VALKEY {
        out.put_i64_le(expires_ms.map_or(-1, u64::cast_signed));
    }
    Ok(())
}
