//! The storage engine in memory: for tests, for the simulator, and for nodes without a disk. All
//! data is lost when the process ends.
//!
//! The map is a persistent data structure: its versions share their common parts. So a view costs
//! nothing, and later writes do not change it.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use imbl::OrdMap;

use crate::store::{Read, Store, StoreError, WriteSet};

type Map = OrdMap<Bytes, Bytes>;

/// A store in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    map: Map,
    /// How to undo each batch since the last persist. Only for a store that can crash.
    undo: Option<Vec<Undo>>,
}

/// The keys that a batch changed, with their former values.
type Undo = Vec<(Bytes, Option<Bytes>)>;

impl MemoryStore {
    /// Returns an empty store.
    pub fn new() -> MemoryStore {
        MemoryStore::default()
    }

    /// Returns an empty store that can crash: it remembers how to undo the batches since the last
    /// persist.
    pub fn with_crashes() -> MemoryStore {
        MemoryStore { map: Map::default(), undo: Some(Vec::new()) }
    }

    /// Returns how many batches a crash can lose.
    ///
    /// # Panics
    /// If the store was not created by [`MemoryStore::with_crashes`].
    pub fn batches_since_persist(&self) -> usize {
        self.undo.as_ref().expect("the store was made with crashes").len()
    }

    /// Persists all batches except the `latest` ones.
    pub fn persist_all_but(&mut self, latest: usize) {
        if let Some(undo) = &mut self.undo {
            undo.drain(..undo.len().saturating_sub(latest));
        }
    }

    /// Crashes. Of the batches since the last persist, the first `keep` survive, and are persisted.
    ///
    /// # Panics
    /// If the store was not created by [`MemoryStore::with_crashes`], or if there are fewer
    /// batches.
    pub fn crash(&mut self, keep: usize) {
        let undo = self.undo.as_mut().expect("the store was made with crashes");
        for (key, before) in undo.drain(keep..).rev().flatten() {
            change(&mut self.map, key, before);
        }
        undo.clear();
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.map.len()
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// Returns all keys with their values, in order. For small stores.
    pub fn pairs(&self) -> Vec<(Bytes, Bytes)> {
        self.map.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

/// A view of a [`MemoryStore`].
#[derive(Clone, Debug)]
pub struct MemoryView(Map);

impl Read for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan(&self.0, start, end, reverse, visit);
        Ok(())
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        Some(self.0.get(key).cloned())
    }
}

impl Read for MemoryStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.map.get(key).cloned())
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan(&self.map, start, end, reverse, visit);
        Ok(())
    }

    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        Some(self.map.get(key).cloned())
    }
}

impl Store for MemoryStore {
    type View = MemoryView;

    fn view(&self) -> MemoryView {
        MemoryView(self.map.clone())
    }

    fn write(&mut self, batch: WriteSet) -> Result<(), StoreError> {
        let (map, changes) = (&mut self.map, batch.changes.into_iter());
        match &mut self.undo {
            Some(undo) => undo.push(changes.map(|(key, value)| (key.clone(), change(map, key, value))).collect()),
            None => changes.for_each(|(key, value)| drop(change(map, key, value))),
        }
        Ok(())
    }

    fn writes_at_once(&self) -> bool {
        true
    }

    fn persist(&mut self) -> Result<(), StoreError> {
        self.persist_all_but(0);
        Ok(())
    }
}

/// Sets or removes a key. Returns its former value.
fn change(map: &mut Map, key: Bytes, value: Option<Bytes>) -> Option<Bytes> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn scan(map: &Map, start: &[u8], end: &[u8], reverse: bool, visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>) {
    if start >= end {
        return;
    }
    let mut pairs = map.range::<_, [u8]>((Bound::Included(start), Bound::Excluded(end)));
    while let Some((key, value)) = if reverse { pairs.next_back() } else { pairs.next() } {
        if visit(key.clone(), value.clone()).is_break() {
            return;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn fulfills_the_contract() {
        crate::store::contract::check(MemoryStore::new);
        crate::store::contract::check(MemoryStore::with_crashes);
    }

    #[test]
    fn a_crash_keeps_whole_batches() {
        let mut store = MemoryStore::with_crashes();
        let batch = |key: &'static str| WriteSet { changes: [(key.into(), Some(key.into()))].into() };
        let keys = |store: &MemoryStore| store.pairs().into_iter().map(|(key, _)| key).collect::<Vec<_>>();
        store.write(batch("a")).unwrap();
        store.persist().unwrap();
        store.write(batch("b")).unwrap();
        store.write(batch("c")).unwrap();
        assert_eq!(store.batches_since_persist(), 2);
        let mut again = store.clone();
        store.crash(1);
        assert_eq!((keys(&store), store.batches_since_persist()), (vec!["a".into(), "b".into()], 0));
        again.crash(0);
        assert_eq!(keys(&again), ["a"]);
        again.write(batch("d")).unwrap();
        again.crash(1);
        assert_eq!(keys(&again), ["a", "d"]);
    }
}
