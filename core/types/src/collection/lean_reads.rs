//! Reads of collections that do no more work than the answer of a command needs.

use std::iter;
use std::ops::{ControlFlow, Range};

use bytes::{Buf, Bytes};

use super::stream::Id;
use super::{Cell, Collection, ELEMENTS, Pages, Result, Scored, bitmap, sorted_set};

/// The most bytes of elements that a command holds at once. No reply or write has more.
pub const HELD_BYTES_MAX: usize = crate::limits::TASK_REPLY_BYTES_MAX;
/// Comparing or copying so many bytes counts as a step.
const BYTES_PER_STEP: usize = 4 << 10;

/// Returns the steps that it takes to compare or copy bytes.
pub fn steps_for(bytes: usize) -> u64 {
    1 + (bytes / BYTES_PER_STEP) as u64
}

/// The fields and values of a stream's entry, in their stored form. As a list, short strings would
/// take many times the memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(Bytes);

/// The length of a count or a length in [`Fields`].
const NUMBER_BYTES: usize = 4;

impl Fields {
    /// Returns the number of fields and values.
    pub fn count(&self) -> usize {
        let count = (&self.0[..]).try_get_u32_le().unwrap_or_default() as usize;
        count.min(self.0.len().saturating_sub(NUMBER_BYTES) / NUMBER_BYTES)
    }

    /// Returns the size of all fields and values.
    pub fn bytes(&self) -> usize {
        self.0.len().saturating_sub(NUMBER_BYTES * (1 + self.count()))
    }

    /// Returns fields and values in turns. Those that a faulty leader has cut off are empty.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.0.get(NUMBER_BYTES..).unwrap_or_default();
        let next = move || {
            let len = rest.try_get_u32_le().unwrap_or_default();
            rest.split_off(..len as usize).unwrap_or_default()
        };
        iter::repeat_with(next).take(self.count())
    }
}

/// Returns the member and the score of a sorted set's element.
pub fn scored(element: &Cell) -> Scored {
    sorted_set::scored(element.clone())
}

/// Reads that leave out what a command does not need.
pub trait LeanReads {
    /// Like [`Collection::visit`], for a visit that can fail.
    fn try_visit(&self, ranks: Range<u64>, visit: impl FnMut(&Cell) -> Result<ControlFlow<()>>) -> Result<()>;

    /// Returns entries of a stream.
    fn stored_entries(&self, ranks: Range<u64>) -> Result<Vec<(Id, Fields)>>;

    /// Returns an entry of a stream.
    fn stored_entry(&self, id: Id) -> Result<Option<Fields>>;

    /// Counts the groups of a stream.
    fn count_groups(&self) -> Result<u64>;

    /// Counts the consumers of a group.
    fn count_consumers(&self, group: &Bytes) -> Result<u64>;

    /// Returns the first offset from this one on at which a bitmap may have a bit that is 1.
    fn next_stored_offset(&self, offset: usize) -> Result<Option<usize>>;
}

impl<P: Pages> LeanReads for Collection<P> {
    fn try_visit(&self, ranks: Range<u64>, mut visit: impl FnMut(&Cell) -> Result<ControlFlow<()>>) -> Result<()> {
        let mut outcome = Ok(());
        self.visit(ranks, false, |_, cell| {
            visit(cell).unwrap_or_else(|failure| {
                outcome = Err(failure);
                ControlFlow::Break(())
            })
        })?;
        outcome
    }

    fn stored_entries(&self, ranks: Range<u64>) -> Result<Vec<(Id, Fields)>> {
        Ok(self.cells(ranks)?.into_iter().map(|Cell { key, value }| (Id::at_end_of(&key), Fields(value))).collect())
    }

    fn stored_entry(&self, id: Id) -> Result<Option<Fields>> {
        Ok(self.get(&id.0.to_be_bytes())?.map(Fields))
    }

    fn count_groups(&self) -> Result<u64> {
        self.ranks_of_groups().map(|ranks| ranks.end - ranks.start)
    }

    fn count_consumers(&self, group: &Bytes) -> Result<u64> {
        self.ranks_of_consumers(group).map(|ranks| ranks.end - ranks.start)
    }

    fn next_stored_offset(&self, offset: usize) -> Result<Option<usize>> {
        let rank = self.rank_in(ELEMENTS, &bitmap::key_of_chunk_with(offset))?;
        Ok(self.cells(rank..rank + 1)?.first().map(|chunk| bitmap::offset_of(chunk).max(offset)))
    }
}
