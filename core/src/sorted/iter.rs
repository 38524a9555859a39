//! The iterators of a [`SortedMap`]. `Flatten` would compile to several times as much code.

use std::{iter, slice, vec};

use super::SortedMap;

/// The entries of a map, or of a range of it.
pub struct Iter<'a, K, V> {
    front: &'a [(K, V)],
    middle: &'a [Vec<(K, V)>],
    back: &'a [(K, V)],
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(front: &'a [(K, V)], middle: &'a [Vec<(K, V)>], back: &'a [(K, V)]) -> Self {
        Iter { front, middle, back }
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter { ..*self }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.front.is_empty() {
            *self = match self.middle {
                [front, middle @ ..] => Iter::new(front, middle, self.back),
                [] => Iter::new(self.back, &[], &[]),
            };
        }
        let [(key, value), rest @ ..] = self.front else { return None };
        self.front = rest;
        Some((key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.front.len() + self.back.len(), None)
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.is_empty() {
            *self = match self.middle {
                [middle @ .., back] => Iter::new(self.front, middle, back),
                [] => Iter::new(&[], &[], self.front),
            };
        }
        let [rest @ .., (key, value)] = self.back else { return None };
        self.back = rest;
        Some((key, value))
    }
}

/// Defines an iterator over one half of each entry.
macro_rules! projection {
    ($name:ident, $item:ident, $field:tt) => {
        pub struct $name<'a, K, V>(pub(super) Iter<'a, K, V>);

        impl<K, V> Clone for $name<'_, K, V> {
            fn clone(&self) -> Self {
                $name(self.0.clone())
            }
        }

        impl<'a, K, V> Iterator for $name<'a, K, V> {
            type Item = &'a $item;

            fn next(&mut self) -> Option<Self::Item> {
                Some(self.0.next()?.$field)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<K, V> DoubleEndedIterator for $name<'_, K, V> {
            fn next_back(&mut self) -> Option<Self::Item> {
                Some(self.0.next_back()?.$field)
            }
        }
    };
}

projection!(Keys, K, 0);
projection!(Values, V, 1);

/// The entries of a map, with mutable values.
pub struct IterMut<'a, K, V> {
    current: slice::IterMut<'a, (K, V)>,
    later: slice::IterMut<'a, Vec<(K, V)>>,
}

impl<'a, K, V> IterMut<'a, K, V> {
    pub(super) fn new(chunks: &'a mut [Vec<(K, V)>]) -> Self {
        IterMut { current: [].iter_mut(), later: chunks.iter_mut() }
    }
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.current.next() {
                Some((key, value)) => return Some((key, value)),
                None => self.current = self.later.next()?.iter_mut(),
            }
        }
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = iter::Flatten<vec::IntoIter<Vec<(K, V)>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}
