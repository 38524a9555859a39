//! The blocks of a group's [spool](crate::copies). They have the entries up to the beginning of the
//! log, without a gap. Only their places are in memory.

use std::collections::{BTreeMap, VecDeque};

use drey_types::{GroupId, LogIndex, Term, Ticket};

use crate::copies::{SpoolBlock, SpoolJob};
use crate::log::LogEntry;
use crate::raft::ENTRY_OVERHEAD_BYTES;
use crate::replica::Turn;

/// The blocks, in the order of their entries and of their tickets.
#[derive(Default)]
pub(super) struct Spool {
    blocks: VecDeque<Block>,
    /// The size of all blocks that were ever added.
    added_bytes: u64,
}

/// The place of a block.
#[derive(Clone, Copy)]
pub(super) struct Block {
    pub ticket: Ticket,
    /// The entry before its first one.
    pub after: (LogIndex, Term),
    last: LogIndex,
    /// The size of all blocks before it.
    offset_bytes: u64,
    pub is_written: bool,
}

/// The blocks of all groups of a shard that are being written. They hold memory even if their spool has ended.
#[derive(Default)]
pub(crate) struct UnwrittenBlocks {
    /// The size of each, and since when it waits, in ms.
    blocks: BTreeMap<Ticket, (u64, u64)>,
    bytes: u64,
}

impl UnwrittenBlocks {
    fn insert(&mut self, ticket: Ticket, bytes: u64, now_ms: u64) {
        self.blocks.insert(ticket, (bytes, now_ms));
        self.bytes += bytes;
    }

    pub(crate) fn remove(&mut self, ticket: Ticket) {
        self.bytes -= self.blocks.remove(&ticket).map_or(0, |(bytes, _)| bytes);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Since when the oldest one waits, in ms.
    pub(super) fn since_ms(&self) -> Option<u64> {
        self.blocks.first_key_value().map(|(_, (_, since_ms))| *since_ms)
    }
}

impl Spool {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// The entry before the first one.
    pub(super) fn start(&self) -> Option<LogIndex> {
        self.blocks.front().map(|block| block.after.0)
    }

    /// Adds the entries that follow `after`, in blocks that each fit into an append.
    pub(super) fn add(
        &mut self,
        group: GroupId,
        mut after: (LogIndex, Term),
        mut entries: &[LogEntry],
        turn: &mut Turn,
    ) {
        assert!(self.blocks.back().is_none_or(|block| block.last == after.0), "the spool has no gap");
        while !entries.is_empty() {
            let (count, bytes) = fitting(entries, turn.config.transfer.append_bytes_max);
            let (block, rest) = entries.split_at(count);
            let last = &block[count - 1];
            let ticket = turn.ticket();
            self.blocks.push_back(Block {
                ticket,
                after,
                last: last.index,
                offset_bytes: self.added_bytes,
                is_written: false,
            });
            turn.transfers.unwritten.insert(ticket, bytes, turn.now.mono_ms);
            turn.transfers.outputs.jobs.push(SpoolJob::Write(ticket, SpoolBlock::new(group, block.to_vec())));
            self.added_bytes += bytes;
            after = (last.index, last.term);
            entries = rest;
        }
    }

    /// Deletes the blocks that have no entry after `index`. One that is being written is deleted
    /// when that has ended.
    pub(super) fn release(&mut self, index: LogIndex, turn: &mut Turn) {
        while let Some(block) = self.blocks.pop_front_if(|block| block.last <= index) {
            turn.transfers.outputs.jobs.extend(block.is_written.then_some(SpoolJob::Delete(block.ticket)));
        }
    }

    /// Notes that a block is written. Returns whether it belongs to this spool.
    pub(super) fn written(&mut self, ticket: Ticket) -> bool {
        self.place_of(ticket).map(|place| self.blocks[place].is_written = true).is_some()
    }

    /// Returns the block with this ticket.
    pub(super) fn block(&self, ticket: Ticket) -> Option<Block> {
        self.place_of(ticket).map(|place| self.blocks[place])
    }

    /// Returns the block with the entry after `index`.
    pub(super) fn block_after(&self, index: LogIndex) -> Option<Block> {
        self.blocks.get(self.place_after(index)).filter(|block| block.after.0 <= index).copied()
    }

    /// The number of blocks that end after `index`, and not after `last`.
    pub(super) fn blocks_between(&self, index: LogIndex, last: LogIndex) -> usize {
        self.place_after(last).saturating_sub(self.place_after(index))
    }

    /// The size of the blocks with entries after `index`.
    pub(super) fn bytes_after(&self, index: LogIndex) -> u64 {
        self.blocks.get(self.place_after(index)).map_or(0, |block| self.added_bytes - block.offset_bytes)
    }

    fn place_of(&self, ticket: Ticket) -> Option<usize> {
        self.blocks.binary_search_by_key(&ticket, |block| block.ticket).ok()
    }

    fn place_after(&self, index: LogIndex) -> usize {
        self.blocks.partition_point(|block| block.last <= index)
    }
}

/// Returns the number and the size of the first entries that fit into `bytes_max`. The first one
/// always does.
fn fitting(entries: &[LogEntry], bytes_max: u64) -> (usize, u64) {
    let mut bytes = 0;
    for (count, entry) in entries.iter().enumerate() {
        let more = bytes + entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
        if count > 0 && more > bytes_max {
            return (count, bytes);
        }
        bytes = more;
    }
    (entries.len(), bytes)
}
