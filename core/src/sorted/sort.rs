//! A stable sort whose algorithm is compiled once for all types.

use std::cmp::Ordering;

/// Sorts the indexes of a slice, and then moves the items. This allocates, and calls the comparison
/// through a pointer, so the paths of reads and writes use the standard sort.
pub trait IndirectSort<T> {
    fn indirect_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn indirect_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.indirect_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    fn indirect_sort(&mut self)
    where
        T: Ord,
    {
        self.indirect_sort_by(T::cmp);
    }
}

impl<T> IndirectSort<T> for [T] {
    fn indirect_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let sources = sorted_indexes(self.len(), &mut |left, right| compare(&self[left], &self[right]));
            permute(sources, &mut |left, right| self.swap(left, right));
        }
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|left, right| compare(*left, *right));
    indexes
}

/// Moves the item at `sources[index]` to each `index`, by following each cycle of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}
