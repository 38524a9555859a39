//! Reads a group's state as a snapshot for another node, chunk by chunk. It reads from a view,
//! which later writes do not change.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::machine::keys::{Generation, StoreRange};
use crate::machine::{Machine, Meta};
use crate::mutation::{Mutation, is_on};
use crate::shipping::Base;
use crate::storage_jobs::chunk::ChunkBuilder;
use crate::storage_jobs::{SnapshotMeta, StorageWorker};
use crate::store::{Read, Store, StoreError};
use crate::types::GroupId;

/// A snapshot can be read again from each chunk whose number is a multiple of this. Each such mark
/// keeps one key in memory.
pub(crate) const CHUNKS_PER_MARK: u64 = 32;

/// A snapshot that is being sent.
pub(super) struct SnapshotReader<V> {
    view: V,
    group: GroupId,
    meta: Meta,
    /// The ranges to read, in the order of keys.
    ranges: Vec<StoreRange>,
    chunk: u64,
    /// Where that chunk begins.
    next: Position,
    marks: Vec<Position>,
}

/// The number of a range, and the first unread key in it. None: its start.
#[derive(Clone, Default)]
struct Position {
    range: usize,
    key: Option<Vec<u8>>,
}

impl<S: Store> StorageWorker<S> {
    /// Opens a view of a group for a continuous backup. There is none during a long job of the group.
    #[doc(hidden)]
    pub fn base(&self, group: GroupId) -> Option<Base> {
        let machine = self.machines.get(&group).filter(|machine| !self.is_broken && !machine.is_lost())?;
        let mut reader = SnapshotReader::new(machine, self.store.view());
        Some(Base { position: machine.position(), next_part: Box::new(move |bytes_max| reader.read(bytes_max)) })
    }
}

impl<V: Read> SnapshotReader<V> {
    /// Begins a snapshot of `machine`. `view` must show its present state.
    pub(super) fn new(machine: &Machine, view: V) -> SnapshotReader<V> {
        let mut ranges = machine.agreed_ranges();
        if is_on(Mutation::SessionsNotInSnapshot) {
            ranges.pop();
        }
        let meta = machine.meta().clone();
        SnapshotReader {
            view,
            group: machine.group(),
            meta,
            ranges,
            chunk: 0,
            next: Position::default(),
            marks: Vec::new(),
        }
    }

    /// Goes back to a chunk that was read before, and has a mark.
    pub(super) fn rewind(&mut self, chunk: u64) {
        assert!(chunk.is_multiple_of(CHUNKS_PER_MARK) && chunk < self.chunk, "only a mark can be returned to");
        let mark = (chunk / CHUNKS_PER_MARK) as usize;
        self.next = self.marks[mark].clone();
        self.marks.truncate(mark);
        self.chunk = chunk;
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { index: self.meta.applied, term: self.meta.term, configuration: self.meta.configuration.clone() }
    }

    /// Returns the next chunk, and whether it is the last. It has about `bytes_max` bytes, and at
    /// least one record if any are left.
    pub(super) fn read(&mut self, bytes_max: usize) -> Result<(Bytes, bool), StoreError> {
        let mut chunk = ChunkBuilder::new(self.group, &self.meta, self.chunk, bytes_max);
        if self.chunk.is_multiple_of(CHUNKS_PER_MARK) {
            self.marks.push(self.next.clone());
        }
        self.chunk += 1;
        let mut records = 0;
        let generation = Generation::new(self.group, self.meta.generation);
        while let Some((start, end)) = self.ranges.get(self.next.range) {
            let start = self.next.key.as_ref().unwrap_or(start);
            let mut next = None;
            self.view.scan_borrowed(start, end, false, &mut |key, value| {
                let suffix = generation.suffix(key);
                if records > 0 && chunk.len() + suffix.len() + value.len() > bytes_max {
                    next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                chunk.push(suffix, value);
                records += 1;
                ControlFlow::Continue(())
            })?;
            self.next.key = next;
            if self.next.key.is_some() {
                return Ok((chunk.finish(false), false));
            }
            self.next.range += 1;
        }
        Ok((chunk.finish(true), true))
    }
}
