//! Compares the collections and the sort with those of the standard library.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use proptest::collection::vec;
use proptest::prelude::*;

use super::map::CHUNK_LEN_MAX;
use super::{Entry, IndirectSort, SortedMap, SortedSet};

const KEYS: u64 = 600;

fn check_chunks(map: &SortedMap<u64, u64>) {
    assert!(map.chunks.iter().all(|chunk| chunk.len() <= CHUNK_LEN_MAX));
    for pair in map.chunks.windows(2) {
        assert!(!pair[0].is_empty() && !pair[1].is_empty());
        assert!(pair[0].len() + pair[1].len() > CHUNK_LEN_MAX / 2);
    }
}

/// Reads each kind of range from both ends, in the order that the bits of `ends` give.
fn check_ranges(map: &SortedMap<u64, u64>, model: &BTreeMap<u64, u64>, start: u64, end: u64, mut ends: u64) {
    let bounds = |key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded];
    for start in bounds(start) {
        for end in bounds(end) {
            let mut found = map.range((start, end));
            let mut expected = model.iter().filter(|(key, _)| (start, end).contains(*key));
            for _ in 0..=model.len() {
                ends = ends.rotate_left(1);
                match ends % 2 {
                    0 => assert_eq!(found.next(), expected.next()),
                    _ => assert_eq!(found.next_back(), expected.next_back()),
                }
            }
        }
    }
}

proptest! {
    /// Each step repeats one operation on a series of keys, so that chunks fill up and drain.
    #[test]
    fn a_map_behaves_like_a_btree_map(steps in vec((0..8, 0..KEYS, 1..KEYS, 0..KEYS, any::<u64>()), 0..20)) {
        let mut map = SortedMap::new();
        let mut model = BTreeMap::new();
        for (operation, first, stride, count, value) in steps {
            for key in (0..count).map(|step| (first + step * stride) % KEYS) {
                match operation {
                    0 | 1 => assert_eq!(map.insert(key, value ^ key), model.insert(key, value ^ key)),
                    2 => assert_eq!(map.entry(key).or_insert(key), model.entry(key).or_insert(key)),
                    3 => assert_eq!(map.remove(&key), model.remove(&key)),
                    4 => assert_eq!(map.pop_first(), model.pop_first()),
                    5 => match map.entry(key) {
                        Entry::Occupied(entry) => assert_eq!(Some(entry.remove()), model.remove(&key)),
                        Entry::Vacant(_) => assert!(!model.contains_key(&key)),
                    },
                    _ => assert_eq!(map.get_mut(&key), model.get_mut(&key)),
                }
                check_chunks(&map);
            }
            if operation == 6 {
                let matches = |key: &u64, _: &mut u64| (key + first) % stride < count;
                assert_eq!(map.remove_if(matches), model.extract_if(.., matches).collect::<Vec<_>>());
                check_chunks(&map);
            }
            assert_eq!(map.len(), model.len());
            assert_eq!(map.get(&first), model.get(&first));
            assert_eq!(map.last_key_value(), model.last_key_value());
            assert!(map.iter_mut().eq(&mut model));
            check_ranges(&map, &model, first, count, value);
        }
        assert_eq!(format!("{map:?}"), format!("{model:?}"));
        assert_eq!(map, model.clone().into_iter().rev().collect());
        assert!(map.into_iter().eq(model));
    }

    #[test]
    fn a_set_behaves_like_a_btree_set(items in vec(0..100_u64, 0..200)) {
        let mut set = SortedSet::new();
        let mut model = BTreeSet::new();
        for item in items {
            assert_eq!(set.insert(item), model.insert(item));
            assert_eq!(set.remove(&(item / 8)), model.remove(&(item / 8)));
        }
        set.retain(|item| item % 7 != 0);
        model.retain(|item| item % 7 != 0);
        assert_eq!(set.pop_first(), model.pop_first());
        assert_eq!(format!("{set:?}"), format!("{model:?}"));
    }

    #[test]
    fn the_sort_is_stable(mut items in vec(0..100_u64, 0..100)) {
        let mut expected = items.clone();
        expected.sort_by_key(|item| item % 10);
        items.indirect_sort_by_key(|item| item % 10);
        assert_eq!(items, expected);
    }
}
