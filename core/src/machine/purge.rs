//! Removes unreachable keys in bounded steps: those of dropped and emptied buckets, replaced
//! generations and unfinished snapshots.
//!
//! The purge is not replicated: each replica purges at its own pace. Replies, snapshots and the
//! state's hash do not depend on it. A step continues where the last one ended, because an engine
//! may have to skip all removed keys before that position. A bucket is removed completely before
//! the next one, even if an older bucket is dropped meanwhile.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::machine::keys::{
    self, Generation, KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_HEAP, KIND_LEASES, KIND_REPLACED, StoreRange,
};
use crate::machine::state::Machine;
use crate::mutation::{Mutation, is_on};
use crate::sorted::IndirectSort;
use crate::store::{Read, StoreError, WriteSet};
use crate::types::Version;

impl Machine {
    /// Returns whether there are keys to purge.
    pub fn needs_purge(&self) -> bool {
        self.purge.sweep.is_some() || !self.dropped.is_empty()
    }

    /// Returns the removal of about `limit` keys. `staging` is a generation that is being written
    /// and must stay. [`Machine::needs_purge`] returns whether more keys are left.
    pub(crate) fn purge(
        &mut self,
        reader: &dyn Read,
        limit: usize,
        staging: Option<u32>,
    ) -> Result<WriteSet, StoreError> {
        let mut writes = WriteSet::default();
        if let Some(from) = self.purge.sweep.take() {
            for (start, end) in self.garbage_ranges(staging) {
                if let Some(next) = remove(reader, start.max(from.clone()), &end, limit, &mut writes)? {
                    self.purge.sweep = Some(next);
                    return Ok(writes);
                }
            }
        }
        while writes.changes.len() < limit
            && let Some((created, from)) = self.next_dropped()
        {
            let generation = self.generation();
            for kind in [KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_REPLACED, KIND_LEASES, KIND_HEAP] {
                let (start, end) = generation.numbered_range(kind, created);
                if let Some(next) = remove(reader, start.max(from.clone()), &end, limit, &mut writes)? {
                    self.purge.bucket = Some((created, next));
                    return Ok(writes);
                }
            }
            writes.changes.insert(generation.dropped(created), None);
            self.dropped.remove(&created);
        }
        Ok(writes)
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
    pub(crate) fn stray_key(&self, reader: &dyn Read, staging: Option<u32>) -> Result<Option<Bytes>, StoreError> {
        if self.needs_purge() {
            return Ok(None);
        }
        let mut used = self.agreed_ranges();
        used.extend(staging.map(|number| Generation::new(self.group, number).range()));
        used.indirect_sort();
        let (mut start, end) = keys::group_range(self.group);
        used.push((end.clone(), end));
        let mut stray = None;
        for (next, after) in used {
            if stray.is_none() && start < next {
                reader.scan(&start, &next, false, &mut |key, _| {
                    stray = Some(key);
                    ControlFlow::Break(())
                })?;
            }
            start = after;
        }
        Ok(stray.or(self.stray_page(reader)?))
    }

    /// Lets the next purge look for replaced generations.
    pub(crate) fn sweep_again(&mut self) {
        self.purge.sweep = Some(Vec::new());
    }

    /// Checks whether a snapshot installation or a restart left keys to purge. This costs one short
    /// read for each range.
    pub(super) fn find_leftovers(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        for (start, end) in self.garbage_ranges(None) {
            reader.scan(&start, &end, false, &mut |_, _| {
                self.purge.sweep = Some(Vec::new());
                ControlFlow::Break(())
            })?;
        }
        Ok(())
    }

    /// Returns the number of an unused generation, into which a snapshot can be written.
    pub(crate) fn free_generation(&self, reader: &dyn Read) -> Result<u32, StoreError> {
        let (start, end) = keys::group_range(self.group);
        let mut last = self.generation_number();
        reader.scan(&start, &end, true, &mut |key, _| {
            last = last.max(keys::generation_of(&key).unwrap_or_default());
            ControlFlow::Break(())
        })?;
        last.checked_add(1).ok_or_else(|| StoreError::Failed(format!("group {} has no generation left", self.group)))
    }

    /// Returns the ranges of the group's keys outside of the present generation and of `staging`,
    /// in order.
    fn garbage_ranges(&self, staging: Option<u32>) -> Vec<StoreRange> {
        let (mut start, end) = keys::group_range(self.group);
        let mut kept = vec![self.generation_number()];
        kept.extend(staging);
        kept.indirect_sort();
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

/// Removes the keys of a range until the write set has `limit` changes. Returns the key at which to
/// continue, if any are left.
fn remove(
    reader: &dyn Read,
    start: Vec<u8>,
    end: &[u8],
    limit: usize,
    writes: &mut WriteSet,
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut next = None;
    if start.as_slice() >= end {
        return Ok(None);
    }
    reader.scan(&start, end, false, &mut |key, _| {
        if writes.changes.len() >= limit {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        writes.changes.insert(key, None);
        ControlFlow::Continue(())
    })?;
    Ok(next)
}
