//! Removes old changes in bounded steps, oldest first.
//!
//! Each entry does one step, by its own stamp, so all replicas remove the same records at the same
//! index. While records are due, the leader proposes stamps. A step reads only what it removes.

use std::ops::ControlFlow;

use drey_types::format::FORMAT_WITH_STEP_BYTES;
use drey_types::knobs::Knob;
use drey_types::limits::{HISTORY_PER_BOUND, HISTORY_WRITE_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::replay::Kind;
use drey_types::store::StoreError;

use super::changes::visit_changes;
use super::records::HistoryKeys;
use super::{History, Mark};
use crate::applier::Applier;
use crate::choices::{self, Choice};

/// About how many keys of the store are collected before they are removed.
const KEYS_PER_SCAN: usize = 512;
/// A full history that yields may give up one further change for so many bytes that an entry has added to it. So a
/// large value can push out many small ones, up to a limit for each entry.
const BYTES_PER_YIELDED_CHANGE: usize = 16;
const YIELDED_CHANGES_MAX: usize = 65_536;
/// A step ends after replaced values of this size, because an engine removes a very large one in many parts. It is
/// twice as much as a write can add.
const REMOVED_BYTES_MAX: u64 = 2 * HISTORY_WRITE_BYTES_MAX;

impl Applier<'_> {
    /// Removes about `limit` changes that are due, and those that a full history gives up.
    pub(crate) fn compact_histories(&mut self, mut limit: usize) -> Result<(), StoreError> {
        let clock_ms = self.machine.clock_ms();
        let yields = |name: &&BucketName| self.machine.buckets.histories.get(*name).is_some_and(History::yields);
        let yielding: Vec<BucketName> = self.recorder.changed_names().filter(yields).cloned().collect();
        self.write_histories();
        // Only a change can fill a history, so a full one needs no place in the schedule.
        let yielded_max = limit + (self.recorder.bytes as usize / BYTES_PER_YIELDED_CHANGE).min(YIELDED_CHANGES_MAX);
        for name in yielding {
            if self.excess_bytes(&name) > 0 {
                self.compact_history(&name, yielded_max)?;
            }
        }
        while limit > 0 {
            let Some(name) = self.schedule().due_compaction(clock_ms) else { break };
            limit = limit.saturating_sub(self.compact_history(&name, limit)?.max(1));
        }
        self.write_histories();
        Ok(())
    }

    /// Returns by how much a history that yields exceeds its limit. The keys that an emptying has removed are not
    /// counted by all replicas alike, so they are taken to have the maximum size.
    fn excess_bytes(&self, name: &BucketName) -> u64 {
        let history = &self.machine.buckets.histories[name];
        match self.machine.bucket(name).ok().and_then(|bucket| bucket.max_bytes) {
            Some(max_bytes) if history.yields() && history.replaying.is_none() => {
                let emptied_bytes = max_bytes.saturating_mul(history.emptyings.len() as u64);
                history.bytes.saturating_add(emptied_bytes).saturating_sub(max_bytes.saturating_mul(HISTORY_PER_BOUND))
            }
            _ => 0,
        }
    }

    /// Returns how much of the limit it has used up.
    fn compact_history(&mut self, name: &BucketName, limit: usize) -> Result<usize, StoreError> {
        let clock_ms = self.machine.clock_ms();
        let keys = HistoryKeys::new(self.machine.generation(), self.machine.buckets.histories[name].id);
        let (mut count, mut bytes) = (0, 0);
        let bytes_max = if self.format >= FORMAT_WITH_STEP_BYTES { REMOVED_BYTES_MAX } else { u64::MAX };
        let mut excess_bytes = self.excess_bytes(name);
        let max_bytes = self.machine.bucket(name).ok().and_then(|bucket| bucket.max_bytes).unwrap_or(0);
        let (mut aged, mut oldest) = (None, None);
        let mut next = Some(self.machine.buckets.histories[name].oldest.unwrap_or_default());
        while let Some(from) = next.take() {
            let history = &self.machine.buckets.histories[name];
            let is_too_old = |last: Mark| last.clock_ms.saturating_add(history.keep_ms) <= clock_ms;
            let mut garbage = Vec::new();
            visit_changes(self, keys, from.position, &mut |last, changes| {
                let is_full = count >= limit || bytes >= bytes_max;
                if is_full || !(history.is_compacted(last) || is_too_old(last) || excess_bytes > 0) {
                    oldest = Some(last);
                    return ControlFlow::Break(());
                }
                if garbage.len() >= Knob::CompactionScanKeys.or(KEYS_PER_SCAN) {
                    next = Some(last);
                    return ControlFlow::Break(());
                }
                aged = Some(last).filter(|last| !history.is_compacted(*last));
                count += changes.len();
                garbage.push(keys.changes(last.position).into());
                for change in changes {
                    bytes += change.bytes();
                    let freed_bytes = if change.kind == Kind::Clear { max_bytes } else { change.bytes() };
                    excess_bytes = excess_bytes.saturating_sub(freed_bytes);
                    garbage.extend(change.replaced_bytes.map(|_| keys.replaced(&change)));
                }
                ControlFlow::Continue(())
            })?;
            garbage.into_iter().for_each(|key| self.put_record(key, None));
        }
        choices::note(|| Choice::ChangesForgotten(name.clone(), count));
        let history = self.history_mut(name);
        (history.oldest, history.bytes) = (oldest, history.bytes.saturating_sub(bytes));
        if let Some(Mark { position, clock_ms }) = aged {
            (history.first, history.first_ms) = (position.version, clock_ms);
            history.first_change = position.version.next();
        }
        debug_assert!(history.first <= history.version(), "the current state stays readable");
        self.purge_emptied(name);
        Ok(if bytes >= bytes_max { limit } else { count })
    }

    /// Leaves the keys of a bucket to the purge that it lost at once, before its first kept change.
    pub(crate) fn purge_emptied(&mut self, name: &BucketName) {
        let History { first_change, emptyings, gaps, .. } = self.history_mut(name);
        gaps.retain(|gap| gap.before >= *first_change);
        let passed: Vec<_> = emptyings.extract_if(.., |emptying| emptying.version < *first_change).collect();
        passed.into_iter().for_each(|emptying| self.leave_to_purge(emptying.data_version));
    }
}
