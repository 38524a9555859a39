//! Shows collections and their edits to the reference model, without pages and buffers.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

pub(crate) use drey_types::collection::bitmap::CHUNK_BYTES;
use drey_types::collection::edit::Edit;
use drey_types::collection::fields::Fields;
use drey_types::collection::page::Totals;
use drey_types::collection::sorted_set::SCORE_BYTES;
use drey_types::collection::tree::Target;
use drey_types::collection::{Cell, Collection, Pages, Result};

use crate::state as plain;

/// An edit of one table.
pub(crate) enum TableEdit {
    Set(Bytes, Bytes),
    RemoveKey(Bytes),
    Insert(usize, Bytes),
    Replace(usize, Bytes),
    Remove(Range<usize>),
    /// Adds a member to both tables of a sorted set.
    Scored {
        score: Bytes,
        member: Bytes,
    },
    /// Overwrites bytes in a chunk of a bitmap.
    Patch {
        key: Bytes,
        offset: usize,
        bytes: Bytes,
    },
}

/// Decodes the edits of a collection, each with the number of its table.
pub(crate) fn table_edits(edits: &Bytes) -> Option<Vec<(usize, TableEdit)>> {
    let mut input = Fields { record: edits, position: 0 };
    let part = |bytes: &[u8]| edits.slice_ref(bytes);
    let mut all = Vec::new();
    while !input.is_at_end() {
        let (table, edit) = Edit::decode(edits, &mut input).ok()?;
        let edit = match edit {
            Edit::Put(Target::Key, Cell { key, value }) => TableEdit::Set(key, value),
            Edit::Put(Target::Before(rank), cell) => TableEdit::Insert(rank as usize, cell.value),
            Edit::Put(Target::At(rank), cell) => TableEdit::Replace(rank as usize, cell.value),
            Edit::Remove(ranks) => TableEdit::Remove(ranks.start as usize..ranks.end as usize),
            Edit::RemoveKey(key) => TableEdit::RemoveKey(part(key)),
            Edit::Change(change) => match change.value {
                Some(value) => TableEdit::Set(part(change.key), part(value)),
                None => TableEdit::RemoveKey(part(change.key)),
            },
            Edit::Scored(both) => {
                TableEdit::Scored { score: both.slice(..SCORE_BYTES), member: both.slice(SCORE_BYTES..) }
            }
            Edit::Patch(patch) => {
                TableEdit::Patch { key: part(patch.key), offset: patch.offset, bytes: part(patch.bytes) }
            }
        };
        all.push((table, edit));
    }
    Some(all)
}

/// Returns what a row adds to the size of its collection.
pub(crate) fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    Totals::of_cell(key.len() + value.len()).bytes
}

/// What the model reads of [`Collection`].
pub(crate) trait InspectCollection {
    /// Reads all tables.
    fn contents(&self) -> Result<plain::Collection>;
}

impl<P: Pages> InspectCollection for Collection<P> {
    fn contents(&self) -> Result<plain::Collection> {
        let mut contents = plain::Collection::new(self.kind());
        for (root, rows) in self.head.tables.iter().zip(contents.tables.iter_mut()) {
            _ = root.visit(&self.pages, 0, &(0..u64::MAX), false, &mut |_, cell| {
                rows.push_back((cell.key.clone(), cell.value.clone()));
                ControlFlow::Continue(())
            })?;
        }
        Ok(contents)
    }
}
