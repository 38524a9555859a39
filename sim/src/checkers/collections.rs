//! The model of collections: a plain key beside each one lists its elements. Tasks and batches change
//! both together, and other checkers cover plain keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::collection::{Element, Kind};
use drey_core::executor::Waiter;
use drey_core::name::Key;

use super::Violation;

pub const MODEL: &str = "a collection has the elements of its model";
pub const IN_TURN: &str = "blocked clients are served in their order";
pub const WOKEN: &str = "a push wakes the first blocked client";

/// An executor knows a waiter for at least this time, and for at most the longer one, on any clock.
const KNOWN_MS: u64 = Waiter::POLL_MS / 5;
const FORGOTTEN_MS: u64 = 10 * Waiter::POLL_MS;

/// The numbers that stand for an element: its name, and its value or score.
pub type Item = [u32; 2];

pub fn model_key(key: &Key) -> Key {
    Key::new([b"model-of-", &key.as_bytes()[..]].concat()).expect("it is short")
}

pub fn encode(items: &[Item]) -> Bytes {
    items.as_flattened().iter().flat_map(|number| number.to_le_bytes()).collect()
}

pub fn decode(bytes: &[u8]) -> Vec<Item> {
    let numbers: Vec<u32> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    numbers.as_chunks().0.to_vec()
}

/// Returns a string that sorts as its number does. A few of them fill a page.
pub fn string(number: u32) -> Bytes {
    [&number.to_be_bytes()[..], &vec![b'.'; [0, 0, 0, 0, 40, 40, 200, 600][number as usize % 8]]].concat().into()
}

pub fn element(kind: Kind, [name, value]: Item) -> Element {
    match kind {
        Kind::Hash => vec![string(name), string(value)],
        Kind::SortedSet => vec![string(name), value.to_string().into()],
        Kind::Stream => vec![format!("{name}-1").into(), string(name), string(value)],
        _ => vec![string(name)],
    }
}

/// Returns whether these are the elements of a model. Those about a stream's groups do not count.
pub fn agrees(kind: Kind, elements: &[Element], model: &[Item]) -> bool {
    let is_entry = |strings: &&Element| kind != Kind::Stream || strings[0][0].is_ascii_digit();
    elements.iter().filter(is_entry).cloned().eq(model.iter().map(|item| element(kind, *item)))
}

/// The clients that one executor has told to wait for the queue.
#[derive(Default)]
pub struct Blocked {
    /// Each with the time of its last task, and whether it was woken since.
    waiters: BTreeMap<Waiter, (u64, bool)>,
    pub now_ms: u64,
    /// Whether the running round has left a pushed element in the queue.
    pub has_pushed: bool,
    pub violation: Option<Violation>,
}

impl Blocked {
    pub fn waits(&mut self, waiter: Waiter) {
        self.waiters.insert(waiter, (self.now_ms, false));
    }

    /// A waiter takes one of `len` elements.
    pub fn takes(&mut self, waiter: Waiter, len: u64) {
        self.waiters.remove(&waiter);
        self.has_pushed &= len > 1;
        let earlier = self.waiters.range(..waiter).filter(|(_, (seen_ms, _))| self.now_ms < seen_ms + KNOWN_MS);
        if earlier.count() as u64 >= len {
            self.violation =
                Some(Violation::new(IN_TURN, format!("{waiter:?} takes one of {len} before {:?}", self.waiters)));
        }
    }

    pub fn end_round(&mut self, woken: &[Waiter]) -> Result<(), Violation> {
        self.waiters.retain(|waiter, (seen_ms, is_woken)| {
            *is_woken |= woken.contains(waiter);
            self.now_ms < *seen_ms + FORGOTTEN_MS
        });
        match (std::mem::take(&mut self.has_pushed), self.waiters.first_key_value()) {
            (true, Some((first, (seen_ms, false)))) if self.now_ms < seen_ms + KNOWN_MS => {
                Err(Violation::new(WOKEN, format!("{first:?} sleeps")))
            }
            _ => self.violation.take().map_or(Ok(()), Err),
        }
    }
}
