//! A bounded cache that all callers of a process share, for scripts and cursors.
//!
//! Each owner finds only its own items. A full cache forgets the oldest item of the owner who has
//! the most, so that no owner can push out the items of one who has fewer.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hash;

/// Items by the [number](drey_core::operation::Owner::number) of their owner, and by their name.
#[derive(Debug)]
pub(crate) struct SharedCache<K, V> {
    shares: BTreeMap<u64, Share<K, V>>,
    items_max: usize,
    bytes_max: usize,
    items: usize,
    bytes: usize,
}

/// The items of one owner.
#[derive(Debug)]
struct Share<K, V> {
    by_name: HashMap<K, V>,
    /// The names and sizes, the oldest first.
    order: VecDeque<(K, usize)>,
    bytes: usize,
}

impl<K: Clone + Eq + Hash, V> SharedCache<K, V> {
    pub(crate) const fn new(items_max: usize, bytes_max: usize) -> SharedCache<K, V> {
        SharedCache { shares: BTreeMap::new(), items_max, bytes_max, items: 0, bytes: 0 }
    }

    pub(crate) fn get(&self, owner: u64, name: &K) -> Option<&V> {
        self.shares.get(&owner)?.by_name.get(name)
    }

    /// Adds an item of this size, unless the owner has one with this name.
    pub(crate) fn insert_with(&mut self, owner: u64, name: &K, bytes: usize, item: impl FnOnce() -> V) {
        let empty = || Share { by_name: HashMap::new(), order: VecDeque::new(), bytes: 0 };
        let share = self.shares.entry(owner).or_insert_with(empty);
        if share.by_name.contains_key(name) {
            return;
        }
        share.by_name.insert(name.clone(), item());
        share.order.push_back((name.clone(), bytes));
        share.bytes += bytes;
        self.items += 1;
        self.bytes += bytes;
        while self.bytes > self.bytes_max {
            self.forget_oldest_of_largest(|share| share.bytes);
        }
        while self.items > self.items_max {
            self.forget_oldest_of_largest(|share| share.order.len());
        }
    }

    /// Forgets all items of an owner.
    pub(crate) fn forget(&mut self, owner: u64) {
        if let Some(share) = self.shares.remove(&owner) {
            self.items -= share.order.len();
            self.bytes -= share.bytes;
        }
    }

    /// Forgets the items of all owners.
    pub(crate) fn clear(&mut self) {
        *self = SharedCache::new(self.items_max, self.bytes_max);
    }

    fn forget_oldest_of_largest(&mut self, size: impl Fn(&Share<K, V>) -> usize) {
        let largest = self.shares.iter_mut().max_by_key(|(_, share)| size(share));
        let (&owner, share) = largest.expect("a full cache has a share");
        let (name, bytes) = share.order.pop_front().expect("no share is empty");
        share.by_name.remove(&name);
        share.bytes -= bytes;
        self.items -= 1;
        self.bytes -= bytes;
        if share.order.is_empty() {
            self.shares.remove(&owner);
        } else if share.order.len() < share.order.capacity() / 4 {
            // Otherwise, each owner could keep the tables of a whole cache.
            share.order.shrink_to_fit();
            share.by_name.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_neither_finds_nor_pushes_out_the_items_of_another() {
        const OTHER: u64 = 2;
        let app = 3;
        let mut cache = SharedCache::new(10, 100);
        cache.insert_with(app, &0, 10, || "of app");
        assert_eq!(cache.get(OTHER, &0), None);
        (0..20).for_each(|name| cache.insert_with(OTHER, &name, 1, || "small"));
        assert_eq!((cache.get(OTHER, &10), cache.get(OTHER, &11)), (None, Some(&"small")));
        (20..30).for_each(|name| cache.insert_with(OTHER, &name, 60, || "large"));
        assert_eq!((cache.items, cache.bytes), (2, 70));
        cache.forget(OTHER);
        assert_eq!((cache.get(app, &0), cache.items, cache.bytes), (Some(&"of app"), 1, 10));
    }
}
