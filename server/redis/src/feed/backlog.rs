//! The batches of events that wait for their listeners. The oldest make room for new ones, so a slow client loses
//! its own events, and delays nobody.

use std::collections::BTreeMap;

use super::Event;

/// About the memory of a batch without its events, and that of its place in the inbox of a listener.
const BATCH_BYTES: usize = 128;
const LISTENER_BYTES: usize = 16;

pub(super) struct Backlog {
    batches: BTreeMap<u64, Batch>,
    last: u64,
    bytes: usize,
    bytes_max: usize,
    /// One write can change more keys than fit. The last such batch does not count.
    oversized: Option<u64>,
}

struct Batch {
    events: Box<[Event]>,
    counted_bytes: usize,
    listeners: usize,
}

impl Backlog {
    pub(super) fn new(bytes_max: usize) -> Backlog {
        Backlog { batches: BTreeMap::new(), last: 0, bytes: 0, bytes_max, oversized: None }
    }

    /// Keeps events until so many listeners have released them. Returns the number of the batch, if it has any.
    pub(super) fn push(&mut self, events: Vec<Event>, listeners: usize) -> Option<u64> {
        if listeners == 0 {
            return None;
        }
        self.last += 1;
        let mut counted_bytes =
            BATCH_BYTES + listeners * LISTENER_BYTES + events.iter().map(Event::bytes).sum::<usize>();
        if counted_bytes > self.bytes_max / 2 {
            counted_bytes = 0;
            self.oversized.replace(self.last).and_then(|former| self.batches.remove(&former));
        }
        self.bytes += counted_bytes;
        while self.bytes > self.bytes_max {
            let (_, oldest) = self
                .batches
                .extract_if(.., |_, batch| batch.counted_bytes > 0)
                .next()
                .expect("the new batch fits alone");
            self.bytes -= oldest.counted_bytes;
        }
        self.batches.insert(self.last, Batch { events: events.into(), counted_bytes, listeners });
        Some(self.last)
    }

    /// Returns whether these events would take the place of an oversized batch that a listener still needs.
    pub(super) fn would_displace(&self, events: &[Event]) -> bool {
        self.oversized.is_some_and(|batch| self.batches.contains_key(&batch))
            && events.iter().map(Event::bytes).sum::<usize>() > self.bytes_max / 2
    }

    pub(super) fn events(&self, number: u64) -> Option<&[Event]> {
        self.batches.get(&number).map(|batch| &*batch.events)
    }

    /// Notes that a listener no longer needs a batch.
    pub(super) fn release(&mut self, number: u64) {
        let Some(batch) = self.batches.get_mut(&number) else { return };
        batch.listeners -= 1;
        if batch.listeners == 0 {
            self.bytes -= batch.counted_bytes;
            self.batches.remove(&number);
        }
    }
}

#[cfg(test)]
mod tests {
    use drey_core::Version;

    use super::*;

    #[test]
    fn the_oldest_batches_make_room_and_one_may_be_oversized() {
        let mut backlog = Backlog::new(10_000);
        let mut kept_after = |key_bytes: usize| {
            backlog.push(vec![Event { version: Version(1), name: "del".into(), key: vec![0; key_bytes].into() }], 2);
            Vec::from_iter(backlog.batches.keys().copied())
        };
        assert_eq!(kept_after(4_000), [1]);
        assert_eq!(kept_after(50_000), [1, 2]);
        assert_eq!(kept_after(4_000), [1, 2, 3]);
        assert_eq!(kept_after(50_000), [1, 3, 4]);
        assert_eq!(kept_after(4_000), [3, 4, 5]);
        (1..=5).for_each(|batch| backlog.release(batch));
        assert_eq!(backlog.batches.len(), 3);
        (1..=5).for_each(|batch| backlog.release(batch));
        assert_eq!((backlog.batches.len(), backlog.bytes), (0, 0));
    }
}
