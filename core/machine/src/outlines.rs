//! What is known about a user's key without loading its value: counts, listings, sizes, deletes and expiry need no more.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::collection::Summary;
use drey_types::operation::{Content, Entry};
use drey_types::store::{Detail, Outline, Read, StoreError};

use crate::keys::{KIND_DATA, KIND_REPLACED, kind_of};
use crate::record::{StoredRecord, ValueHeader, ValueRecord, damaged};

/// Returns how many of the first bytes of a record its outline must have. That is at least one, if the record has any.
pub fn header_len(key: &[u8], record: &[u8]) -> usize {
    let is_value = matches!(kind_of(key), Some(KIND_DATA | KIND_REPLACED));
    let len = match ValueHeader::decode(record) {
        Ok((header, value)) if is_value && header.is_head => record.len() - value.len() + Summary::HEAD_BYTES,
        Ok((_, value)) if is_value => record.len() - value.len(),
        _ => 1,
    };
    len.min(record.len())
}

/// The record of a user's key, without its value.
#[derive(Clone, Copy)]
pub(crate) struct KeyOutline {
    pub(crate) header: ValueHeader,
    /// The length of the stored value.
    pub(crate) value_bytes: usize,
    /// The size of the value for users, with the elements of a collection.
    pub(crate) size: u64,
}

impl KeyOutline {
    /// Returns the outline of a key, and as much of its value as the engine has loaded.
    pub(crate) fn decode(record: Outline<&[u8]>) -> Result<(KeyOutline, &[u8]), DecodeError> {
        let (header, loaded) = ValueHeader::decode(record.start)?;
        let value_bytes = record.len - (record.start.len() - loaded.len());
        let size = header.summary(loaded).map_or(value_bytes as u64, |summary| summary.bytes);
        Ok((KeyOutline { header, value_bytes, size }, loaded))
    }

    /// Reads the outline of a key, whether it has expired or not.
    pub(crate) fn read(reader: &dyn Read, store_key: &[u8]) -> Result<Option<KeyOutline>, StoreError> {
        let Some(record) = reader.get_outline(store_key)? else { return Ok(None) };
        let (outline, _) = KeyOutline::decode(record.borrowed()).map_err(|error| damaged(store_key, error))?;
        Ok(Some(outline))
    }

    /// Returns the record with an empty value, for a caller that needs only its version and its expiry time.
    pub(crate) fn record_without_value(self) -> ValueRecord {
        StoredRecord { header: self.header, value: Bytes::new() }.into()
    }

    /// Returns an entry with the length of the value, or with the summary of a collection.
    pub(crate) fn entry(self, key: Bytes, loaded: &[u8], clock_ms: u64) -> Entry {
        if self.header.is_head {
            return self.header.entry(
                key,
                Bytes::copy_from_slice(&loaded[..loaded.len().min(Summary::HEAD_BYTES)]),
                clock_ms,
            );
        }
        let length = Bytes::copy_from_slice(&self.size.to_le_bytes());
        Entry { content: Content::Length, ..self.header.entry(key, length, clock_ms) }
    }
}

/// Visits the records of users' keys in a range of the store. The visitor gets each key, its outline, and as much of its
/// value as the engine has loaded: all of it with [`Detail::Values`].
pub(crate) fn visit_keys(
    reader: &dyn Read,
    (start, end): (&[u8], &[u8]),
    (reverse, detail): (bool, Detail),
    mut visit: impl FnMut(&[u8], KeyOutline, &[u8]) -> Result<ControlFlow<()>, DecodeError>,
) -> Result<(), StoreError> {
    let mut outcome = Ok(());
    if start < end {
        detail.scan(reader, (start, end), reverse, &mut |key, record| {
            let visited = KeyOutline::decode(record).and_then(|(outline, loaded)| visit(key, outline, loaded));
            visited.unwrap_or_else(|error| {
                outcome = Err(damaged(key, error));
                ControlFlow::Break(())
            })
        })?;
    }
    outcome
}

/// The order and the detail of most visits.
pub(crate) const ASCENDING_OUTLINES: (bool, Detail) = (false, Detail::Outlines);

/// Returns the first key of a range of the store, or the last one.
pub(crate) fn first_key(
    reader: &dyn Read,
    start: &[u8],
    end: &[u8],
    reverse: bool,
) -> Result<Option<Bytes>, StoreError> {
    let mut first = None;
    reader.scan_outlines(start, end, reverse, &mut |key, _| {
        first = Some(Bytes::copy_from_slice(key));
        ControlFlow::Break(())
    })?;
    Ok(first)
}
