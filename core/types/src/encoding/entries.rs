//! The bytes of the entries in replies.
//!
//! ```text
//! entry  present u8 | [key length u16 | key | value length u32 | value | version u64 | optional ttl]
//! ```
//! `present` is 0 or 1. The first bytes of the value then tell whether it stands for a collection. From
//! format 17 on, 2 says that it is a user's value in spite of them.

use bytes::{BufMut, Bytes};

use crate::codec::{Codec, Cursor, DecodeError};
use crate::collection::{Part, Summary};
use crate::encoding::fields::{put_optional, take_optional};
use crate::limits::KEY_BYTES_MAX;
use crate::operation::{Content, Entry, Reply};
use crate::types::Version;

const ABSENT: u8 = 0;
const PRESENT: u8 = 1;
const LOOKALIKE: u8 = 2;

impl Content {
    /// Returns the content that the bytes of an entry stand for, unless it is marked as a lookalike.
    fn guess(key: &[u8], value: &Bytes) -> Content {
        match key {
            [] if Part::is_value(value) => Content::Elements,
            [] => Content::History,
            _ if Summary::of_value(value).is_some() => Content::Collection,
            _ => Content::Value,
        }
    }
}

fn is_lookalike(entry: &Entry) -> bool {
    entry.content == Content::Value && Content::guess(&entry.key, &entry.value) == Content::Collection
}

impl Reply {
    /// Makes this reply one that a member before format 17 can read. Such a member takes each value that
    /// begins like a summary for a collection.
    pub fn for_older_member(&mut self) {
        let entries: &mut dyn Iterator<Item = &mut Entry> = match self {
            Reply::Put { previous: entry, .. } | Reply::Delete { previous: entry, .. } | Reply::Entry(entry) => {
                &mut entry.iter_mut()
            }
            Reply::Entries(entries) => &mut entries.iter_mut().flatten(),
            Reply::Page(page) => &mut page.entries.iter_mut(),
            _ => return,
        };
        entries.filter(|entry| is_lookalike(entry)).for_each(|entry| entry.content = Content::Collection);
    }
}

pub fn put_entry(entry: Option<&Entry>, out: &mut Vec<u8>) {
    let Some(entry) = entry else { return out.put_u8(ABSENT) };
    out.put_u8(if is_lookalike(entry) { LOOKALIKE } else { PRESENT });
    put_fields(&entry.key, &entry.value, entry.version, entry.ttl_ms, out);
}

/// Appends an entry whose place tells what it holds.
pub fn put_plain_entry(entry: Option<&Entry>, out: &mut Vec<u8>) {
    let Some(entry) = entry else { return out.put_u8(ABSENT) };
    out.put_u8(PRESENT);
    put_fields(&entry.key, &entry.value, entry.version, entry.ttl_ms, out);
}

fn put_fields(key: &[u8], value: &[u8], version: Version, ttl_ms: Option<u64>, out: &mut Vec<u8>) {
    out.put_u16_le(u16::try_from(key.len()).expect("keys are short"));
    out.put_slice(key);
    out.put_u32_le(u32::try_from(value.len()).expect("values are bounded"));
    out.put_slice(value);
    out.put_u64_le(version.0);
    put_optional(ttl_ms, out);
}

pub fn take_entry(input: &mut Cursor) -> Result<Option<Entry>, DecodeError> {
    let is_value = match input.u8()? {
        ABSENT => return Ok(None),
        PRESENT => false,
        LOOKALIKE => true,
        _ => return Err(DecodeError::Malformed("unknown kind of entry")),
    };
    let key_len = usize::from(input.u16()?);
    if key_len > KEY_BYTES_MAX {
        return Err(DecodeError::Malformed("a key of a bad length"));
    }
    let key = input.take(key_len)?;
    // It can also be a whole reply or a part of an export, which can have many values.
    let value = Bytes::take(input, 0)?;
    let content = Content::guess(&key, &value);
    if is_value && content != Content::Collection {
        return Err(DecodeError::Malformed("an entry has a flag that it does not need"));
    }
    let content = if is_value { Content::Value } else { content };
    Ok(Some(Entry { key, value, version: Version(input.u64()?), ttl_ms: take_optional(input)?, content }))
}

/// The entries of a history are never collections.
impl Codec for Entry {
    fn put(&self, out: &mut Vec<u8>) {
        self.key.put(out);
        self.value.put(out);
        self.version.put(out);
        self.ttl_ms.put(out);
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Entry, DecodeError> {
        let key = Codec::take(input, depth)?;
        let value = Codec::take(input, depth)?;
        Ok(Entry::plain(key, value, Codec::take(input, depth)?, Codec::take(input, depth)?))
    }

    fn encoded_len(&self) -> usize {
        self.key.encoded_len() + self.value.encoded_len() + self.version.encoded_len() + self.ttl_ms.encoded_len()
    }
}
