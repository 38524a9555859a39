//! Key-value separation: a large value is stored apart from its key, so that compactions copy only a pointer.
//!
//! ```text
//! key                     the pointer, an entry of lsm-tree's type Indirection: number u64, big-endian
//! START | number | key    the value
//! ```
//! Each flush and each compaction has its own number. So its tables of values overlap no others, and no merge takes
//! them. They are ordinary tables, from which the garbage collection removes the values without a pointer. That keeps
//! the keys of the other values, so no pointer ever changes.

use std::io::{self, ErrorKind};

use drey_core::internal::is_read_before_format;
use drey_core::wire::format::FORMAT_WITH_FORKS;
use lsm_tree::Result;

use super::KEY_BYTES_MAX;
use super::hidden_api::Entry;
use super::version::{Version, newest};

/// Programs for earlier formats cannot follow pointers.
pub(super) const FIRST_FORMAT: u16 = FORMAT_WITH_FORKS;
/// Smaller values share their blocks, so a scan reads them much faster in place.
const VALUE_BYTES_MIN: usize = 2 << 10;
/// The range of the separated values. It lies among the [reserved keys](super::large_values).
const START: &[u8] = b"\xff\xff\xff\xffpartsv";
const END: &[u8] = b"\xff\xff\xff\xffpartsw";
const NUMBER_BYTES: usize = size_of::<u64>();

/// Returns the pointer and the separated value that take the place of an entry, or else that entry.
pub(super) fn split(entry: Entry, number: u64) -> (Entry, Option<Entry>) {
    let key = entry.key();
    // An earlier version must be able to find out that it cannot read the store.
    let stays = entry.value().len() < VALUE_BYTES_MIN
        || key.starts_with(START)
        || START.len() + NUMBER_BYTES + key.len() > KEY_BYTES_MAX
        || is_read_before_format(key);
    if stays {
        return (entry, None);
    }
    let number = number.to_be_bytes();
    let value_key = [START, &number, key].concat();
    let (pointer, value) = entry.into_pointer(&number, &value_key);
    (pointer, Some(value))
}

/// Returns the entry that a pointer leads to.
pub(super) fn resolve(version: &Version, pointer: &Entry) -> Result<Entry> {
    newest(&version.runs, &[START, pointer.value(), pointer.key()].concat())?.ok_or_else(|| {
        let why = format!("the value of \"{}\" is missing", pointer.key().escape_ascii());
        io::Error::new(ErrorKind::InvalidData, why).into()
    })
}

/// Returns the number and the key of the pointer, if this is the key of a separated value.
pub(super) fn owner(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.strip_prefix(START)?.split_at_checked(NUMBER_BYTES)
}

/// Returns whether there can be separated values between two keys.
pub(super) fn may_have_values(first_key: &[u8], last_key: &[u8]) -> bool {
    first_key < END && last_key >= START
}

/// Returns the parts of a range before and behind the separated values. They may be empty.
pub(super) fn around_values<'a>(start: &'a [u8], end: &'a [u8]) -> [(&'a [u8], &'a [u8]); 2] {
    [(start, end.min(START)), (start.max(END), end)]
}
