//! Key-value separation: a large value is stored apart from its key, so that compactions copy only a pointer.
//!
//! ```text
//! key                     the pointer, an entry of lsm-tree's type Indirection: number u64, big-endian | [outline]
//! outline                 length of the value u32, little-endian | its header; since format 19
//! PREFIX | number | key   the value
//! ```
//! The values of pointers with an outline have a prefix of their own. A program for format 18 compacts tables before it
//! finds out that it cannot read the store, and would take a value of its own prefix for garbage if the pointer is longer.
//!
//! Each flush and each compaction has its own number. So its tables of values overlap no others, and no merge takes
//! them. They are ordinary tables, from which the garbage collection removes the values without a pointer. That keeps
//! the keys of the other values, so no pointer ever changes.

use std::io::{self, ErrorKind};

use drey_core::format::{FORMAT_WITH_FORKS, FORMAT_WITH_OUTLINES};
use drey_core::machine::keys::is_read_before_format;
use drey_core::machine::outlines::header_len;
use drey_core::store::outline::Outline;
use lsm_tree::Result;

use super::KEY_BYTES_MAX;
use super::hidden_api::Entry;
use super::version::{Version, newest};

/// Programs for earlier formats cannot follow pointers.
pub(super) const FIRST_FORMAT: u16 = FORMAT_WITH_FORKS;
/// Smaller values share their blocks, so a scan reads them much faster in place.
const VALUE_BYTES_MIN: usize = 2 << 10;
/// The prefixes of the separated values, and their end. They lie among the [reserved keys](super::large_values).
const OUTLINED_PREFIX: &[u8] = b"\xff\xff\xff\xffpartsu";
const FORMER_PREFIX: &[u8] = b"\xff\xff\xff\xffpartsv";
const START: &[u8] = OUTLINED_PREFIX;
const END: &[u8] = b"\xff\xff\xff\xffpartsw";
const NUMBER_BYTES: usize = size_of::<u64>();

/// Returns the pointer and the separated value that take the place of an entry, or else that entry. All programs
/// for `format` can read them.
pub(super) fn split(entry: Entry, number: u64, format: u16) -> (Entry, Option<Entry>) {
    let key = entry.key();
    // An earlier version must be able to find out that it cannot read the store.
    let stays = entry.value().len() < VALUE_BYTES_MIN
        || (START..END).contains(&key)
        || START.len() + NUMBER_BYTES + key.len() > KEY_BYTES_MAX
        || is_read_before_format(key);
    if stays {
        return (entry, None);
    }
    let mut pointer = number.to_be_bytes().to_vec();
    let has_outline = format >= FORMAT_WITH_OUTLINES;
    let value_key = [prefix(has_outline), &pointer, key].concat();
    if has_outline {
        let value = entry.value();
        pointer.extend_from_slice(&(value.len() as u32).to_le_bytes());
        pointer.extend_from_slice(&value[..header_len(key, value)]);
    }
    let (pointer, value) = entry.into_pointer(&pointer, &value_key);
    (pointer, Some(value))
}

fn prefix(has_outline: bool) -> &'static [u8] {
    if has_outline { OUTLINED_PREFIX } else { FORMER_PREFIX }
}

/// Returns the number of the flush or the compaction that has separated the value of a pointer.
pub(super) fn number(pointer: &Entry) -> &[u8] {
    pointer.value().get(..NUMBER_BYTES).unwrap_or_default()
}

/// Returns the outline that a pointer has, unless it is of format 18.
pub(super) fn outline(pointer: &Entry) -> Option<Outline<&[u8]>> {
    let (len, start) = pointer.value().get(NUMBER_BYTES..)?.split_first_chunk()?;
    Some(Outline { start, len: u32::from_le_bytes(*len) as usize })
}

/// Returns the entry that a pointer leads to.
pub(super) fn resolve(version: &Version, pointer: &Entry) -> Result<Entry> {
    let value_key = [prefix(outline(pointer).is_some()), number(pointer), pointer.key()].concat();
    newest(&version.runs, &value_key)?.ok_or_else(|| {
        let why = format!("the value of \"{}\" is missing", pointer.key().escape_ascii());
        io::Error::new(ErrorKind::InvalidData, why).into()
    })
}

/// Returns the number and the key of the pointer, if this is the key of a separated value.
pub(super) fn owner(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.strip_prefix(OUTLINED_PREFIX).or_else(|| key.strip_prefix(FORMER_PREFIX))?.split_at_checked(NUMBER_BYTES)
}

/// Returns whether there can be separated values between two keys.
pub(super) fn may_have_values(first_key: &[u8], last_key: &[u8]) -> bool {
    first_key < END && last_key >= START
}

/// Returns the parts of a range before and behind the separated values. They may be empty.
pub(super) fn around_values<'a>(start: &'a [u8], end: &'a [u8]) -> [(&'a [u8], &'a [u8]); 2] {
    [(start, end.min(START)), (start.max(END), end)]
}
