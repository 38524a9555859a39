//! The effects that a process has started and that are not complete yet.

use std::collections::BTreeMap;

use drey_core::Ticket;
use drey_core::log::SegmentId;

use crate::node::disk::DiskOp;

/// An effect that completes at some time.
#[derive(Clone, Copy, Debug)]
pub enum Completion {
    /// A log write with its sync.
    Log(usize, Ticket, DiskOp),
    /// A log write whose sync fails.
    LogFails(usize, Ticket, DiskOp),
    /// The preparation of a log segment.
    Segment(usize, SegmentId, DiskOp),
    /// Another attempt to prepare a log segment.
    Retry(usize, SegmentId),
    /// The first storage job of a shard.
    Job(usize),
    /// A wake-up that a shard asked for.
    Wake(usize),
}

/// The effects in progress, ordered by the time at which they complete.
#[derive(Default)]
pub struct Pending {
    due: BTreeMap<(u64, u64), Completion>,
    count: u64,
}

impl Pending {
    /// Adds an effect.
    pub fn push(&mut self, due_ms: u64, completion: Completion) {
        self.count += 1;
        self.due.insert((due_ms, self.count), completion);
    }

    pub(super) fn pop(&mut self, now_ms: u64) -> Option<Completion> {
        let first = self.due.first_entry()?;
        (first.key().0 <= now_ms).then(|| first.remove())
    }
}
