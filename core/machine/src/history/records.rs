//! The keys and the bytes of the records of changes (`c`) and of replaced values (`h`).
//!
//! ```text
//! c  key    version | ordinal, both of its last change
//!    value  clock ms u64 | version u64 | ordinal u32, both of its first change | changes
//!    change kind u8, + 4 if it replaced a value, + 8 if it begins the next version,
//!           + 16 if that value is filed by version
//!           | key length u16 | key | [length of the replaced value u32]
//! h  key    by key:      user's key, escaped | version | ordinal | kind u8, all of the change
//!           by version:  00 01 | version of the change | user's key; since format 17
//!    value  the record that the change replaced or removed
//! ```
//! Escaping turns 00 into 00 ff, and appends 00 00, so keys keep their order. A `c` record has the
//! key of its last change, so that a forward seek finds the record of any change.
//!
//! Most puts file the value that they replace by version. Such records are added in the order of their keys,
//! which costs an engine far less. Each value names the version of its put, which leads to the value before it.

use bytes::{BufMut, Bytes};
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::codec::{Cursor, DecodeError, known_flags};
use drey_types::knobs::Knob;
use drey_types::limits::KEY_BYTES_MAX;
use drey_types::name::KeyRange;
use drey_types::operation::replay::Kind;

use super::{Mark, Position};
use crate::ValueRecord;
use crate::keys::{BY_VERSION, DataPrefix, Generation, StoreRange, put_number, take_number};

/// The most changes in a `c` record. A compaction removes whole records.
const CHANGES_MAX: usize = 256;

const KIND_BITS: u8 = 3;
const HAS_REPLACED: u8 = 4;
const BEGINS_VERSION: u8 = 8;
const IS_BY_VERSION: u8 = 16;

/// A bound between the keys by version and all escaped keys.
const BEFORE_ESCAPED: [u8; 2] = [0, 2];

const KINDS: [Kind; 4] = [Kind::Put, Kind::Delete, Kind::Expire, Kind::Clear];

/// A change in a `c` record.
#[derive(Clone, Debug)]
pub struct Listed {
    pub mark: Mark,
    pub kind: Kind,
    pub key: Bytes,
    /// The size of the value in its `h` record, if it has one.
    pub replaced_bytes: Option<u32>,
    /// Whether that record is filed by version.
    pub is_by_version: bool,
}

impl Listed {
    /// Returns what the change adds to the size of its bucket.
    pub(crate) fn bytes(&self) -> u64 {
        self.key.len() as u64 + u64::from(self.replaced_bytes.unwrap_or_default())
    }
}

/// The parts of the key of an `h` record.
pub(crate) struct ReplacedKey<'a> {
    pub escaped: &'a [u8],
    pub position: Position,
    pub kind: Kind,
}

impl ReplacedKey<'_> {
    /// Parses the part of a key behind its prefix.
    fn parse(key: &[u8]) -> Result<ReplacedKey<'_>, DecodeError> {
        let parse = || {
            let end = key.windows(2).position(|pair| pair == [0, 0])?;
            let (position, &[kind]) = take_position(&key[end + 2..])? else { return None };
            Some(ReplacedKey { escaped: &key[..end], position, kind: *KINDS.get(usize::from(kind))? })
        };
        parse().ok_or(DecodeError::Malformed("a bad key of a replaced value"))
    }
}

pub(super) fn unescape(escaped: &[u8]) -> Bytes {
    let mut follows_zero = false;
    escaped.iter().copied().filter(|&byte| !std::mem::replace(&mut follows_zero, byte == 0)).collect()
}

fn put_position(position: Position, out: &mut Vec<u8>) {
    put_number(position.version.0, out);
    put_number(position.ordinal.into(), out);
}

fn take_position(key: &[u8]) -> Option<(Position, &[u8])> {
    let (version, rest) = take_number(key)?;
    let (ordinal, rest) = take_number(rest)?;
    Some((Position { version: Version(version), ordinal: ordinal.try_into().ok()? }, rest))
}

/// The keys of one history's records.
#[derive(Clone, Copy, Debug)]
pub struct HistoryKeys {
    changes: DataPrefix,
    replaced: DataPrefix,
}

impl HistoryKeys {
    pub(crate) fn new(generation: Generation, id: Version) -> HistoryKeys {
        HistoryKeys { changes: generation.changes(id), replaced: generation.replaced(id) }
    }

    /// Returns the key of the `c` record that ends at a position.
    pub(crate) fn changes(&self, last: Position) -> Vec<u8> {
        let mut key = self.changes.as_slice().to_vec();
        put_position(last, &mut key);
        key
    }

    /// Returns the range of the `c` records with the changes from a position on.
    pub(crate) fn changes_from(&self, position: Position) -> StoreRange {
        (self.changes(position), self.changes.range(&KeyRange::default()).1)
    }

    /// Returns the key of a change's `h` record.
    pub(crate) fn replaced(&self, change: &Listed) -> Bytes {
        if change.is_by_version {
            return self.replaced_at(change.mark.position.version, &change.key);
        }
        let mut key = self.replaced_from(&change.key, change.mark.position);
        key.push(change.kind as u8);
        key.into()
    }

    /// Returns the key of an `h` record that is filed by version.
    pub(crate) fn replaced_at(&self, version: Version, key: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(self.replaced.len() + BY_VERSION.len() + 9 + key.len());
        out.put_slice(self.replaced.as_slice());
        out.put_slice(&BY_VERSION);
        put_number(version.0, &mut out);
        out.put_slice(key);
        out.into()
    }

