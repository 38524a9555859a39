//! What an engine can tell about its values without loading them, and about its memory.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Read, StoreError};

/// The length of a value and its first bytes, which an engine keeps near the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outline<H = Bytes> {
    /// The beginning of the value: at least its header, and all of it if the engine has
    /// had to load it anyway.
    pub start: H,
    /// The length of the whole value.
    pub len: usize,
}

impl<H: AsRef<[u8]>> Outline<H> {
    /// Returns the outline of a value that is loaded.
    pub fn whole(value: H) -> Outline<H> {
        Outline { len: value.as_ref().len(), start: value }
    }

    /// Returns whether the outline has all of its value.
    pub fn is_whole(&self) -> bool {
        self.start.as_ref().len() == self.len
    }

    /// Returns the same outline, with a reference to its bytes.
    pub fn borrowed(&self) -> Outline<&[u8]> {
        Outline { start: self.start.as_ref(), len: self.len }
    }
}

/// The visitor of [`Read::scan_outlines`].
pub type VisitOutline<'a> = &'a mut dyn FnMut(&[u8], Outline<&[u8]>) -> ControlFlow<()>;

/// How much of the values a read needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// The read needs whole values.
    Values,
    /// The read needs only their [`Outline`].
    Outlines,
}

impl Detail {
    /// Returns the detail of a read that needs whole values only on this condition.
    pub fn values_if(needs_values: bool) -> Detail {
        if needs_values { Detail::Values } else { Detail::Outlines }
    }

    /// Reads a key. With [`Detail::Values`], the outline is whole.
    pub fn get(self, reader: &dyn Read, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        match self {
            Detail::Values => Ok(reader.get(key)?.map(Outline::whole)),
            Detail::Outlines => reader.get_outline(key),
        }
    }

    /// Visits a range. With [`Detail::Values`], the outlines are whole.
    pub fn scan(
        self,
        reader: &dyn Read,
        (start, end): (&[u8], &[u8]),
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        match self {
            Detail::Values => {
                reader.scan_borrowed(start, end, reverse, &mut |key, value| visit(key, Outline::whole(value)))
            }
            Detail::Outlines => reader.scan_outlines(start, end, reverse, visit),
        }
    }
}

/// The memory that a view keeps from being freed, such as write buffers that have been flushed since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pinned {
    /// The size of that memory.
    pub bytes: usize,
    /// How much memory the writes before the view have allocated in all. Two views of one store differ by no more than
    /// the difference of these numbers. None if the view shares no memory with others.
    pub churn_bytes: Option<u64>,
}

impl Pinned {
    /// Returns an upper bound of the memory that views of one store keep together.
    pub fn total_bytes(mut views: Vec<Pinned>) -> usize {
        views.sort_by_key(|view| view.churn_bytes);
        let mut churn_before = None;
        let mut total = 0;
        for Pinned { bytes, churn_bytes } in views {
            let own_bytes = churn_bytes.zip(churn_before).map_or(u64::MAX, |(churn, before)| churn - before);
            total += own_bytes.min(bytes as u64) as usize;
            churn_before = churn_bytes;
        }
        total
    }
}

/// The memory that an engine takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreMemory {
    /// What one handle takes, mostly for its write buffers.
    pub own_bytes: usize,
    /// The size of the caches, which all handles share.
    pub cache_bytes: usize,
    /// What all handles share and no cache can give up. It grows with the data.
    pub index_bytes: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_share_the_memory_that_no_write_has_changed_between_them() {
        let view = |bytes, churn_bytes| Pinned { bytes, churn_bytes };
        let views = vec![view(900, Some(5_010)), view(7, None), view(900, Some(5_000)), view(800, Some(9_000))];
        assert_eq!(Pinned::total_bytes(views), 7 + 900 + 10 + 800);
    }
}
