//! Collections: hashes, lists, sets, sorted sets, streams, and large bitmaps.
//!
//! A collection consists of one to four *tables* of [`Cell`]s. Each table is a B+tree that counts
//! its cells, so a rank costs as much as a key, and no read walks over deleted elements. The roots
//! are in the *head*, which is the value of the collection's key. A small collection has no other
//! pages.
//!
//! A [task](crate::executor) changes a [`Collection`] in memory. The log gets its *edits*, on the
//! condition that the head still has its version. Each replica repeats them with the same code. Only an `operation` can
//! go into the log as it is.
//!
//! - `page` and `head` have the stored bytes, `edit` those in the log, and `tree` the algorithms.
//!   A `change` is an edit that can wait in an inner page, and `spill` bounds the memory of edited pages;
//! - `sorted_set`, [`stream`] and `bitmap` give the tables their meaning. The other types have one
//!   table: fields and values, members without values, or the values of a list without keys.
//!   A hash gets two more for its `field_expiry`;
//! - a [`Summary`] is what a plain read sees, and [`Part`]s are what exports have.

pub mod bitmap;
mod change;
pub mod edit;
pub mod field_expiry;
pub mod fields;
pub mod head;
pub mod lean_reads;
pub mod logged_round;
pub mod operation;
pub mod page;
mod part;
pub mod parts;
pub mod sorted_set;
pub mod spill;
pub mod stream;
mod summary;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod tree;
pub mod write;

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::error::Error;
pub use crate::error::failure::Failure;
use crate::limits::{BATCH_BYTES_MAX, ELEMENTS_PER_COMMAND_MAX, MEMBER_BYTES_MAX, VALUE_BYTES_MAX};
use crate::small_limits;
use change::Change;
use edit::Edit;
pub use edit::largest_element_in;
use field_expiry::Clock;
use head::Head;
use lean_reads::HELD_BYTES_MAX;
pub use page::Cell;
use page::{Page, Subtree};
pub use part::{Element, Part};
pub use sorted_set::Scored;
pub use summary::{Kind, Summary};
use tree::Target;
pub use write::Edits;

/// The table with the elements, in their order.
const ELEMENTS: usize = 0;
/// The largest field or member before format 17, in which a sorted set wrote each member twice.
const FORMER_MEMBER_BYTES_MAX: usize = 1_000_000;

pub type Result<T> = std::result::Result<T, Failure>;

/// The stored pages of a bucket.
pub trait Pages {
    /// Reads a page, which must exist.
    fn read(&self, id: u64) -> Result<Bytes>;

    /// Returns whether the changed pages of its collections are dropped, so that only their edits count.
    /// It has no effect: drafts are edited like stored pages.
    fn are_drafts(&self) -> bool {
        false
    }

    /// Counts steps of work before they are taken. Fails if the command must stop instead.
    fn spend(&self, _steps: u64) -> Result<()> {
        Ok(())
    }

    /// Notes that an edit keeps a page that it has read, so that no cache needs to.
    fn hand_over(&self, _id: u64) {}

    /// Counts the copy of an edited page before it is made. Fails if the command must stop instead.
    fn count_copy(&self, _bytes: usize) -> Result<()> {
        Ok(())
    }

    /// Returns the space for the edited pages that do not fit into memory. Only the state machine has one.
    fn spill_space(&self) -> Option<&dyn spill::SpillSpace> {
        None
    }
}

/// A collection, with the changes since it was opened. After an error, they must be dropped.
#[derive(Clone, Debug)]
pub struct Collection<P> {
    pub head: Head,
    pub pages: P,
    /// None if it is new, or else [`Head::user_bytes`] before the changes.
    pub bytes_before: Option<u64>,
    pub edits: Vec<u8>,
    pub edit_bytes_max: usize,
    /// The size of its edits up to which they may be buffered.
    pub buffered_bytes_max: usize,
    /// Whether its edits may be those of format 17, in which a member is as large as any value, and fields
    /// can expire.
    pub has_format_17: bool,
    pub clock: Clock,
    /// The stored pages that it no longer uses.
    pub unused: Vec<Subtree>,
}

impl<P: Pages> Collection<P> {
    pub fn open(head: Head, pages: P) -> Collection<P> {
        Collection {
            bytes_before: Some(head.user_bytes()),
            head,
            pages,
            edits: Vec::new(),
            edit_bytes_max: BATCH_BYTES_MAX,
            buffered_bytes_max: 0,
            has_format_17: false,
            clock: Clock::default(),
            unused: Vec::new(),
        }
    }

    pub fn new(kind: Kind, pages: P) -> Collection<P> {
        Collection { bytes_before: None, ..Collection::open(Head::new(kind), pages) }
    }

    /// Returns its type.
    pub fn kind(&self) -> Kind {
        self.head.kind
    }

    /// Returns the number of elements.
    pub fn len(&self) -> u64 {
        self.head.len()
    }

