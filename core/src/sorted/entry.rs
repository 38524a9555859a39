//! The entry API of a [`SortedMap`], which finds a key once and then reads or changes its value.

use super::map::{Position, SortedMap};

/// The result of [`SortedMap::entry`].
pub enum Entry<'a, K, V> {
    Occupied(OccupiedEntry<'a, K, V>),
    Vacant(VacantEntry<'a, K, V>),
}

/// A key that the map has.
pub struct OccupiedEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Position,
}

/// A key that the map does not have.
pub struct VacantEntry<'a, K, V> {
    pub(super) map: &'a mut SortedMap<K, V>,
    pub(super) at: Position,
    pub(super) key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Entry::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }

    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(value()),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    pub fn key(&self) -> &K {
        &self.map.chunks[self.at.chunk][self.at.index].0
    }

    pub fn get(&self) -> &V {
        &self.map.chunks[self.at.chunk][self.at.index].1
    }

    pub fn get_mut(&mut self) -> &mut V {
        &mut self.map.chunks[self.at.chunk][self.at.index].1
    }

    pub fn into_mut(self) -> &'a mut V {
        &mut self.map.chunks[self.at.chunk][self.at.index].1
    }

    pub fn remove(self) -> V {
        self.remove_entry().1
    }

    pub fn remove_entry(self) -> (K, V) {
        self.map.remove_at(self.at)
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    pub fn insert(self, value: V) -> &'a mut V {
        self.map.insert_at(self.at, self.key, value)
    }
}
