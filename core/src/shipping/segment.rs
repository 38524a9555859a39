//! The bytes of a segment. Its name has the index before the first entry.
//!
//! ```text
//! format u8 = 1 | entries
//! entry: term u64 | length u32 | commands, as `machine::entry` describes
//! ```
//! Numbers are little-endian. A change of the voters is an entry without commands.

use bytes::{BufMut, Bytes};
use drey_machine::apply::Committed;
use drey_machine::entry::Position;
use drey_types::codec::{Codec, Cursor, DecodeError};
use drey_types::mutation::{Mutation, is_on};
use drey_types::{LogIndex, Term};

use super::names::{Content, ObjectName, SegmentName};
use super::progress::Tip;
use super::{GroupFolder, ObjectError, Objects, Tail, Wanted};

const FORMAT: u8 = 1;

/// Entries that are ready to be shipped. They share their bytes with the log.
#[derive(Debug)]
pub struct Segment {
    name: ObjectName,
    entries: Vec<Committed>,
}

impl Segment {
    pub(super) fn new(folder: GroupFolder, after: Tip, last: Position, mut entries: Vec<Committed>) -> Segment {
        if is_on(Mutation::SegmentLosesCommands) {
            entries.last_mut().into_iter().for_each(|entry| entry.commands.clear());
        }
        let content = Content::Segment(SegmentName { after: after.position, last });
        Segment { name: ObjectName { folder, timeline: after.timeline, content }, entries }
    }

    /// Writes its object, and returns the size of the content.
    pub fn put(&self, objects: &dyn Objects) -> Result<u64, ObjectError> {
        let content = encode(&self.entries);
        let bytes = content.len() as u64;
        objects.put(&self.name.to_string(), content).map(|()| bytes)
    }
}

impl Wanted {
    /// Returns the wanted entries that a replica has applied. It need not lead, because they are committed.
    pub fn segments(self, groups: u32, tail: impl Fn(Position) -> Option<Tail>) -> impl Iterator<Item = Segment> {
        let mut next = Some(self.tip);
        std::iter::from_fn(move || {
            let tip = next.take()?;
            let Tail::Follows { entries, last, has_more } = tail(tip.position)? else { return None };
            next = has_more.then_some(Tip { position: last, ..tip });
            (!entries.is_empty()).then(|| Segment::new(GroupFolder { group: self.group, groups }, tip, last, entries))
        })
    }
}

pub(super) fn encode(entries: &[Committed]) -> Bytes {
    let bytes: usize = entries.iter().map(|entry| entry.term.encoded_len() + entry.commands.encoded_len()).sum();
    let mut out = Vec::with_capacity(1 + bytes + drey_types::codec::SPARE_BYTES);
    out.put_u8(FORMAT);
    for entry in entries {
        entry.term.put(&mut out);
        entry.commands.put(&mut out);
    }
    out.into()
}

pub(super) fn decode(name: SegmentName, bytes: Bytes) -> Result<Vec<Committed>, DecodeError> {
    let mut input = Cursor::new(bytes);
    if input.u8()? != FORMAT {
        return Err(DecodeError::UnknownFormat("unknown format of a segment"));
    }
    let mut entries = Vec::new();
    for index in (name.after.index.0 + 1..=name.last.index.0).map(LogIndex) {
        let (term, commands) = (Term::take(&mut input, 0)?, Bytes::take(&mut input, 0)?);
        entries.push(Committed { index, term, commands, wants_replies: false, configuration: None });
    }
    input.finish().map(|()| entries)
}