    /// Returns the bound in front of the `h` records of a key from a position on.
    pub(crate) fn replaced_from(&self, key: &[u8], position: Position) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.replaced.len() + key.len() + 17);
        out.put_slice(self.replaced.as_slice());
        for (place, part) in key.split(|&byte| byte == 0).enumerate() {
            out.put_slice(if place > 0 { &[0, 0xff] } else { &[] });
            out.put_slice(part);
        }
        out.put_slice(&[0, 0]);
        put_position(position, &mut out);
        out
    }

    /// Returns the range of the `h` records that are filed under some keys.
    pub(crate) fn replaced_in(&self, range: &KeyRange) -> StoreRange {
        let (_, end) = self.replaced.range(&KeyRange::default());
        let first = [self.replaced.as_slice(), &BEFORE_ESCAPED].concat();
        let bound = |key: &Bytes| self.replaced_from(key, Position::default());
        (range.start.as_ref().map(bound).unwrap_or_default().max(first), range.end.as_ref().map_or(end, bound))
    }

    pub(crate) fn parse_replaced<'a>(&self, store_key: &'a [u8]) -> Result<ReplacedKey<'a>, DecodeError> {
        ReplacedKey::parse(&store_key[self.replaced.len()..])
    }
}

/// Divides changes into those of each `c` record.
fn lists(changes: &[Listed]) -> impl Iterator<Item = &[Listed]> {
    let continues = |one: &Listed, next: &Listed| {
        one.mark.clock_ms == next.mark.clock_ms && next.mark.position.version <= one.mark.position.version.next()
    };
    changes.chunk_by(continues).flat_map(|run| run.chunks(Knob::ChangesPerRecord.or(CHANGES_MAX)))
}

/// Returns where the changes of the last `c` record begin. Later changes affect no record before it.
pub(super) fn last_list_start(changes: &[Listed]) -> usize {
    changes.len() - lists(changes).last().map_or(0, <[Listed]>::len)
}

/// Returns the `c` records for changes, each with the mark of its last one.
pub(super) fn encode_changes(changes: &[Listed]) -> impl Iterator<Item = (Mark, Bytes)> {
    lists(changes).map(|changes| {
        let mut last = changes[0].mark;
        let mut out = Vec::with_capacity(20 + changes.iter().map(|change| 7 + change.key.len()).sum::<usize>());
        out.put_u64_le(last.clock_ms);
        last.position.put(&mut out);
        for Listed { mark, kind, key, replaced_bytes, is_by_version } in changes {
            let begins = if mark.position.version > last.position.version { BEGINS_VERSION } else { 0 };
            let by_version = if *is_by_version { IS_BY_VERSION } else { 0 };
            out.put_u8(*kind as u8 | begins | by_version | replaced_bytes.map_or(0, |_| HAS_REPLACED));
            out.put_u16_le(key.len() as u16);
            out.put_slice(key);
            replaced_bytes.iter().for_each(|bytes| out.put_u32_le(*bytes));
            last = *mark;
        }
        (last, out.into())
    })
}

/// Returns the changes of a `c` record, and the mark of the last one.
pub(super) fn decode_changes(record: Bytes) -> Result<(Mark, Vec<Listed>), DecodeError> {
    let (mut input, mut changes) = (Cursor::new(record), Vec::new());
    let mut mark = Mark { clock_ms: input.u64()?, position: Position::take(&mut input, 0)? };
    while changes.is_empty() || input.remaining() > 0 {
        let flags = known_flags(input.u8()?, KIND_BITS | HAS_REPLACED | BEGINS_VERSION | IS_BY_VERSION)?;
        if flags & BEGINS_VERSION != 0 {
            mark.position = Position::first_of(mark.position.version.next());
        } else if !changes.is_empty() {
            mark.position = mark.position.next();
        }
        let (kind, key_bytes) = (KINDS[usize::from(flags & KIND_BITS)], usize::from(input.u16()?));
        if key_bytes > KEY_BYTES_MAX || (key_bytes == 0) != (kind == Kind::Clear) || changes.len() >= CHANGES_MAX {
            return Err(DecodeError::Malformed("a bad list of changes"));
        }
        let key = input.take(key_bytes)?;
        let replaced_bytes = (flags & HAS_REPLACED != 0).then(|| input.u32()).transpose()?;
        changes.push(Listed { mark, kind, key, replaced_bytes, is_by_version: flags & IS_BY_VERSION != 0 });
    }
    Ok((mark, changes))
}

/// Checks a `c` record of a snapshot. `key` is the part behind the history's id.
pub fn check_changes_record(key: &[u8], record: Bytes) -> Result<(), DecodeError> {
    let (last, _) = decode_changes(record)?;
    let is_own = take_position(key) == Some((last.position, &[]));
    if is_own { Ok(()) } else { Err(DecodeError::Malformed("a list of changes under another key")) }
}

/// Checks an `h` record of a snapshot in the same way.
pub fn check_replaced_record(key: &[u8], record: Bytes) -> Result<(), DecodeError> {
    let written = ValueRecord::decode(record)?.version;
    let is_possible = if let Some(rest) = key.strip_prefix(&BY_VERSION) {
        take_number(rest).is_some_and(|(version, key)| (1..=KEY_BYTES_MAX).contains(&key.len()) && written.0 < version)
    } else {
        let ReplacedKey { escaped, position, .. } = ReplacedKey::parse(key)?;
        (1..=KEY_BYTES_MAX).contains(&unescape(escaped).len())
            && escaped.windows(2).all(|pair| pair[0] != 0 || pair[1] == 0xff)
            && written <= position.version
    };
    if is_possible { Ok(()) } else { Err(DecodeError::Malformed("a replaced value is not possible")) }
}
