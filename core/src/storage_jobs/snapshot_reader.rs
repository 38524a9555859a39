//! Reads a group's state as a snapshot for another node, chunk by chunk. It reads from a view,
//! which later writes do not change.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_machine::keys::{Generation, StoreRange};
use drey_machine::{Machine, Meta};
use drey_types::GroupId;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::{Read, Store, StoreError};

use crate::copies::ChunkStart;
use crate::shipping::Base;
use crate::storage_jobs::chunk::ChunkBuilder;
use crate::storage_jobs::{SnapshotMeta, StorageWorker};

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
}

/// The number of a range, and the first unread key in it. None: its start.
#[derive(Default)]
struct Position {
    range: usize,
    key: Option<Vec<u8>>,
}

impl<S: Store> StorageWorker<S> {
    /// Opens a view of a group for a continuous backup. There is none during a long job of the group.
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
        SnapshotReader { view, group: machine.group(), meta, ranges, chunk: 0, next: Position::default() }
    }

    /// Continues at another place, which may be the end of a chunk that another replica has read.
    pub(super) fn seek(&mut self, start: &ChunkStart) {
        let key = [&Generation::new(self.group, self.meta.generation).key(&start.after_key)[..], &[0]].concat();
        let range = self.ranges.iter().take_while(|(_, end)| *end <= key).count();
        self.next = Position { range, key: self.ranges.get(range).map(|(first, _)| key.max(first.clone())) };
        self.chunk = start.chunk;
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { index: self.meta.applied, term: self.meta.term, configuration: self.meta.configuration.clone() }
    }

    /// Returns the next chunk, and whether it is the last. It has about `bytes_max` bytes, and at
    /// least one record if any are left.
    pub(super) fn read(&mut self, bytes_max: usize) -> Result<(Bytes, bool), StoreError> {
        let mut chunk = ChunkBuilder::new(self.group, &self.meta, self.chunk, bytes_max);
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
