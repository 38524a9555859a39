//! Makes room in a full bucket by deleting the keys that expire soonest.
//!
//! Sizes are not replicated, so the leader decides how many bytes must go, and logs that. Each replica then takes the
//! same keys from the expiry index. The bucket accepts writes meanwhile, until no key is left to evict.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::error::failure::Failure;
use drey_types::knobs::Knob;
use drey_types::limits::{BATCH_BYTES_MAX, HISTORY_WRITE_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::policy::{LimitsChange, Policy};
use drey_types::operation::ttl_flags::copies_default_ttl;
use drey_types::operation::{BatchOp, Command, Reply, Write};
use drey_types::store::{Read, StoreError};
use drey_types::unfinished_buckets::is_unfinished;

use crate::applier::{Applier, NewValue, Outcome, TargetBucket};
use crate::choices::{self, Choice};
use crate::next_expiry::bad_index_entry;
use crate::outlines::KeyOutline;
use crate::record::Bucket;
use crate::state::Machine;

/// The value of an entry of the expiry index whose time a client has set. Entries of earlier formats and of restores
/// lack it, so it decides only in a bucket that has had a default time to live.
pub const SET_BY_CLIENT: &[u8] = &[1];
/// An eviction leaves this part of the maximum size free, so that not each write needs one.
const FREED_PART: u64 = 32;
/// The most keys and bytes that one eviction reads.
const KEYS_MAX: usize = 4_096;
const READ_BYTES_MAX: u64 = HISTORY_WRITE_BYTES_MAX / 8;
/// For each such key, it may pass so many entries of keys that must stay.
const SKIPPED_PER_KEY: usize = 16;

/// What a replica knows about the evictable keys of a bucket. Any new time to live resets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Evictable {
    #[default]
    Unknown,
    /// The present search has passed none.
    OnlyAhead,
    Nothing,
}

/// An entry of the expiry index: its time, and the user's key.
type Expiry = (u64, Bytes);

impl Machine {
    fn can_evict(&self, name: &BucketName, bucket: &Bucket) -> bool {
        self.policy(name).is_some_and(|policy| policy.evicts)
            && self.sizes.evictable(bucket.data_version()) != Evictable::Nothing
            && self.check_writable(name).is_ok()
            && !is_unfinished(name)
    }

    /// Returns by how much a bucket may exceed its maximum size, while evictions catch up with its writers.
    pub(super) fn eviction_slack(&self, name: &BucketName, bucket: &Bucket) -> u64 {
        if self.can_evict(name, bucket) { bucket.max_bytes.unwrap_or(0) / 8 + BATCH_BYTES_MAX as u64 } else { 0 }
    }

    /// Returns the evictions that the leader should propose.
    pub fn due_evictions(&self) -> Vec<Command> {
        let due = |(name, policy): (&BucketName, &Policy)| {
            let bucket =
                self.buckets.records.get(name).filter(|bucket| policy.evicts && self.can_evict(name, bucket))?;
            let max_bytes = bucket.max_bytes?;
            let bytes = self.sizes.at_least(bucket.data_version()).checked_sub(max_bytes)? + max_bytes / FREED_PART + 1;
            Some(Command { bucket: name.clone(), id: None, write: Write::Evict { step: policy.step, bytes } })
        };
        self.buckets.policies.iter().filter_map(due).collect()
    }
}

