//! A string of Redis: a plain value, or a bitmap in chunks.

use std::ops::Range;

use bytes::Bytes;
use drey_core::collection::lean_reads::LeanReads;
use drey_core::executor::ViewPages;
use drey_core::limits::VALUE_BYTES_MAX;
use drey_core::name::Key;
use drey_service::Overlay;
use drey_service::collections::{Collection, Kind};

use super::arguments::ranks_between;
use crate::commands::{Stop, key};
use crate::refusal::Refusal;

/// A command on bits makes chunks of a longer value, because each change writes a plain value whole.
const PLAIN_BYTES_MAX: usize = 16 << 10;
/// The most bytes that are read at once.
pub(super) const READ_BYTES_MAX: usize = 32 << 20;

pub(crate) struct Text {
    key: Key,
    form: Form,
    pub exists: bool,
}

enum Form {
    Plain(Bytes),
    Chunks(Collection<ViewPages>),
}

impl Text {
    /// A key that does not exist is an empty string.
    pub(crate) fn open(view: &mut Overlay, name: &Bytes) -> Result<Text, Stop> {
        let key = key(name)?;
        let form = match view.collection(&key)? {
            Some(chunks) if chunks.kind() == Kind::Bitmap => Some(Form::Chunks(chunks)),
            Some(_) => return Err(Refusal::WRONG_TYPE.into()),
            None => view.entry(&key)?.map(|entry| Form::Plain(entry.value.clone())),
        };
        Ok(Text { key, exists: form.is_some(), form: form.unwrap_or(Form::Plain(Bytes::new())) })
    }

    /// Returns a whole string, if it exists.
    pub(crate) fn get(view: &mut Overlay, name: &Bytes) -> Result<Option<Bytes>, Stop> {
        let text = Text::open(view, name)?;
        text.exists.then(|| text.read(0..text.len()?)).transpose()
    }

    pub(crate) fn len(&self) -> Result<usize, Stop> {
        Ok(match &self.form {
            Form::Plain(bytes) => bytes.len(),
            Form::Chunks(chunks) => chunks.byte_len()?,
        })
    }

    /// Returns the first offset from this one on at which a bit may be 1.
    pub(super) fn skip_zeros(&self, offset: usize) -> Result<Option<usize>, Stop> {
        Ok(match &self.form {
            Form::Plain(_) => Some(offset),
            Form::Chunks(chunks) => chunks.next_stored_offset(offset)?,
        })
    }

    /// The bytes after the end are zero.
    pub(crate) fn read(&self, range: Range<usize>) -> Result<Bytes, Stop> {
        Ok(match &self.form {
            _ if range.len() > READ_BYTES_MAX => {
                let why = format!(
                    "the command needs {} bytes at once; the maximum is {READ_BYTES_MAX}: use a range",
                    range.len()
                );
                return Err(Refusal::limit(why).into());
            }
            Form::Plain(bytes) if range.end <= bytes.len() => bytes.slice(range),
            Form::Plain(bytes) => range.map(|at| bytes.get(at).copied().unwrap_or(0)).collect(),
            Form::Chunks(chunks) => chunks.read_bytes(range)?.into(),
        })
    }

    pub(crate) fn write(&mut self, offset: usize, part: &[u8]) -> Result<(), Stop> {
        let end = offset.saturating_add(part.len());
        match &mut self.form {
            Form::Chunks(chunks) => chunks.write_bytes(offset, part)?,
            Form::Plain(_) if end > VALUE_BYTES_MAX => {
                let why = format!(
                    "string exceeds maximum allowed size: it would have {end} bytes, and at most {VALUE_BYTES_MAX}"
                );
                return Err(Refusal::limit(why).into());
            }
            Form::Plain(plain) => {
                let mut bytes = Vec::from(std::mem::take(plain));
                bytes.resize(bytes.len().max(end), 0);
                bytes[offset..end].copy_from_slice(part);
                *plain = bytes.into();
            }
        }
        Ok(())
    }

    /// Like [`Text::write`], for a command on bits. A bucket with history has only plain values.
    pub(super) fn write_bits(&mut self, view: &Overlay, offset: usize, part: &[u8]) -> Result<(), Stop> {
        if let Form::Plain(bytes) = &self.form
            && bytes.len().max(offset + part.len()) > PLAIN_BYTES_MAX
            && let Ok(mut chunks) = view.new_collection(Kind::Bitmap)
        {
            chunks.write_bytes(0, bytes)?;
            self.form = Form::Chunks(chunks);
        }
        self.write(offset, part)
    }

    /// Replaces the value of a key, whatever its type.
    pub(super) fn store(view: &mut Overlay, name: &Bytes, bytes: &[u8]) -> Result<(), Stop> {
        let mut text = Text { key: key(name)?, form: Form::Plain(Bytes::new()), exists: false };
        text.write_bits(view, 0, bytes)?;
        match text.form {
            _ if bytes.is_empty() => drop(view.delete(&text.key)?),
            Form::Plain(bytes) => view.put(&text.key, bytes, None),
            Form::Chunks(mut chunks) => view.save(&text.key, &mut chunks, "set")?,
        }
        Ok(())
    }

    /// The key keeps its time to live.
    pub(crate) fn save(self, view: &mut Overlay, event: &'static str) -> Result<(), Stop> {
        let mut chunks = match self.form {
            Form::Plain(bytes) => return Ok(view.replace(&self.key, bytes)?),
            Form::Chunks(chunks) => chunks,
        };
        let ttl_ms = view.entry(&self.key)?.map(|entry| entry.ttl_ms);
        view.save(&self.key, &mut chunks, event)?;
        if let Some(ttl_ms) = ttl_ms
            && view.entry(&self.key)?.is_some_and(|entry| entry.ttl_ms != ttl_ms)
        {
            view.expire(&self.key, ttl_ms)?;
        }
        Ok(())
    }
}

/// Returns the places from one position to another. One before the beginning means the first place, as in Redis.
pub(super) fn clamped_span(first: i64, last: i64, len: u64) -> Range<u64> {
    ranks_between(first, last.max(-(len as i64)), len)
}

/// Like [`clamped_span`], but negative positions in the wrong order select nothing.
pub(crate) fn span(first: i64, last: i64, len: u64) -> Range<u64> {
    if first < 0 && first > last { 0..0 } else { clamped_span(first, last, len) }
}
