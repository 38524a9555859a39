//! Keeps the latest log lines and calls of all members, ordered by time.

use std::collections::VecDeque;

use bytes::Bytes;
use drey_client::proto::TailItem;

use crate::live::event_stream::{MemberUpdate, StreamUpdate};

/// The most events that are kept.
const EVENTS_MAX: usize = 2_000;

/// A log line or a call of a member.
#[derive(Clone, Debug)]
pub(super) struct Event {
    /// A unique number, in the order in which the events arrived.
    number: u64,
    pub(super) member: String,
    pub(super) item: TailItem,
}

impl Event {
    pub(super) fn id(&self) -> Bytes {
        self.number.to_be_bytes().to_vec().into()
    }
}

/// The events since the view was opened.
#[derive(Debug, Default)]
pub(super) struct Events {
    events: VecDeque<Event>,
    next: u64,
    /// How many events were dropped because there were too many.
    pub(super) dropped: u64,
    /// Why a member cannot be watched at the moment.
    pub(super) error: Option<String>,
}

impl Events {
    /// Adds the events of an update. If the list is full, it drops the oldest events, or the new
    /// ones while the user reads older ones (`is_read`).
    pub(super) fn add(&mut self, MemberUpdate { member, update }: MemberUpdate, is_read: bool) {
        match update {
            StreamUpdate::Dropped(count) => self.dropped += count,
            StreamUpdate::Lost(error) => self.error = Some(format!("{member}: {}", error.message)),
            StreamUpdate::Items(items) => {
                self.error = None;
                let free = if is_read { EVENTS_MAX.saturating_sub(self.events.len()) } else { items.len() };
                self.dropped += items.len().saturating_sub(free) as u64;
                items.into_iter().take(free).for_each(|item| self.add_item(member.clone(), item));
            }
        }
    }

    fn add_item(&mut self, member: String, item: TailItem) {
        let later = self.events.iter().rev().take_while(|event| event.item.at_ms > item.at_ms).count();
        self.events.insert(self.events.len() - later, Event { number: self.next, member, item });
        self.next += 1;
        if self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Event> {
        self.events.iter()
    }

    pub(super) fn get(&self, id: &Bytes) -> Option<&Event> {
        self.events.iter().find(|event| event.id() == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_all_members_are_ordered_by_time() {
        let mut events = Events::default();
        let update = |member: &str, times: &[u64]| MemberUpdate {
            member: member.to_owned(),
            update: StreamUpdate::Items(times.iter().map(|at_ms| TailItem { at_ms: *at_ms, item: None }).collect()),
        };
        events.add(update("n1", &[1, 5, 9]), false);
        events.add(update("n2", &[2, 5, 10]), true);
        let order: Vec<_> = events.iter().map(|event| (event.item.at_ms, event.member.as_str())).collect();
        assert_eq!(order, [(1, "n1"), (2, "n2"), (5, "n1"), (5, "n2"), (9, "n1"), (10, "n2")]);
        events.add(update("n1", &vec![11; EVENTS_MAX]), false);
        assert_eq!((events.iter().count(), events.iter().next().unwrap().item.at_ms), (EVENTS_MAX, 11));
        events.add(update("n1", &[12; 3]), true);
        assert_eq!((events.iter().last().unwrap().item.at_ms, events.dropped), (11, 3));
    }
}
