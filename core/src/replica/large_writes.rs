//! The write that a leader proposes in [pieces](drey_machine::pieces), and those that wait behind it.
//!
//! Only a few pieces are under way at a time, so heartbeats and the writes of other buckets go between
//! them. The writes of one bucket keep the order in which they were accepted: a round relies on that.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};

use drey_machine::entry::put_command_head;
use drey_machine::pieces::Piece;
use drey_types::LogIndex;
use drey_types::encoding::writes::portions::Portions;
use drey_types::knobs::Knob;
use drey_types::name::BucketName;
use drey_types::operation::{Command, Write};

use crate::replica::proposals::{Accepted, Waiter};

/// The most pieces that are proposed and not applied.
const PIECES_UNDER_WAY_MAX: usize = 32;

/// The size of those that are not committed. Other writes wait behind these, in the log and on the links.
const UNCOMMITTED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct LargeWrites {
    current: Option<LargeWrite>,
    held: Vec<Accepted<'static>>,
    /// The size of the current write and of those that are held.
    pub bytes: usize,
    /// Their buckets.
    buckets: BTreeSet<BucketName>,
    under_way: VecDeque<LogIndex>,
}

struct LargeWrite {
    bytes: Portions,
    waiter: Waiter,
    stamp_ms: Option<u64>,
}

fn buckets_of(command: &Command) -> impl Iterator<Item = &BucketName> {
    let other = if let Write::RenameBucket { to, .. } = &command.write { Some(to) } else { None };
    other.into_iter().chain([&command.bucket])
}

impl LargeWrites {
    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none()
    }

    /// Returns whether a write of this bucket is not proposed yet.
    pub(super) fn has(&self, bucket: &BucketName) -> bool {
        self.buckets.contains(bucket)
    }

    /// Returns whether even a small write must wait here.
    pub(super) fn holds_up(&self, command: &Command) -> bool {
        !self.is_idle() && buckets_of(command).any(|bucket| self.has(bucket))
    }

    /// Returns the time at which the current write takes effect, if it has one of its own. Other
    /// entries wait meanwhile, because they would move the clock. Only changes of the members do not wait.
    pub(super) fn stamp_ms(&self) -> Option<u64> {
        self.current.as_ref()?.stamp_ms
    }

    /// Takes a write that is large, or that [must wait](LargeWrites::holds_up). One that waits
    /// loses its own time.
    pub(super) fn push(&mut self, write: Accepted, stamp_ms: Option<u64>) {
        let bytes = write.bytes_in_entry();
        let Accepted { command, cost, receipts, waiter } = write;
        self.bytes += bytes;
        self.buckets.extend(buckets_of(&command).cloned());
        if self.current.is_some() {
            return self.held.push(Accepted { command, cost, receipts: Cow::Owned(receipts.into_owned()), waiter });
        }
        let mut head = Vec::new();
        put_command_head(bytes, &receipts, &mut head);
        self.current = Some(LargeWrite { bytes: Portions::of_command(head, command.into(), bytes), waiter, stamp_ms });
    }

    /// Returns the next piece, unless too many are under way.
    pub(super) fn next_piece(&mut self, bytes_max: usize, committed: LogIndex, applied: LogIndex) -> Option<Piece> {
        let write = &mut self.current.as_mut()?.bytes;
        self.under_way.retain(|index| *index > applied);
        let uncommitted = self.under_way.iter().filter(|index| **index > committed).count();
        if self.under_way.len() >= Knob::PiecesUnderWay.or(PIECES_UNDER_WAY_MAX)
            || uncommitted * bytes_max >= UNCOMMITTED_BYTES_MAX
        {
            return None;
        }
        let bytes = write.peek(bytes_max);
        Some(Piece { offset: write.offset() as u32, is_last: write.offset() + bytes.len() == write.len(), bytes })
    }

    /// Notes that Raft has taken that piece. After the last one, returns the write's requester, and the
    /// writes that were held.
    pub(super) fn proposed(&mut self, piece: &Piece, index: LogIndex) -> Option<(Waiter, Vec<Accepted<'static>>)> {
        assert!(self.under_way.back() < Some(&index), "pieces are proposed in order");
        self.under_way.push_back(index);
        self.current.as_mut()?.bytes.advance(piece.bytes.len());
        let waiter = self.current.take_if(|_| piece.is_last)?.waiter;
        (self.bytes, self.buckets) = Default::default();
        Some((waiter, std::mem::take(&mut self.held)))
    }

    /// Returns the requesters of all writes. None of these can be applied, since each lacks its last piece.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = Waiter> + use<> {
        let LargeWrites { current, held, .. } = std::mem::take(self);
        current.map(|write| write.waiter).into_iter().chain(held.into_iter().map(|held| held.waiter))
    }
}
