//! The random numbers of one write, which all follow from its seed.

use std::cell::Cell;

use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) struct Dice {
    seed: u64,
    throws: Cell<u64>,
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Dice {
        Dice { seed, throws: Cell::new(0) }
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.throws.update(|throws| throws + 1);
        xxh3_64_with_seed(&[self.seed, self.throws.get()].map(u64::to_le_bytes).concat(), 0) % bound
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Returns None if there are no items.
    pub(crate) fn pick_any<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len() as u64) as usize))
    }

    /// Draws something in half of the cases.
    pub(crate) fn maybe<T>(&self, draw: impl FnOnce() -> T) -> Option<T> {
        self.one_in(2).then(draw)
    }

    /// Draws between `min` and `max` items.
    pub(crate) fn several<T>(&self, min: u64, max: u64, mut draw: impl FnMut() -> T) -> Vec<T> {
        (0..min + self.below(max - min + 1)).map(|_| draw()).collect()
    }
}
