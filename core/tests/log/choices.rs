//! The random choices of a run. They come from bytes, so that a property test can shrink them and a
//! fuzzer can mutate them.

/// Turns bytes into choices. When the bytes are used up, every choice is the first one.
pub(super) struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Choices<'a> {
        Choices(bytes)
    }

    pub(super) fn used_up(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a number below `n`, which must be at least 1.
    pub(super) fn below(&mut self, n: usize) -> usize {
        let mut number = 0;
        let mut covered = 1;
        while covered < n {
            let Some((byte, rest)) = self.0.split_first() else { return 0 };
            self.0 = rest;
            number = number << 8 | usize::from(*byte);
            covered <<= 8;
        }
        number % n
    }

    /// Returns true with a probability of 1 in `n`.
    pub(super) fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == n - 1
    }

    /// Removes and returns one of the items.
    pub(super) fn take<T>(&mut self, items: &mut Vec<T>) -> Option<T> {
        if items.is_empty() { None } else { Some(items.swap_remove(self.below(items.len()))) }
    }
}