    /// Returns whether it has no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether its key does not have it yet.
    pub fn is_new(&self) -> bool {
        self.bytes_before.is_none()
    }

    /// Returns the value of a field.
    pub fn get(&self, field: &[u8]) -> Result<Option<Bytes>> {
        if self.has_expired(field)? { Ok(None) } else { self.get_in(ELEMENTS, field) }
    }

    /// Sets a field. Returns whether it is new.
    pub fn set(&mut self, field: Bytes, value: Bytes) -> Result<bool> {
        let had_expired = self.forget_deadline(&field)?;
        Ok(self.set_value(field, value)? || had_expired)
    }

    fn set_value(&mut self, field: Bytes, value: Bytes) -> Result<bool> {
        check_size("field or member", &field, self.member_bytes_max())?;
        if !self.can_buffer(ELEMENTS, Change { key: &field, former: None, value: Some(&value) }) {
            return Ok(self.set_in(ELEMENTS, field, value)?.is_none());
        }
        let former = self.get_in(ELEMENTS, &field)?;
        self.change(ELEMENTS, &field, former.as_deref(), Some(&value)).map(|()| former.is_none())
    }

    /// Removes a field. Returns whether it existed.
    pub fn remove(&mut self, field: &[u8]) -> Result<bool> {
        let had_expired = self.forget_deadline(field)?;
        Ok(self.remove_from(ELEMENTS, field)?.is_some() && !had_expired)
    }

    /// Inserts a value into a list.
    pub fn insert(&mut self, rank: u64, value: Bytes) -> Result<()> {
        self.edit(ELEMENTS, Edit::Put(Target::Before(rank), Cell { key: Bytes::new(), value })).map(drop)
    }

    /// Replaces a value of a list.
    pub fn replace(&mut self, rank: u64, value: Bytes) -> Result<()> {
        self.edit(ELEMENTS, Edit::Put(Target::At(rank), Cell { key: Bytes::new(), value })).map(drop)
    }

    /// Removes elements. Except in a sorted set, their number does not matter.
    pub fn remove_ranks(&mut self, ranks: Range<u64>) -> Result<()> {
        if self.kind() == Kind::SortedSet {
            self.forget_scores(ranks.clone())?;
        }
        self.remove_ranks_from(ELEMENTS, ranks)
    }

    /// Returns elements, at most [`ELEMENTS_PER_COMMAND_MAX`] with 40 MiB.
    pub fn cells(&self, ranks: Range<u64>) -> Result<Vec<Cell>> {
        self.cells_of(ELEMENTS, ranks)
    }

    /// Visits elements with their ranks.
    pub fn visit(
        &self,
        ranks: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(u64, &Cell) -> ControlFlow<()>,
    ) -> Result<()> {
        self.root(ELEMENTS).visit(&self.pages, 0, &ranks, reverse, &mut visit).map(drop)
    }

    /// Returns at most `count` fields or members from this one on, in their order and with about
    /// `bytes_max`. Also returns where to continue. For scores, see [`Collection::score`].
    pub fn scan(&self, from: &[u8], count: u64, bytes_max: usize) -> Result<(Vec<Cell>, Option<Bytes>)> {
        let table = if self.kind() == Kind::SortedSet { sorted_set::SCORES } else { ELEMENTS };
        let (mut cells, mut bytes, mut next) = (Vec::<Cell>::new(), 0, None);
        let mut collect = |_, cell: &Cell| {
            if let Some(last) = cells.last().filter(|_| cells.len() as u64 >= count || bytes >= bytes_max) {
                next = Some(tree::separator(&last.key, &cell.key));
                return ControlFlow::Break(());
            }
            bytes += cell.size();
            cells.push(cell.clone());
            ControlFlow::Continue(())
        };
        let ranks = self.rank_in(table, from)?..u64::MAX;
        _ = self.root(table).visit(&self.pages, 0, &ranks, false, &mut collect)?;
        let live = |cell: Cell| self.has_expired(&cell.key).map(|has| (!has).then_some(cell)).transpose();
        Ok((cells.into_iter().filter_map(live).collect::<Result<_>>()?, next))
    }

    /// Removes the elements of a list or a set with these ranks, which must differ.
    pub fn remove_each(&mut self, ranks: Vec<u64>) -> Result<()> {
        self.remove_each_from(ELEMENTS, ranks)
    }

    fn remove_each_from(&mut self, table: usize, mut ranks: Vec<u64>) -> Result<()> {
        ranks.sort_unstable();
        let runs = ranks.chunk_by(|one, next| one + 1 == *next);
        runs.rev().try_for_each(|run| self.remove_ranks_from(table, run[0]..run[0] + run.len() as u64))
    }

    fn member_bytes_max(&self) -> usize {
        if self.has_format_17 { MEMBER_BYTES_MAX } else { FORMER_MEMBER_BYTES_MAX }
    }

    fn value_bytes_max(&self) -> usize {
        if self.has_format_17 { VALUE_BYTES_MAX } else { small_limits::VALUE_BYTES_MAX }
    }

