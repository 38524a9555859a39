//! Reads the tree and the arrays of a buffer together, and returns the newest change of each key.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use bytes::Bytes;
use imbl::ordmap::RangedIter;
use imbl::shared_ptr::DefaultSharedPtr;

use super::Key;
use super::array::Change;

type Recent<'a> = RangedIter<'a, Key, Option<Bytes>, DefaultSharedPtr>;
type Item<'a> = (&'a [u8], &'a Option<Bytes>);

/// The newest changes of a range of keys, in ascending or descending order.
pub(in crate::store::lsm) struct Newest<'a> {
    recent: Recent<'a>,
    /// The next change of `recent`.
    next_recent: Option<Item<'a>>,
    /// The arrays that have changes left. The one with the next change is on top.
    arrays: BinaryHeap<Cursor<'a>>,
    reverse: bool,
}

/// The changes of one array that were not read yet.
struct Cursor<'a> {
    next: &'a Change,
    rest: &'a [Change],
    /// A newer array has a higher position.
    position: usize,
    reverse: bool,
}

impl<'a> Cursor<'a> {
    fn of(changes: &'a [Change], position: usize, reverse: bool) -> Option<Cursor<'a>> {
        let (next, rest) = if reverse { changes.split_last()? } else { changes.split_first()? };
        Some(Cursor { next, rest, position, reverse })
    }
}

/// Orders two keys so that the one that is read first is the greater one.
fn urgency(one: &[u8], other: &[u8], reverse: bool) -> Ordering {
    if reverse { one.cmp(other) } else { other.cmp(one) }
}

impl Ord for Cursor<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        urgency(&self.next.0, &other.next.0, self.reverse).then(self.position.cmp(&other.position))
    }
}

impl PartialOrd for Cursor<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor<'_> {}

impl<'a> Newest<'a> {
    /// The oldest of the `arrays` comes first, and `recent` is newer than all of them.
    pub(super) fn of(recent: Recent<'a>, arrays: impl Iterator<Item = &'a [Change]>, reverse: bool) -> Newest<'a> {
        let arrays = arrays.enumerate().filter_map(|(position, changes)| Cursor::of(changes, position, reverse));
        let mut newest = Newest { recent, next_recent: None, arrays: arrays.collect(), reverse };
        newest.take_recent();
        newest
    }

    fn take_recent(&mut self) -> Option<Item<'a>> {
        let following = if self.reverse { self.recent.next_back() } else { self.recent.next() };
        std::mem::replace(&mut self.next_recent, following.map(|(key, change)| (&key[..], change)))
    }

    /// Moves all arrays past a key that none of them precedes.
    fn pass(&mut self, key: &[u8]) {
        while let Some(mut first) = self.arrays.peek_mut().filter(|first| first.next.0[..] == *key) {
            match Cursor::of(first.rest, first.position, first.reverse) {
                Some(following) => *first = following,
                None => drop(PeekMut::pop(first)),
            }
        }
    }
}

impl<'a> Iterator for Newest<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        let Some(&Cursor { next: (key, change), .. }) = self.arrays.peek() else { return self.take_recent() };
        let newest = match self.next_recent {
            Some((recent_key, _)) if urgency(recent_key, key, self.reverse).is_ge() => self.take_recent()?,
            _ => (&key[..], change),
        };
        self.pass(newest.0);
        Some(newest)
    }
}
