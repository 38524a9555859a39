//! The time at which the next key expires, for each bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use drey_types::Version;
use drey_types::codec::DecodeError;
use drey_types::store::{Read, StoreError};

use crate::keys::Generation;
use crate::record::damaged;

/// For each bucket with entries in its expiry index, a time before which no key expires. A group
/// without times to live pays nothing.
///
/// This is in memory only and may differ between replicas. A time that is too early costs the
/// leader one stamp and one read of the index. Followers leave reads to it in the meantime.
#[derive(Clone, Debug, Default)]
pub(crate) struct NextExpiries {
    /// By the buckets' data versions.
    by_bucket: BTreeMap<Version, u64>,
    /// The buckets in which nothing is due, because they are [importing](super::imports).
    pub paused: BTreeSet<Version>,
}

impl NextExpiries {
    /// Reads the first entry of each bucket's index.
    pub(crate) fn load(
        reader: &dyn Read,
        generation: Generation,
        data_versions: impl Iterator<Item = Version>,
    ) -> Result<NextExpiries, StoreError> {
        let mut due = NextExpiries::default();
        for data_version in data_versions {
            let index = generation.expiries(data_version);
            let (start, end) = index.range();
            let mut first = None;
            reader.scan(&start, &end, false, &mut |key, _| {
                first = Some(key);
                ControlFlow::Break(())
            })?;
            if let Some(key) = first {
                let (expiry_ms, _) = index.read(&key).ok_or_else(|| bad_index_entry(&key))?;
                due.add(data_version, expiry_ms);
            }
        }
        Ok(due)
    }

    /// Returns the earliest time at which a key may expire.
    pub(crate) fn first_ms(&self) -> Option<u64> {
        self.running().map(|(_, first_ms)| *first_ms).min()
    }

    /// Returns a time before which a bucket's index has no entry, unless it is empty.
    pub(crate) fn of(&self, data_version: Version) -> Option<u64> {
        self.by_bucket.get(&data_version).copied()
    }

    /// Like [`NextExpiries::of`], unless the bucket is paused.
    pub(crate) fn running_of(&self, data_version: Version) -> Option<u64> {
        if self.paused.contains(&data_version) { None } else { self.of(data_version) }
    }

    fn running(&self) -> impl Iterator<Item = (&Version, &u64)> {
        self.by_bucket.iter().filter(|(data_version, _)| !self.paused.contains(data_version))
    }

    /// Notes an entry that a bucket's index has now.
    pub(crate) fn add(&mut self, data_version: Version, expiry_ms: u64) {
        let first = self.by_bucket.entry(data_version).or_insert(expiry_ms);
        *first = expiry_ms.min(*first);
    }

    /// Forgets a bucket.
    pub(crate) fn forget(&mut self, data_version: Version) {
        self.by_bucket.remove(&data_version);
    }

    /// Returns whether each time of `other` is known here, or an earlier one.
    pub(crate) fn covers(&self, other: &NextExpiries) -> bool {
        other
            .by_bucket
            .iter()
            .all(|(bucket, due_ms)| self.by_bucket.get(bucket).is_some_and(|known_ms| known_ms <= due_ms))
    }

    /// Returns whether all buckets here satisfy `exists`.
    pub(crate) fn has_only(&self, exists: impl Fn(Version) -> bool) -> bool {
        self.by_bucket.keys().all(|&bucket| exists(bucket))
    }

    /// Returns the buckets in which keys may have expired at `clock_ms`, in order, each with its
    /// time.
    pub(crate) fn until(&self, clock_ms: u64) -> Vec<(Version, u64)> {
        let due = self.running().filter(|(_, first_ms)| **first_ms <= clock_ms);
        due.map(|(&data_version, &first_ms)| (data_version, first_ms)).collect()
    }
}

pub(crate) fn bad_index_entry(entry: &[u8]) -> StoreError {
    damaged(entry, DecodeError::Malformed("a bad entry of the expiry index"))
}
