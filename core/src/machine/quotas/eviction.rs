//! Makes room in a full bucket by deleting the keys that expire soonest.
//!
//! Sizes are not replicated, so the leader decides how many bytes must go, and logs that. Each replica then takes the
//! same keys from the expiry index. The bucket accepts writes meanwhile, until no key is left to evict.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::settings::{LimitsChange, Policy};
use crate::archive::is_unfinished;
use crate::knobs::Knob;
use crate::limits::{BATCH_BYTES_MAX, HISTORY_WRITE_BYTES_MAX, TTL_MS_MAX};
use crate::machine::applier::{Applier, Failure, NewValue, Outcome, TargetBucket};
use crate::machine::choices::{self, Choice};
use crate::machine::next_expiry::bad_index_entry;
use crate::machine::outlines::KeyOutline;
use crate::machine::record::Bucket;
use crate::machine::state::Machine;
use crate::mutation::ExtraMutation;
use crate::name::BucketName;
use crate::operation::{BatchOp, Command, Reply, Write};
use crate::store::{Read, StoreError};

/// The value of an entry of the expiry index whose time a client has set. Entries of earlier formats and of restores
/// lack it, so it decides only in a bucket that has had a default time to live.
pub(crate) const SET_BY_CLIENT: &[u8] = &[1];
/// A flag in the time to live of an operation: it comes from another key, so it may be the bucket's default.
pub(crate) const CARRIED_TTL: u64 = 1 << 62;
/// The flags of a time to live that may be the default of another bucket.
const COPIED_DEFAULT_TTL: u64 = CARRIED_TTL | 1 << 61;
/// An eviction leaves this part of the maximum size free, so that not each write needs one.
const FREED_PART: u64 = 32;
/// The most keys and bytes that one eviction reads.
const KEYS_MAX: usize = 4_096;
const READ_BYTES_MAX: u64 = HISTORY_WRITE_BYTES_MAX / 8;
/// For each such key, it may pass so many entries of keys that must stay.
const SKIPPED_PER_KEY: usize = 16;

/// What a replica knows about the evictable keys of a bucket. Any new time to live resets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) enum Evictable {
    #[default]
    Unknown,
    /// The present search has passed none.
    OnlyAhead,
    Nothing,
}

/// An entry of the expiry index: its time, and the user's key.
type Expiry = (u64, Bytes);

pub(in crate::machine) fn carries_ttl(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Put { ttl_ms, .. } | BatchOp::Expire { ttl_ms, .. } if without_flag(*ttl_ms) != *ttl_ms)
}

pub(in crate::machine) fn without_flag(ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.map(|all| match all & !COPIED_DEFAULT_TTL {
        ttl_ms @ 1..=TTL_MS_MAX if all & CARRIED_TTL != 0 => ttl_ms,
        _ => all,
    })
}

/// Marks the times to live in a branch of a [`Write::Txn`] as copies of a default, so that their keys are not evicted.
pub fn mark_default_ttls(ops: &mut [BatchOp]) {
    for op in ops {
        if let BatchOp::Put { ttl_ms: Some(ttl_ms), .. } | BatchOp::Expire { ttl_ms: Some(ttl_ms), .. } = op
            && (1..=TTL_MS_MAX).contains(ttl_ms)
        {
            *ttl_ms |= COPIED_DEFAULT_TTL;
        }
    }
}

fn copies_default_ttl(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Put { ttl_ms, .. } | BatchOp::Expire { ttl_ms, .. } if *ttl_ms > Some(COPIED_DEFAULT_TTL))
}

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
    pub(crate) fn due_evictions(&self) -> Vec<Command> {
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
    pub(in crate::machine) fn note_default_ttls(&mut self, name: &BucketName, ops: &[BatchOp]) -> Result<(), Failure> {
        if ops.iter().any(copies_default_ttl) && self.machine.policy(name).is_none_or(|it| !it.had_default_ttl) {
            self.set_limits(name, &LimitsChange { had_default_ttl: true, ..LimitsChange::new(None, None, None) })?;
        }
        Ok(())
    }

    pub(in crate::machine) fn evict(&mut self, name: &BucketName, step: u64, bytes: u64) -> Outcome {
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
            if !policy.had_default_ttl || mark == SET_BY_CLIENT || ExtraMutation::DefaultTtlEvicted.is_on() {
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
