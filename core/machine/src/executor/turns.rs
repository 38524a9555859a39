//! A queue whose owners take turns.

use std::collections::VecDeque;

use drey_types::operation::Owner;

/// Items by their owners. An item waits for at most one item of each other owner, and for the
/// earlier ones of its own.
#[derive(Debug)]
pub struct Turns<T>(VecDeque<(Owner, VecDeque<T>)>);

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns(VecDeque::new())
    }
}

impl<T> Turns<T> {
    /// Returns whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of an owner's items.
    pub fn count(&self, owner: Owner) -> usize {
        self.0.iter().find(|(waiting, _)| *waiting == owner).map_or(0, |(_, items)| items.len())
    }

    /// Adds an item.
    pub fn push(&mut self, owner: Owner, item: T) {
        match self.0.iter_mut().find(|(waiting, _)| *waiting == owner) {
            Some((_, items)) => items.push_back(item),
            None => self.0.push_back((owner, VecDeque::from([item]))),
        }
    }

    /// Takes the next item.
    pub fn pop(&mut self) -> Option<T> {
        let (owner, mut items) = self.0.pop_front()?;
        let item = items.pop_front();
        if !items.is_empty() {
            self.0.push_back((owner, items));
        }
        item
    }

    pub fn next_owner(&self) -> Option<Owner> {
        self.0.front().map(|(owner, _)| *owner)
    }

    /// Makes an item the next one.
    pub fn put_back(&mut self, owner: Owner, item: T) {
        let mut items = self.take(owner);
        items.push_front(item);
        self.0.push_front((owner, items));
    }

    /// Adds items that came before these. Their owners keep their places, except for the one whose
    /// turn it was `last`.
    pub fn resume(&mut self, earlier: Turns<T>, last: Option<Owner>) {
        for (owner, mut items) in earlier.0.into_iter().rev() {
            items.append(&mut self.take(owner));
            self.0.push_front((owner, items));
        }
        let last = last.map(|owner| (owner, self.take(owner)));
        self.0.extend(last.filter(|(_, items)| !items.is_empty()));
    }

    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flat_map(|(_, items)| items)
    }

    /// Sorts the items of each owner. Equal ones keep their order.
    pub fn sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.0.iter_mut().for_each(|(_, items)| items.make_contiguous().sort_by_cached_key(&key));
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.0.iter_mut().for_each(|(_, items)| items.retain(&mut keep));
        self.0.retain(|(_, items)| !items.is_empty());
    }

    /// Removes the items that meet a condition, and returns them.
    pub fn extract_if(&mut self, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        let mut extracted = Vec::new();
        for (_, items) in &mut self.0 {
            let (wanted, others): (VecDeque<T>, VecDeque<T>) = items.drain(..).partition(&is_wanted);
            extracted.extend(wanted);
            *items = others;
        }
        self.0.retain(|(_, items)| !items.is_empty());
        extracted
    }

    fn take(&mut self, owner: Owner) -> VecDeque<T> {
        let place = self.0.iter().position(|(waiting, _)| *waiting == owner);
        place.and_then(|place| self.0.remove(place)).map(|(_, items)| items).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_take_turns_across_rounds() {
        let (busy, other) = (Owner(3), Owner(4));
        let (mut earlier, mut turns) = (Turns::default(), Turns::default());
        (1..=3).for_each(|item| earlier.push(busy, item));
        assert_eq!(earlier.pop(), Some(1));
        turns.push(busy, 4);
        (11..=12).for_each(|item| turns.push(other, item));
        turns.resume(earlier, Some(busy));
        assert_eq!((turns.count(busy), turns.count(other)), (3, 2));
        assert_eq!(std::iter::from_fn(|| turns.pop()).collect::<Vec<_>>(), [11, 2, 12, 3, 4]);
    }
}
