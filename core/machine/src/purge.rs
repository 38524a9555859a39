//! Removes unreachable keys in bounded steps: those of dropped and emptied buckets, replaced
//! generations and unfinished snapshots.
//!
//! The purge is not replicated: each replica purges at its own pace. Replies, snapshots and the
//! state's hash do not depend on it. A step continues where the last one ended, because an engine
//! may have to skip all removed keys before that position. A bucket is removed completely before
//! the next one, even if an older bucket is dropped meanwhile.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::limits::STEP_BYTES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::{Read, StoreError, WriteSet};

use crate::keys::{
    self, Generation, KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_HEAP, KIND_LEASES, KIND_REPLACED, StoreRange,
};
use crate::outlines::first_key;
use crate::state::Machine;

/// An engine may store a very large value in parts, each of which it must remove. That takes about as long as reading
/// this fraction of the value.
const REMOVED_BYTES_PER_READ_BYTE: usize = 32;

/// One step of the purge.
struct Removal {
    writes: WriteSet,
    keys_max: usize,
    /// How much it has read, and the equivalent of what it has removed.
    bytes: usize,
}

impl Removal {
    fn is_full(&self) -> bool {
        self.writes.changes.len() >= self.keys_max || self.bytes >= STEP_BYTES_MAX
    }

    /// Removes the keys of a range until the step is full. Returns the key at which to continue, if any are left.
    fn remove(&mut self, reader: &dyn Read, start: Vec<u8>, end: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut next = None;
        if start.as_slice() >= end {
            return Ok(None);
        }
        reader.scan_outlines(&start, end, false, &mut |key, record| {
            if self.is_full() {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            self.bytes += key.len() + record.start.len() + record.len / REMOVED_BYTES_PER_READ_BYTE;
            self.writes.changes.insert(Bytes::copy_from_slice(key), None);
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }
}

impl Machine {
    /// Returns whether there are keys to purge.
    pub fn needs_purge(&self) -> bool {
        self.purge.sweep.is_some() || !self.dropped.is_empty()
    }

    /// Returns the removal of about `limit` keys, or of fewer large ones. `staging` is a generation that is being written
    /// and must stay. [`Machine::needs_purge`] returns whether more keys are left.
    pub fn purge(&mut self, reader: &dyn Read, limit: usize, staging: Option<u32>) -> Result<WriteSet, StoreError> {
        let mut removal = Removal { writes: WriteSet::default(), keys_max: limit, bytes: 0 };
        if let Some(from) = self.purge.sweep.take() {
            for (start, end) in self.garbage_ranges(staging) {
                if let Some(next) = removal.remove(reader, start.max(from.clone()), &end)? {
                    self.purge.sweep = Some(next);
                    return Ok(removal.writes);
                }
            }
        }
        while !removal.is_full()
            && let Some((created, from)) = self.next_dropped()
        {
            let generation = self.generation();
            for kind in [KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_REPLACED, KIND_LEASES, KIND_HEAP] {
                let (start, end) = generation.numbered_range(kind, created);
                if let Some(next) = removal.remove(reader, start.max(from.clone()), &end)? {
                    self.purge.bucket = Some((created, next));
                    return Ok(removal.writes);
                }
            }
            removal.writes.changes.insert(generation.dropped(created), None);
            self.dropped.remove(&created);
        }
        Ok(removal.writes)
    }

    /// Returns the data version of the bucket to remove now, and the key at which to begin.
    fn next_dropped(&mut self) -> Option<(Version, Vec<u8>)> {
        let &first = self.dropped.first()?;
        match self.purge.bucket.take() {
            Some((_, from)) if is_on(Mutation::PurgeSkipsBucket) => Some((first, from)),
            Some(unfinished) => Some(unfinished),
            None => Some((first, Vec::new())),
        }
    }

    /// Returns the first key of the group that belongs neither to the state nor to what a purge
    /// will remove. `staging` is a generation that is being written. For tests and the simulator:
    /// it reads every range between those of the state.
    pub fn stray_key(&self, reader: &dyn Read, staging: Option<u32>) -> Result<Option<Bytes>, StoreError> {
        if self.needs_purge() {
            return Ok(None);
        }
        let mut used = self.agreed_ranges();
        used.extend(staging.map(|number| Generation::new(self.group, number).range()));
        used.sort();
        let (mut start, end) = keys::group_range(self.group);
        used.push((end.clone(), end));
        let mut stray = None;
        for (next, after) in used {
            if stray.is_none() && start < next {
                stray = first_key(reader, &start, &next, false)?;
            }
            start = after;
        }
        Ok(stray.or(self.stray_page(reader)?))
    }

    /// Lets the next purge look for replaced generations.
    pub fn sweep_again(&mut self) {
        self.purge.sweep = Some(Vec::new());
    }

    /// Checks whether a snapshot installation or a restart left keys to purge. This costs one short
    /// read for each range.
    pub(crate) fn find_leftovers(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        for (start, end) in self.garbage_ranges(None) {
            if first_key(reader, &start, &end, false)?.is_some() {
                self.purge.sweep = Some(Vec::new());
            }
        }
        Ok(())
    }

    /// Returns the number of an unused generation, into which a snapshot can be written.
    pub fn free_generation(&self, reader: &dyn Read) -> Result<u32, StoreError> {
        let (start, end) = keys::group_range(self.group);
        let stored = first_key(reader, &start, &end, true)?.and_then(|key| keys::generation_of(&key));
        let last = self.generation_number().max(stored.unwrap_or_default());
        last.checked_add(1).ok_or_else(|| StoreError::Failed(format!("group {} has no generation left", self.group)))
    }

    /// Returns the ranges of the group's keys outside of the present generation and of `staging`,
    /// in order.
    fn garbage_ranges(&self, staging: Option<u32>) -> Vec<StoreRange> {
        let (mut start, end) = keys::group_range(self.group);
        let mut kept = vec![self.generation_number()];
        kept.extend(staging);
        kept.sort();
        let mut ranges = Vec::with_capacity(kept.len() + 1);
        for number in kept {
            let (kept_start, kept_end) = Generation::new(self.group, number).range();
            ranges.push((start, kept_start));
            start = kept_end;
        }
        ranges.push((start, end));
        ranges
    }
}
