//! The changes of tables, as the log has them.
//!
//! ```text
//! 4 x kind + table u8 | by kind, with the fields of a page
//! 0  set a key: key | value
//! 1  insert: rank number | value
//! 2  replace: rank number | value
//! 3  remove: rank number | count number
//! 4  remove a key: key; only in entries from before format 16
//! 5  a change that may be buffered; since format 16
//! 6  add a member to both tables of a sorted set: score and member, as one string; since format 17
//! 7  overwrite bytes of a chunk of a bitmap: key | offset number | bytes; since format 17
//! ```

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::bitmap::{CHUNK_BYTES, Patch};
use super::change::Change;
use super::fields::{Fields, put_number, put_string};
use super::head::Head;
use super::page::{Cell, Subtree};
use super::sorted_set::{SCORE_BYTES, SCORES};
use super::tree::{Editor, Target};
use super::{ELEMENTS, Pages, check_cell};
use crate::codec::DecodeError;
use crate::error::Error;
use crate::limits::{MEMBER_BYTES_MAX, VALUE_BYTES_MAX};

const TABLES_MAX: u8 = 4;
const SET: u8 = 0;
const INSERT: u8 = 1;
const REPLACE: u8 = 2;
const REMOVE: u8 = 3;
const REMOVE_KEY: u8 = 4;
const CHANGE: u8 = 5;
const SCORED: u8 = 6;
const PATCH: u8 = 7;