    fn root(&self, table: usize) -> &Page {
        &self.head.tables[table]
    }

    fn get_in(&self, table: usize, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.root(table).find(&self.pages, key)?.1)
    }

    /// Returns the number of cells with lower keys.
    fn rank_in(&self, table: usize, key: &[u8]) -> Result<u64> {
        Ok(self.root(table).find(&self.pages, key)?.0)
    }

    fn cells_of(&self, table: usize, ranks: Range<u64>) -> Result<Vec<Cell>> {
        let root = self.root(table);
        let count = ranks.end.min(root.totals.count).saturating_sub(ranks.start);
        check_count(count)?;
        let mut cells = Vec::with_capacity(count as usize);
        let mut bytes = 0;
        let mut collect = |_, cell: &Cell| {
            bytes += cell.size();
            cells.push(cell.clone());
            if bytes > HELD_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if root.visit(&self.pages, 0, &ranks, false, &mut collect)?.is_break() {
            return Err(too_many_bytes().into());
        }
        Ok(cells)
    }

    fn set_in(&mut self, table: usize, key: Bytes, value: Bytes) -> Result<Option<Bytes>> {
        self.edit(table, Edit::Put(Target::Key, Cell { key, value }))
    }

    fn remove_from(&mut self, table: usize, key: &[u8]) -> Result<Option<Bytes>> {
        let (rank, value) = self.root(table).find(&self.pages, key)?;
        let Some(value) = value else { return Ok(None) };
        let change = Change { key, former: Some(value.len()), value: None };
        let edit = if self.can_buffer(table, change) { Edit::Change(change) } else { Edit::Remove(rank..rank + 1) };
        self.edit(table, edit).map(|_| Some(value))
    }

    /// Sets or removes a key whose `former` value is known.
    fn change(&mut self, table: usize, key: &Bytes, former: Option<&[u8]>, value: Option<&Bytes>) -> Result<()> {
        let change = Change { key, former: former.map(<[u8]>::len), value: value.map(|value| &value[..]) };
        match value {
            // It still counts as a write.
            _ if change.value == former => self.edit(table, Edit::Remove(0..0)),
            _ if self.can_buffer(table, change) => self.edit(table, Edit::Change(change)),
            Some(value) => self.set_in(table, key.clone(), value.clone()),
            None => self.remove_from(table, key),
        }
        .map(drop)
    }

    /// Buffers serve changes at random places. Streams write in order.
    fn can_buffer(&self, table: usize, change: Change) -> bool {
        matches!((self.kind(), table), (Kind::Hash | Kind::Set, ELEMENTS) | (Kind::SortedSet, _))
            && self.root(table).height > 0
            && change.is_small()
            && self.edits.len() < self.buffered_bytes_max
    }

    fn remove_ranks_from(&mut self, table: usize, ranks: Range<u64>) -> Result<()> {
        if table == ELEMENTS && self.head.has_deadlines() {
            self.forget_deadlines(ranks.clone())?;
        }
        if ranks.is_empty() { Ok(()) } else { self.edit(table, Edit::Remove(ranks)).map(drop) }
    }

    fn edit(&mut self, table: usize, edit: Edit) -> Result<Option<Bytes>> {
        if let Edit::Put(_, cell) = &edit {
            check_cell(cell, self.member_bytes_max(), self.value_bytes_max())?;
        }
        edit.encode(table, &mut self.edits);
        if self.edits.len() > self.edit_bytes_max {
            return Err(Error::invalid(format!(
                "the command writes more than {} bytes: use fewer elements, or a smaller range",
                self.edit_bytes_max
            ))
            .into());
        }
        self.head.apply(&self.pages, table, edit, &mut self.unused)
    }
}

/// Fails if one command cannot use so many elements.
pub fn check_count(count: u64) -> std::result::Result<(), Error> {
    if count <= ELEMENTS_PER_COMMAND_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the command needs {count} elements; the maximum is {ELEMENTS_PER_COMMAND_MAX}: use HSCAN, SSCAN, ZSCAN or a \
         smaller range"
    )))
}

fn too_many_bytes() -> Error {
    let max = HELD_BYTES_MAX >> 20;
    Error::invalid(format!(
        "the command needs more than {max} MiB of elements at once: use HSCAN, SSCAN, ZSCAN or a smaller range"
    ))
}

fn check_size(what: &str, bytes: &[u8], max: usize) -> Result<()> {
    match bytes.len() {
        len if len > max => Err(Error::invalid(format!("the {what} has {len} bytes; the maximum is {max}")).into()),
        _ => Ok(()),
    }
}

fn check_cell(Cell { key, value }: &Cell, member_bytes_max: usize, value_bytes_max: usize) -> Result<()> {
    // A key can have a score or an id beside its member.
    check_size("name", key, member_bytes_max + 64).and(check_size("element", value, value_bytes_max))
}