impl Applier<'_> {
    /// Treats a bucket that has received a default time to live like one that has had its own.
    pub(crate) fn note_default_ttls(&mut self, name: &BucketName, ops: &[BatchOp]) -> Result<(), Failure> {
        if ops.iter().any(copies_default_ttl) && self.machine.policy(name).is_none_or(|it| !it.had_default_ttl) {
            self.set_limits(name, &LimitsChange { had_default_ttl: true, ..LimitsChange::new(None, None, None) })?;
        }
        Ok(())
    }

    pub(crate) fn evict(&mut self, name: &BucketName, step: u64, bytes: u64) -> Outcome {
        let target = &self.target(name)?;
        let Some(mut policy) = self.machine.policy(name).filter(|it| it.evicts && it.step == step).cloned() else {
            return Ok(Reply::Batch { version: self.version_of(target), results: Vec::new() });
        };
        if policy.resume_key.is_empty() {
            self.machine.sizes.set_evictable(target.data_version, Evictable::OnlyAhead);
        }
        let (candidates, mut next) = self.find_evictable(target, &policy)?;
        let index = self.machine.generation().expiries(target.data_version);
        let group_version = self.next_version();
        let version = self.version_of(target).next();
        let mut freed_bytes = 0;
        let mut read_bytes = 0;
        for (expiry_ms, key) in candidates {
            if freed_bytes >= bytes || read_bytes >= READ_BYTES_MAX {
                next = Some((expiry_ms, key));
                break;
            }
            let store_key = target.data.key(&key);
            let record = KeyOutline::read(self, &store_key)?;
            read_bytes += record.map_or(0, |record| record.value_bytes as u64);
            // The key of a lease has no expiry time of its own, unless a session has locked it.
            match record {
                Some(_) if self.is_locked(target, &key)? => {}
                Some(record) if record.header.expiry_ms == Some(expiry_ms) => {
                    choices::note(|| Choice::Evicted(key.clone()));
                    self.change(target, store_key, Some(expiry_ms), NewValue::Delete, version)?;
                    self.machine.meta.version = group_version;
                    freed_bytes += key.len() as u64 + record.size;
                    policy.evicted_keys = policy.evicted_keys.wrapping_add(1);
                }
                // The entry may be for the fields of a hash.
                Some(record) if record.header.is_head => {}
                _ => self.put_record(index.key(expiry_ms, &key), None),
            }
        }
        if next.is_none() && self.machine.sizes.evictable(target.data_version) == Evictable::OnlyAhead {
            self.machine.sizes.set_evictable(target.data_version, Evictable::Nothing);
        }
        let (resume_ms, resume_key) = if freed_bytes < bytes { next.unwrap_or_default() } else { Expiry::default() };
        self.put_policy(name, Some(Policy { step: step.wrapping_add(1), resume_ms, resume_key, ..policy }));
        Ok(Reply::Batch { version: self.version_of(target), results: Vec::new() })
    }

    /// Returns the next entries whose keys may be evicted, and the entry behind them.
    fn find_evictable(
        &mut self,
        target: &TargetBucket,
        policy: &Policy,
    ) -> Result<(Vec<Expiry>, Option<Expiry>), StoreError> {
        let mut found = Vec::new();
        let Some(first_ms) = self.machine.due.of(target.data_version) else { return Ok((found, None)) };
        let index = self.machine.generation().expiries(target.data_version);
        let (first, end) = index.range_from(first_ms);
        let start = index.key(policy.resume_ms, &policy.resume_key).max(first.into());
        let keys_max = Knob::ExpiredPerEntry.or(KEYS_MAX);
        let mut left = SKIPPED_PER_KEY * keys_max;
        let mut earliest_ms = None;
        let mut next = Ok(None);
        self.scan(&start, &end, false, &mut |entry, mark| {
            let Some((expiry_ms, key)) = index.read(&entry) else {
                next = Err(bad_index_entry(&entry));
                return ControlFlow::Break(());
            };
            earliest_ms.get_or_insert(expiry_ms);
            if left == 0 || found.len() == keys_max {
                next = Ok(Some((expiry_ms, Bytes::copy_from_slice(key))));
                return ControlFlow::Break(());
            }
            left -= 1;
            if !policy.had_default_ttl || mark == SET_BY_CLIENT || is_on(Mutation::DefaultTtlEvicted) {
                found.push((expiry_ms, entry.slice_ref(key)));
            }
            ControlFlow::Continue(())
        })?;
        if policy.resume_key.is_empty() {
            // The next search need not pass the entries that earlier evictions have deleted.
            self.machine.due.forget(target.data_version);
            earliest_ms.into_iter().for_each(|at_ms| self.machine.due.add(target.data_version, at_ms));
        }
        Ok((found, next?))
    }
}