pub enum Edit<'a> {
    Put(Target, Cell),
    Remove(Range<u64>),
    RemoveKey(&'a [u8]),
    Change(Change<'a>),
    /// A score with its member behind it.
    Scored(Bytes),
    Patch(Patch<'a>),
}

impl<'a> Edit<'a> {
    pub(super) fn encode(&self, table: usize, out: &mut Vec<u8>) {
        let kind = match self {
            Edit::Put(Target::Key, _) => SET,
            Edit::Put(Target::Before(_), _) => INSERT,
            Edit::Put(Target::At(_), _) => REPLACE,
            Edit::Remove(_) => REMOVE,
            Edit::RemoveKey(_) => REMOVE_KEY,
            Edit::Change(_) => CHANGE,
            Edit::Scored(_) => SCORED,
            Edit::Patch(_) => PATCH,
        };
        out.reserve(64);
        out.push(TABLES_MAX * kind + table as u8);
        match self {
            Edit::Put(Target::Key, cell) => [&cell.key, &cell.value].iter().for_each(|string| put_string(string, out)),
            Edit::Put(Target::Before(rank) | Target::At(rank), cell) => {
                put_number(*rank, out);
                put_string(&cell.value, out);
            }
            Edit::Remove(Range { start, end }) => {
                [*start, end - start].iter().for_each(|field| put_number(*field, out))
            }
            Edit::RemoveKey(key) => put_string(key, out),
            Edit::Change(change) => change.encode(out),
            Edit::Scored(element) => put_string(element, out),
            Edit::Patch(Patch { key, offset, bytes }) => {
                put_string(key, out);
                put_number(*offset as u64, out);
                put_string(bytes, out);
            }
        }
    }

    pub fn decode(edits: &Bytes, input: &mut Fields<'a>) -> Result<(usize, Edit<'a>), DecodeError> {
        let tag = input.byte()?;
        let table = usize::from(tag % TABLES_MAX);
        let (target, key) = match tag / TABLES_MAX {
            SET => (Target::Key, edits.slice_ref(input.string()?)),
            INSERT => (Target::Before(input.number()?), Bytes::new()),
            REPLACE => (Target::At(input.number()?), Bytes::new()),
            REMOVE => {
                let first = input.number()?;
                return Ok((table, Edit::Remove(first..first + input.number()?)));
            }
            REMOVE_KEY => return Ok((table, Edit::RemoveKey(input.string()?))),
            CHANGE => return Ok((table, Edit::Change(Change::decode(input)?))),
            SCORED => match input.string()? {
                element if element.len() < SCORE_BYTES => {
                    return Err(DecodeError::Malformed("a member without a score"));
                }
                element => return Ok((table, Edit::Scored(edits.slice_ref(element)))),
            },
            PATCH => {
                let (key, offset, bytes) = (input.string()?, input.number()? as usize, input.string()?);
                let fits = offset.saturating_add(bytes.len()) <= CHUNK_BYTES;
                let patch = fits.then_some((table, Edit::Patch(Patch { key, offset, bytes })));
                return patch.ok_or(DecodeError::Malformed("bytes outside of their chunk"));
            }
            _ => return Err(DecodeError::Malformed("unknown kind of edit")),
        };
        Ok((table, Edit::Put(target, Cell { key, value: edits.slice_ref(input.string()?) })))
    }

    /// Returns how many cells its table must have.
    fn count_min(&self) -> u64 {
        match self {
            Edit::Put(Target::Key, _) | Edit::RemoveKey(_) | Edit::Change(_) | Edit::Scored(_) | Edit::Patch(_) => 0,
            Edit::Put(Target::Before(rank), _) => *rank,
            Edit::Put(Target::At(rank), _) => rank + 1,
            Edit::Remove(ranks) => ranks.end,
        }
    }
}

/// Returns the size of the largest element that encoded edits store.
pub fn largest_element_in(edits: &Bytes) -> usize {
    let mut input = Fields { record: edits, position: 0 };
    let mut largest = 0;
    while let Ok((_, edit)) = Edit::decode(edits, &mut input) {
        largest = largest.max(match edit {
            Edit::Put(_, cell) => cell.key.len() + cell.value.len(),
            Edit::Change(change) => change.value.map_or(0, |value| change.key.len() + value.len()),
            Edit::Scored(element) => element.len(),
            Edit::Patch(patch) => patch.bytes.len(),
            Edit::Remove(_) | Edit::RemoveKey(_) => 0,
        });
    }
    largest
}

impl Head {
    /// Returns the value that the edit replaces.
    pub(super) fn apply(
        &mut self,
        pages: &dyn Pages,
        table: usize,
        edit: Edit,
        unused: &mut Vec<Subtree>,
    ) -> super::Result<Option<Bytes>> {
        self.provide(table);
        self.make_room(pages, Some(table));
        let root = self.tables.get_mut(table).filter(|root| edit.count_min() <= root.totals.count);
        let root = Arc::make_mut(root.ok_or_else(|| Error::invalid("an edit is outside of its collection"))?);
        let editor = &mut Editor::new(pages, unused);
        match edit {
            Edit::Put(target, cell) => {
                check_cell(&cell, MEMBER_BYTES_MAX, VALUE_BYTES_MAX)?;
                let replaced = root.put(editor, target, &cell)?;
                return root.grow().map(|()| replaced);
            }
            Edit::Remove(ranks) => root.remove(editor, ranks)?,
            Edit::RemoveKey(key) => {
                let (rank, value) = root.find(pages, key)?;
                root.remove(editor, rank..rank + u64::from(value.is_some()))?;
            }
            Edit::Change(change) => root.change(editor, change)?,
            Edit::Patch(patch) => {
                let chunk = patch.applied_to(root.find(pages, patch.key)?.1);
                return self.apply(pages, table, Edit::Put(Target::Key, chunk), unused);
            }
            Edit::Scored(element) => {
                let score = Cell { key: element.slice(SCORE_BYTES..), value: element.slice(..SCORE_BYTES) };
                self.apply(pages, SCORES, Edit::Put(Target::Key, score), unused)?;
                let element = Cell { key: element, value: Bytes::new() };
                return self.apply(pages, ELEMENTS, Edit::Put(Target::Key, element), unused);
            }
        }
        // Also a removal can pass buffers on, and so split pages.
        root.grow()?;
        root.shrink(editor).map(|()| None)
    }

    /// Repeats the edits of a [`Collection`](super::Collection).
    pub fn repeat(&mut self, pages: &dyn Pages, edits: Bytes, unused: &mut Vec<Subtree>) -> super::Result<()> {
        let mut input = Fields { record: &edits, position: 0 };
        while !input.is_at_end() {
            let (table, edit) = Edit::decode(&edits, &mut input)
                .map_err(|error| Error::invalid(format!("an edit cannot be read: {error}")))?;
            self.apply(pages, table, edit, unused)?;
        }
        Ok(())
    }
}
