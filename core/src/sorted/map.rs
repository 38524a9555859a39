//! An ordered map that consists of short sorted vectors.

use std::borrow::Borrow;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Index, RangeBounds};

use super::entry::{Entry, OccupiedEntry, VacantEntry};
use super::iter::{Iter, IterMut, Keys, Values};

/// The maximum number of entries in a chunk. An insertion or a removal moves at most that many.
pub(super) const CHUNK_LEN_MAX: usize = 64;

/// An ordered map with the methods of `BTreeMap`.
///
/// It is a B-tree with two levels, so a lookup takes logarithmic time. Splitting or merging a chunk
/// moves the list of chunks, which takes about one byte for each entry of the map.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// A chunk can be empty only if it is the only one. Two adjacent chunks together have more than
    /// half of `CHUNK_LEN_MAX` entries, which bounds the unused memory.
    pub(super) chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// Where an entry is, or where it would be inserted.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    pub(super) chunk: usize,
    pub(super) index: usize,
}

impl<K, V> SortedMap<K, V> {
    pub const fn new() -> Self {
        SortedMap { chunks: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        match self.chunks.split_first() {
            Some((first, rest)) => Iter::new(first, rest, &[]),
            None => Iter::new(&[], &[], &[]),
        }
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut::new(&mut self.chunks)
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, at: Position::default() }) }
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Position::default())) }
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.remove_unless(&mut keep, &mut drop);
    }

    /// Removes the entries that match, and returns them in order.
    pub fn remove_if(&mut self, mut matches: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut removed = Vec::new();
        self.remove_unless(&mut |key, value| !matches(key, value), &mut |entry| removed.push(entry));
        removed
    }

    /// Takes linear time, however many chunks it empties.
    fn remove_unless(&mut self, keep: &mut dyn FnMut(&K, &mut V) -> bool, removed: &mut dyn FnMut((K, V))) {
        for chunk in &mut self.chunks {
            for entry in chunk.extract_if(.., |(key, value)| !keep(key, value)) {
                self.len -= 1;
                removed(entry);
            }
        }
        self.chunks.dedup_by(|right, left| merge(left, right));
    }

    pub(super) fn insert_at(&mut self, mut at: Position, key: K, value: V) -> &mut V {
        if self.chunks.is_empty() {
            self.chunks.push(Vec::new());
        } else if self.chunks[at.chunk].len() == CHUNK_LEN_MAX {
            let upper = self.chunks[at.chunk].split_off(CHUNK_LEN_MAX / 2);
            self.chunks.insert(at.chunk + 1, upper);
            if at.index > CHUNK_LEN_MAX / 2 {
                at = Position { chunk: at.chunk + 1, index: at.index - CHUNK_LEN_MAX / 2 };
            }
        }
        self.len += 1;
        let chunk = &mut self.chunks[at.chunk];
        chunk.insert(at.index, (key, value));
        &mut chunk[at.index].1
    }

    pub(super) fn remove_at(&mut self, at: Position) -> (K, V) {
        let entry = self.chunks[at.chunk].remove(at.index);
        self.len -= 1;
        if self.chunks.len() > 1 {
            self.merge_with_next(at.chunk);
            self.merge_with_next(at.chunk.saturating_sub(1));
        }
        entry
    }

    fn merge_with_next(&mut self, chunk: usize) {
        if let [left, right, ..] = &mut self.chunks[chunk..]
            && merge(left, right)
        {
            self.chunks.remove(chunk + 1);
        }
    }
}

/// Moves the entries of `right` to `left` if the two are too small to stay apart. Returns whether it did.
fn merge<T>(left: &mut Vec<T>, right: &mut Vec<T>) -> bool {
    let are_small = left.is_empty() || right.is_empty() || left.len() + right.len() <= CHUNK_LEN_MAX / 2;
    if are_small {
        left.append(right);
    }
    are_small
}

impl<K: Ord, V> SortedMap<K, V> {
    /// Returns the position of a key, or as an error the position at which it would be inserted.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let [_, later @ ..] = self.chunks.as_slice() else { return Err(Position::default()) };
        let chunk = later.partition_point(|chunk| chunk[0].0.borrow() <= key);
        match self.chunks[chunk].binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(index) => Ok(Position { chunk, index }),
            Err(index) => Err(Position { chunk, index }),
        }
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(&self.chunks[at.chunk][at.index].1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(&mut self.chunks[at.chunk][at.index].1)
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.remove_at(at).1)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        // Ids and the entries of another map arrive in ascending order, and need no search.
        let found = match self.chunks.last() {
            Some(chunk) if chunk.last().is_some_and(|(last, _)| *last < key) => {
                Err(Position { chunk: self.chunks.len() - 1, index: chunk.len() })
            }
            _ => self.search(&key),
        };
        match found {
            Ok(at) => Some(std::mem::replace(&mut self.chunks[at.chunk][at.index].1, value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }

    /// Returns the entries in a range of keys. A range that ends before its start is empty.
    pub fn range(&self, range: impl RangeBounds<K>) -> Iter<'_, K, V> {
        self.between(range.start_bound(), range.end_bound())
    }

    fn between(&self, start: Bound<&K>, end: Bound<&K>) -> Iter<'_, K, V> {
        let Some(last) = self.chunks.last() else { return self.iter() };
        let before = |key| match self.search(key) {
            Ok(at) | Err(at) => at,
        };
        let after = |key| match self.search(key) {
            Ok(at) => Position { index: at.index + 1, ..at },
            Err(at) => at,
        };
        let start = match start {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Position::default(),
        };
        let end = match end {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => Position { chunk: self.chunks.len() - 1, index: last.len() },
        };
        match self.chunks.get(start.chunk..end.chunk + 1) {
            Some([first, middle @ .., last]) => Iter::new(&first[start.index..], middle, &last[..end.index]),
            Some([only]) if start.index < end.index => Iter::new(&only[start.index..end.index], &[], &[]),
            _ => Iter::new(&[], &[], &[]),
        }
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Debug, V: Debug> Debug for SortedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_usize(self.len);
        self.iter().for_each(|entry| entry.hash(hasher));
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}
