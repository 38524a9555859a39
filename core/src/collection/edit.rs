//! The changes of tables, as the log has them.
//!
//! ```text
//! 4 x kind + table u8 | by kind, with the fields of a page
//! 0  set a key: key | value
//! 1  insert: rank number | value
//! 2  replace: rank number | value
//! 3  remove: rank number | count number
//! 4  remove a key: key
//! ```

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::fields::{Fields, put_number, put_string};
use super::head::Head;
use super::page::{Cell, Subtree};
use super::tree::Target;
use super::{ELEMENTS, Pages, check_cell};
use crate::error::Error;
use crate::machine::DecodeError;

const TABLES_MAX: u8 = 4;
const SET: u8 = 0;
const INSERT: u8 = 1;
const REPLACE: u8 = 2;
const REMOVE: u8 = 3;
const REMOVE_KEY: u8 = 4;

pub(super) enum Edit {
    Put(Target, Cell),
    Remove(Range<u64>),
    RemoveKey(Bytes),
}

impl Edit {
    pub fn encode(&self, table: usize, out: &mut Vec<u8>) {
        let (kind, number) = match self {
            Edit::Put(Target::Key, cell) => (SET, cell.key.len() as u64),
            Edit::Put(Target::Before(rank), _) => (INSERT, *rank),
            Edit::Put(Target::At(rank), _) => (REPLACE, *rank),
            Edit::Remove(ranks) => (REMOVE, ranks.start),
            Edit::RemoveKey(key) => (REMOVE_KEY, key.len() as u64),
        };
        out.reserve(64);
        out.push(TABLES_MAX * kind + table as u8);
        put_number(number, out);
        match self {
            Edit::Put(_, Cell { key, value }) => {
                out.extend_from_slice(key);
                put_string(value, out);
            }
            Edit::Remove(ranks) => put_number(ranks.end - ranks.start, out),
            Edit::RemoveKey(key) => out.extend_from_slice(key),
        }
    }

    fn decode(edits: &Bytes, input: &mut Fields) -> Result<(usize, Edit), DecodeError> {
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
            REMOVE_KEY => return Ok((table, Edit::RemoveKey(edits.slice_ref(input.string()?)))),
            _ => return Err(DecodeError("unknown kind of edit")),
        };
        Ok((table, Edit::Put(target, Cell { key, value: edits.slice_ref(input.string()?) })))
    }

    /// Returns how many cells its table must have.
    fn count_min(&self) -> u64 {
        match self {
            Edit::Put(Target::Key, _) | Edit::RemoveKey(_) => 0,
            Edit::Put(Target::Before(rank), _) => *rank,
            Edit::Put(Target::At(rank), _) => rank + 1,
            Edit::Remove(ranks) => ranks.end,
        }
    }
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
        if table == ELEMENTS {
            self.catch_up(pages)?;
        }
        let root = self.tables.get_mut(table).filter(|root| edit.count_min() <= root.totals.count);
        let root = Arc::make_mut(root.ok_or_else(|| Error::invalid("an edit is outside of its collection"))?);
        match edit {
            Edit::Put(target, cell) => check_cell(&cell).and_then(|()| root.put(pages, target, &cell)),
            Edit::RemoveKey(key) => root.remove_key(pages, &key, unused).map(|()| None),
            Edit::Remove(ranks) => root.remove(pages, ranks, unused).map(|()| None),
        }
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
