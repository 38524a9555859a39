//! Removes expired keys in bounded steps.
//!
//! The record of a value with a time to live has its expiry time on the group's clock. From that
//! time on, the value does not exist for any read or write, even while the store still has it:
//! [`crate::ValueRecord::lives_at`] decides. The expiry index, a part of the replicated
//! state, lists the keys by expiry time. Each applied entry removes the first few that are due. The
//! time comes from the log alone, so that all replicas remove the same keys at the same index.
//!
//! In a bucket with history, a key exists until it is removed. So an entry also removes the due keys
//! that its commands name, however many others are due before them.
//!
//! An entry of the index can be out of date, because a blind put does not read the value that it
//! replaces and cannot remove that value's entry. When it is due, it is dropped: by then the value
//! has another expiry time, or is gone.

pub mod due_reads;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::format::{FORMAT_WITH_STEP_BYTES, corrections};
use drey_types::limits::{HISTORY_WRITE_BYTES_MAX, STEP_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::Command;
use drey_types::operation::key_uses::UsesKeys;
use drey_types::store::{Read, StoreError};

use crate::applier::{Applier, NewValue};
use crate::choices::{self, Choice};
use crate::collections::DueHashes;
use crate::entry::EntryCommands;
use crate::keys::ExpiryPrefix;
use crate::next_expiry::bad_index_entry;
use crate::outlines::KeyOutline;

/// The first entries of a bucket's expiry index.
struct DueEntries {
    /// The entries that are due, in order.
    due: Vec<DueEntry>,
    /// The time of the entry behind them.
    next_ms: Option<u64>,
}

struct DueEntry {
    expiry_ms: u64,
    /// The user's key.
    key: Bytes,
    /// The entry's own key in the store.
    index_key: Bytes,
}

impl Applier<'_> {
    /// Removes at most `limit` due entries of the index with their keys, in the order of buckets,
    /// times and keys. It removes fewer if their values are large, because a history or a watcher may need these.
    /// Keys that are removed together have one version. Returns the hashes that need a sweep.
    pub(super) fn remove_expired(&mut self, limit: usize, commands: &EntryCommands) -> Result<DueHashes, StoreError> {
        let mut hashes = DueHashes::new();
        let clock_ms = self.machine.meta.stamp.clock_ms;
        let group_version = self.next_version();
        let mut versions = BTreeMap::new();
        let mut left = limit;
        let mut left_bytes = if self.format >= FORMAT_WITH_STEP_BYTES { STEP_BYTES_MAX } else { usize::MAX };
        for (data_version, from_ms) in self.machine.due.until(clock_ms) {
            if left == 0 || left_bytes == 0 {
                break;
            }
            let generation = self.machine.generation();
            let mut found = self.find_due(generation.expiries(data_version), from_ms, left)?;
            left -= found.due.len();
            let Some(name) = self.machine.name_of(data_version) else { continue };
            let Ok(target) = self.target(&name) else { continue };
            let version = if target.has_history { self.version_of(&target).next() } else { group_version };
            versions.insert(data_version, version);
            for DueEntry { expiry_ms, key, index_key } in found.due {
                // The entry's commands need the rest.
                if left_bytes == 0 || (target.has_history && self.recorder.bytes > HISTORY_WRITE_BYTES_MAX / 8) {
                    found.next_ms = Some(expiry_ms);
                    break;
                }
                self.writes.insert(index_key, None);
                let store_key = target.data.key(&key);
                let Some(KeyOutline { header, value_bytes, .. }) = KeyOutline::read(self, &store_key)? else {
                    continue;
                };
                left_bytes = left_bytes.saturating_sub(value_bytes);
                if header.expiry_ms == Some(expiry_ms) {
                    choices::note(|| Choice::Expired(name.clone(), key.clone()));
                    self.change(&target, store_key, Some(expiry_ms), NewValue::Expire, version)?;
                    self.machine.meta.version = group_version;
                } else if header.is_head
                    && let Some(record) = self.find_value(&store_key)?
                    && record.head(&store_key)?.and_then(|head| head.sweep_ms).is_some_and(|at_ms| at_ms <= clock_ms)
                {
                    hashes.insert((data_version, key));
                }
            }
            self.machine.due.forget(data_version);
            if let Some(next_ms) = found.next_ms {
                self.machine.due.add(data_version, next_ms);
            }
        }
        let histories = &self.machine.buckets.histories;
        let is_left = |name| self.is_due_in(name);
        if self.format >= corrections::WRITE_MEETS_NO_EXPIRED_KEY
            && self.machine.due.first_ms().is_some_and(|first_ms| first_ms <= clock_ms)
            && histories.keys().any(is_left)
        {
            self.remove_named_keys(commands.clone(), versions, group_version)?;
        }
        Ok(hashes)
    }

    /// Returns whether a bucket may have a key that is due.
    fn is_due_in(&self, name: &BucketName) -> bool {
        let first_ms =
            self.machine.bucket(name).ok().and_then(|bucket| self.machine.due.running_of(bucket.data_version()));
        first_ms.is_some_and(|first_ms| first_ms <= self.machine.clock_ms())
    }

    /// Removes the due keys that the commands name in buckets with history. `versions` has those of this entry's
    /// removals so far, by data version.
    fn remove_named_keys(
        &mut self,
        mut commands: EntryCommands,
        mut versions: BTreeMap<Version, Version>,
        group_version: Version,
    ) -> Result<(), StoreError> {
        while let Some(command) = commands.next_command() {
            let Ok(Command { bucket, write, .. }) = &command else { continue };
            let Ok(target) = self.target(bucket) else { continue };
            if !target.has_history || !self.is_due_in(bucket) {
                continue;
            }
            let version = *versions.entry(target.data_version).or_insert(self.version_of(&target).next());
            let mut keys = Vec::new();
            write.for_each_key_use(|key_use| keys.extend(key_use.keys.only().cloned()));
            for key in keys {
                if self.recorder.bytes > HISTORY_WRITE_BYTES_MAX / 4 {
                    return Ok(());
                }
                let store_key = target.data.key(&key);
                let expiry_ms = KeyOutline::read(self, &store_key)?.and_then(|outline| outline.header.expiry_ms);
                if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= self.machine.clock_ms()) {
                    choices::note(|| Choice::Expired(bucket.clone(), key.clone()));
                    self.change(&target, store_key, expiry_ms, NewValue::Expire, version)?;
                    self.machine.meta.version = group_version;
                }
            }
        }
        Ok(())
    }

    /// Finds at most `limit` entries of an index that are due. No entry is before `from_ms`.
    fn find_due(&self, index: ExpiryPrefix, from_ms: u64, limit: usize) -> Result<DueEntries, StoreError> {
        let clock_ms = self.machine.meta.stamp.clock_ms;
        let (start, end) = index.range_from(from_ms);
        let mut found = DueEntries { due: Vec::new(), next_ms: None };
        let mut failed = None;
        let mut visit = |index_key: Bytes, _| match index.read(&index_key) {
            Some((expiry_ms, key)) if expiry_ms <= clock_ms && found.due.len() < limit => {
                let key = Bytes::copy_from_slice(key);
                found.due.push(DueEntry { expiry_ms, key, index_key });
                ControlFlow::Continue(())
            }
            Some((expiry_ms, _)) => {
                found.next_ms = Some(expiry_ms);
                ControlFlow::Break(())
            }
            None => {
                failed = Some(bad_index_entry(&index_key));
                ControlFlow::Break(())
            }
        };
        self.scan(&start, &end, false, &mut visit)?;
        failed.map_or(Ok(found), Err)
    }
}
