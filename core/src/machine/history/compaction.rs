//! Removes old changes in bounded steps, oldest first.
//!
//! Each entry does one step, by its own stamp, so all replicas remove the same records at the same
//! index. While records are due, the leader proposes stamps. A step reads only what it removes.

use std::ops::ControlFlow;

use super::changes::visit_changes;
use super::records::HistoryKeys;
use super::{History, Mark};
use crate::knobs::Knob;
use crate::machine::applier::Applier;
use crate::machine::choices::{self, Choice};
use crate::name::BucketName;
use crate::store::StoreError;

/// About how many keys of the store are collected before they are removed.
const KEYS_PER_SCAN: usize = 512;

impl Applier<'_> {
    /// Removes about `limit` changes that are due.
    pub(in crate::machine) fn compact_histories(&mut self, mut limit: usize) -> Result<(), StoreError> {
        let clock_ms = self.machine.clock_ms();
        while limit > 0 {
            let Some(name) = self.schedule().due_compaction(clock_ms) else { break };
            limit = limit.saturating_sub(self.compact_history(&name, limit)?.max(1));
        }
        self.write_histories();
        Ok(())
    }

    /// Returns the number of removed changes.
    fn compact_history(&mut self, name: &BucketName, limit: usize) -> Result<usize, StoreError> {
        let clock_ms = self.machine.clock_ms();
        let keys = HistoryKeys::new(self.machine.generation(), self.machine.histories[name].id);
        let (mut count, mut bytes) = (0, 0);
        let (mut aged, mut oldest) = (None, None);
        let mut next = Some(self.machine.histories[name].oldest.unwrap_or_default());
        while let Some(from) = next.take() {
            let history = &self.machine.histories[name];
            let is_too_old = |last: Mark| last.clock_ms.saturating_add(history.keep_ms) <= clock_ms;
            let mut garbage = Vec::new();
            visit_changes(self, keys, from.position, &mut |last, changes| {
                if count >= limit || !(history.is_compacted(last) || is_too_old(last)) {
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
        Ok(count)
    }

    /// Leaves the keys of a bucket to the purge that it lost at once, before its first kept change.
    pub(in crate::machine) fn purge_emptied(&mut self, name: &BucketName) {
        let History { first_change, emptyings, gaps, .. } = self.history_mut(name);
        gaps.retain(|gap| gap.before >= *first_change);
        let passed: Vec<_> = emptyings.extract_if(.., |emptying| emptying.version < *first_change).collect();
        passed.into_iter().for_each(|emptying| self.leave_to_purge(emptying.data_version));
    }
}
