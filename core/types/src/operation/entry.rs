//! A key with what it holds.

use bytes::Bytes;

use crate::collection::{Part, Summary};
use crate::error::Error;
use crate::types::Version;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value, which can be any bytes. Empty if only keys were requested. For other contents, these
    /// are the bytes that nodes exchange.
    pub value: Bytes,
    /// The version of the write that set it.
    pub version: Version,
    /// The remaining time to live, at least 1. None: the key does not expire.
    pub ttl_ms: Option<u64>,
    /// The meaning of `value`.
    pub content: Content,
}

/// What an entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// A user's value.
    Value,
    /// The summary of a collection.
    Collection,
    /// A part of a collection in an export. The part has the key.
    Elements,
    /// A part of a history in an export. It has no key.
    History,
    /// The length of a user's value, for a read that needs no more. Such an entry never leaves its node.
    Length,
}

impl Entry {
    /// Returns the entry as a user's value. The results of batches and transactions travel without their content.
    pub fn into_plain(self) -> Entry {
        Entry { content: Content::Value, ..self }
    }

    /// Returns a key with a user's value.
    pub fn plain(key: Bytes, value: Bytes, version: Version, ttl_ms: Option<u64>) -> Entry {
        Entry { key, value, version, ttl_ms, content: Content::Value }
    }

    /// Returns a key that has a collection.
    pub fn of_collection(key: Bytes, summary: &Summary, version: Version, ttl_ms: Option<u64>) -> Entry {
        Entry { key, value: summary.to_value(), version, ttl_ms, content: Content::Collection }
    }

    /// Returns a part of a collection as an item of a page.
    pub fn of_elements(part: &Part) -> Entry {
        Entry {
            key: Bytes::new(),
            value: part.to_value(),
            version: part.version,
            ttl_ms: None,
            content: Content::Elements,
        }
    }

    /// Returns a part of a history as an item of a page.
    pub fn of_history(steps: Bytes) -> Entry {
        Entry { key: Bytes::new(), value: steps, version: Version(0), ttl_ms: None, content: Content::History }
    }

    /// Returns the size of its key and its value.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.len()
    }

    /// Returns the size of the user's value, or that of all elements of a collection.
    pub fn value_bytes(&self) -> u64 {
        match (self.content, self.value.first_chunk()) {
            (Content::Length, Some(length)) => u64::from_le_bytes(*length),
            _ => self.collection().map_or(self.value.len() as u64, |summary| summary.bytes),
        }
    }

    /// Returns the collection at this key, if it is one.
    pub fn collection(&self) -> Option<Summary> {
        if self.content == Content::Collection { Summary::of_value(&self.value) } else { None }
    }

    /// Returns the part of a collection, if this is one.
    pub fn collection_part(&self) -> Option<Part> {
        if self.content == Content::Elements { Part::of_value(&self.value) } else { None }
    }

    /// Returns the part of a history, if this is one.
    pub fn history_part(&self) -> Option<&Bytes> {
        (self.content == Content::History).then_some(&self.value)
    }

    /// Fails if the key has a collection instead of a value.
    pub fn check_plain(&self) -> Result<(), Error> {
        let Some(summary) = self.collection() else { return Ok(()) };
        Err(Error::invalid(format!(
            "key {:?} is a {summary}, and has no single value: use `drey get`, or the commands of Redis",
            String::from_utf8_lossy(&self.key)
        )))
    }
}
