//! Protected buckets. They cannot be dropped, replaced or emptied, until an administrator lifts the protection.
//!
//! It guards against a mistake, and not against a writer who deletes each key. All protocols get the same
//! answer, because the state machine decides.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drey_types::codec::DecodeError;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::key_uses::UsesKeys;
use drey_types::operation::{Command, Reply, Write};
use drey_types::store::{Read, StoreError};

use crate::applier::{Applier, Outcome};
use crate::keys::DataPrefix;
use crate::{Catalog, Machine};

/// Ranges with fewer keys are never taken for nearly all of a bucket.
const SIZABLE_KEYS: usize = 100;
/// Nearly all is 95 %: this many deleted keys for each one that remains.
const DELETED_PER_REMAINING: usize = 19;
/// A write that leaves this much is allowed, however much it deletes. That bounds what the check reads.
const ENOUGH_REMAINING: Amount = Amount { keys: 5_000, bytes: 8 << 20 };

/// Which range deletes a bucket refuses. The format of the entry that protected it decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protection {
    /// One range that has all keys. The record is empty.
    AllKeys,
    /// Also the ranges of one write that have nearly all keys together. The record is the byte 1.
    NearlyAllKeys,
}

impl Protection {
    pub(crate) fn decode(record: &[u8]) -> Result<Protection, DecodeError> {
        let found = [Protection::AllKeys, Protection::NearlyAllKeys].into_iter().find(|it| it.record() == record);
        found.ok_or(DecodeError::Malformed("a bad mark of a protected bucket"))
    }

    fn record(self) -> Bytes {
        Bytes::from_static(if self == Protection::AllKeys { &[] } else { &[1] })
    }
}

/// A number of keys, and the size of their records.
#[derive(Clone, Copy, Default)]
struct Amount {
    keys: usize,
    bytes: usize,
}

impl Amount {
    fn reaches(self, limit: Amount) -> bool {
        self.keys >= limit.keys || self.bytes >= limit.bytes
    }
}

impl Machine {
    /// Returns whether a bucket is protected.
    pub fn is_protected(&self, name: &BucketName) -> bool {
        self.buckets.protected.contains_key(name)
    }
}

/// No key is empty, so etcd's clients ask for all keys from `\0` on.
fn has_all_keys(range: &KeyRange) -> bool {
    range.end.is_none() && range.start.as_deref().is_none_or(|start| start <= [0].as_slice())
}

/// Returns the keys outside of some ranges, which are sorted by their starts.
fn complement(ranges: &[KeyRange]) -> Vec<KeyRange> {
    let mut outside = Vec::new();
    let mut start = None;
    for range in ranges.iter().filter(|range| range.end.is_none() || range.start < range.end) {
        if start < range.start {
            outside.push(KeyRange { start: start.clone(), end: range.start.clone() });
        }
        if range.end.is_none() {
            return outside;
        }
        start = start.max(range.end.clone());
    }
    outside.push(KeyRange { start, end: None });
    outside
}

impl Catalog {
    /// Returns the protected buckets of the group, without counting their keys.
    pub fn protected_buckets(&self) -> Reply {
        let describe = |name| Some(self.buckets.records.get(name)?.describe(name, self.group));
        Reply::Buckets(self.buckets.protected.keys().filter_map(describe).collect())
    }
}

impl Applier<'_> {
    /// Refuses a transaction even if its conditions would choose another branch.
    pub(crate) fn check_unprotected(&self, command: &Command) -> Result<(), Failure> {
        let name = &command.bucket;
        let Some(protection) = self.machine.buckets.protected.get(name) else { return Ok(()) };
        let data = self.machine.generation().data(self.machine.bucket(name)?.data_version());
        let mut destroys = Ok(matches!(command.write, Write::DropBucket { .. } | Write::RenameBucket { .. }));
        let mut ranges = Vec::new();
        command.write.for_each_key_use(|key_use| {
            if let (Some(range), Ok(false)) = (key_use.removed_range(), &destroys) {
                destroys = if has_all_keys(range) { Ok(true) } else { self.would_empty(&data, range) };
                ranges.extend((*protection == Protection::NearlyAllKeys).then(|| range.clone()));
            }
        });
        if destroys? || self.would_nearly_empty(&data, ranges)? { Err(Error::protected(name).into()) } else { Ok(()) }
    }

    /// Returns whether a range has all present keys, and more than one.
    fn would_empty(&self, data: &DataPrefix, range: &KeyRange) -> Result<bool, StoreError> {
        let has = |ranges: &[KeyRange], keys| {
            self.measure(data, ranges, Amount { keys, bytes: usize::MAX }).map(|found| found.keys >= keys)
        };
        let deleted = std::slice::from_ref(range);
        Ok(!has(&complement(deleted), 1)? && has(deleted, 2)?)
    }

    /// Reads about as much as the deletion would, so a small range of a large bucket stays cheap.
    fn would_nearly_empty(&self, data: &DataPrefix, mut ranges: Vec<KeyRange>) -> Result<bool, StoreError> {
        if ranges.is_empty() {
            return Ok(false);
        }
        ranges.sort_unstable_by(|left, right| left.start.cmp(&right.start));
        let outside = complement(&ranges);
        // Unlike the ranges of the write, these do not overlap.
        let inside = complement(&outside);
        let mut limit = Amount { keys: SIZABLE_KEYS, bytes: DELETED_PER_REMAINING * ENOUGH_REMAINING.bytes };
        while self.measure(data, &inside, limit)?.reaches(limit) {
            let remaining = self.measure(
                data,
                &outside,
                Amount { keys: limit.keys.min(ENOUGH_REMAINING.keys), ..ENOUGH_REMAINING },
            )?;
            if remaining.reaches(ENOUGH_REMAINING) {
                break;
            }
            if DELETED_PER_REMAINING * remaining.keys <= limit.keys {
                return Ok(true);
            }
            limit.keys = DELETED_PER_REMAINING * remaining.keys;
        }
        Ok(false)
    }

    /// Counts the keys in ranges, until they reach a limit.
    fn measure(&self, data: &DataPrefix, ranges: &[KeyRange], limit: Amount) -> Result<Amount, StoreError> {
        let mut found = Amount::default();
        for (start, end) in ranges.iter().map(|range| data.range(range)) {
            if start < end && !found.reaches(limit) {
                self.scan_outlines(&start, &end, false, &mut |_, record| {
                    found.keys += 1;
                    found.bytes += record.len;
                    if found.reaches(limit) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?;
            }
        }
        Ok(found)
    }

    pub(crate) fn protect(&mut self, name: &BucketName, is_protected: bool) -> Outcome {
        self.machine.bucket(name)?;
        let newest = if self.format >= FORMAT_WITH_FORKS { Protection::NearlyAllKeys } else { Protection::AllKeys };
        let present = self.machine.buckets.protected.get(name).copied();
        // A new leader may not know the cluster's format yet, and must not weaken a protection.
        let wanted = is_protected.then(|| present.filter(|it| *it == Protection::NearlyAllKeys).unwrap_or(newest));
        let applied = present != wanted && (is_protected || !is_on(Mutation::ProtectionStays));
        if applied {
            let protected = Arc::make_mut(&mut self.machine.buckets.protected);
            match wanted {
                Some(protection) => protected.insert(name.unshared(), protection),
                None => protected.remove(name),
            };
            self.put_record(self.machine.generation().protected(name), wanted.map(Protection::record));
        }
        Ok(Reply::Put { applied, version: self.machine.version(), previous: None })
    }
}
