//! Reads a group's state as a snapshot for another node, chunk by chunk. It reads from a view,
//! which later writes do not change.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::machine::keys::{Generation, StoreRange};
use crate::machine::{Machine, Meta};
use crate::mutation::{Mutation, is_on};
use crate::storage_jobs::SnapshotMeta;
use crate::storage_jobs::chunk::ChunkBuilder;
use crate::store::{Read, StoreError};
use crate::types::GroupId;

/// A snapshot that is being sent.
pub(super) struct SnapshotReader<V> {
    view: V,
    group: GroupId,
    meta: Meta,
    /// The ranges that are not read yet, in the order of keys.
    ranges: VecDeque<StoreRange>,
    chunk: u64,
}

impl<V: Read> SnapshotReader<V> {
    /// Begins a snapshot of `machine`. `view` must show its present state.
    pub(super) fn new(machine: &Machine, view: V) -> SnapshotReader<V> {
        let mut ranges: VecDeque<_> = machine.agreed_ranges().into();
        if is_on(Mutation::SessionsNotInSnapshot) {
            ranges.pop_back();
        }
        SnapshotReader { view, group: machine.group(), meta: machine.meta().clone(), ranges, chunk: 0 }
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
        while let Some((start, end)) = self.ranges.front() {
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
            match next {
                Some(next) => {
                    self.ranges[0].0 = next;
                    return Ok((chunk.finish(false), false));
                }
                None => self.ranges.pop_front(),
            };
        }
        Ok((chunk.finish(true), true))
    }
}
