//! Keeps the number of keys of a large bucket current, so that a repeated count needs no scan.
//!
//! A put does not read whether its key is new, so the first count is a scan. Its result is shared with the applier,
//! which from then on looks each changed key up, and adds up the keys that come and go. It stops when that has cost
//! about as much as another scan, unless somebody has counted again meanwhile. So a bucket that nobody counts pays
//! nothing. Tallies are not replicated, and no reply to a write depends on them.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_types::error::failure::Failure;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::BucketInfo;
use drey_types::store::{Read, StoreError, WriteSet};
use drey_types::unfinished_buckets::is_unfinished;
use drey_types::{LogIndex, Version};

use crate::keys::Generation;
use crate::next_expiry::bad_index_entry;
use crate::outlines::KeyOutline;
use crate::read::Catalog;

/// A bucket with fewer keys is scanned for each count.
const TALLIED_KEYS_MIN: u64 = 2_000;
/// The number of a group's buckets that can have a tally.
const TALLIES_MAX: usize = 256;
/// Looking one key up takes about as long as passing so many in a scan.
const SCANNED_PER_LOOKUP: u64 = 4;
/// With more keys that wait for their removal, a count is a scan.
const EXPIRED_KEYS_MAX: usize = 1_024;

/// The tallies of a group, by data version. Each view has its own copy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tallies {
    shared: Arc<Shared>,
    followed: BTreeMap<Version, Growth>,
}

/// What the scans of all views have found.
#[derive(Debug, Default)]
struct Shared {
    counted: Mutex<BTreeMap<Version, Counted>>,
    /// Whether `counted` has any bucket. Most writes only look at this.
    has_any: AtomicBool,
}

/// How the number of a bucket's stored keys has changed since an entry.
#[derive(Clone, Copy, Debug)]
struct Growth {
    since: LogIndex,
    keys: i64,
}

/// The number of a bucket's stored keys after an entry. It includes those that have expired.
#[derive(Clone, Copy, Debug)]
struct Counted {
    at: LogIndex,
    keys: u64,
    /// For how many further changes the applier follows the bucket.
    lookups_left: u64,
}

impl Tallies {
    fn counted(&self) -> MutexGuard<'_, BTreeMap<Version, Counted>> {
        self.shared.counted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<Version, Counted>) -> T) -> T {
        let mut counted = self.counted();
        let result = change(&mut counted);
        self.shared.has_any.store(!counted.is_empty(), Relaxed);
        result
    }

    /// Returns whether the next entry may look up the keys that it changes in a bucket.
    pub(crate) fn may_follow(&self, data_version: Version) -> bool {
        self.shared.has_any.load(Relaxed) && self.counted().contains_key(&data_version)
    }

    /// Follows the buckets that were counted, and no others. The store must have all entries up to `applied`.
    pub(crate) fn begin_to_follow(&mut self, applied: LogIndex) {
        if self.followed.is_empty() && !self.shared.has_any.load(Relaxed) {
            return;
        }
        let growth = |data_version: &Version| (*data_version, self.growth(*data_version, applied));
        let followed = self.counted().keys().map(growth).collect();
        self.followed = followed;
    }

    /// Adjusts the tallies to a write set that `reader` does not have yet.
    pub(crate) fn follow(
        &mut self,
        reader: &dyn Read,
        generation: Generation,
        writes: &WriteSet,
    ) -> Result<(), StoreError> {
        let mut lookups = Vec::new();
        for (&data_version, growth) in &mut self.followed {
            let (start, end) = generation.data(data_version).range(&KeyRange::default());
            let mut count = 0;
            for (key, change) in
                writes.changes.range::<[u8], _>((Bound::Included(&start[..]), Bound::Excluded(&end[..])))
            {
                growth.keys += i64::from(change.is_some()) - i64::from(reader.get_outline(key)?.is_some());
                count += 1;
            }
            lookups.extend((count > 0).then_some((data_version, count)));
        }
        lookups.into_iter().for_each(|(data_version, count)| self.spend(data_version, count));
        Ok(())
    }

    fn spend(&self, data_version: Version, lookups: u64) {
        self.change(|counted| match counted.get_mut(&data_version) {
            Some(bucket) if bucket.lookups_left >= lookups => bucket.lookups_left -= lookups,
            _ => drop(counted.remove(&data_version)),
        });
    }

    /// Forgets a bucket that has lost all its keys at once.
    pub(crate) fn forget(&mut self, data_version: Version) {
        self.followed.remove(&data_version);
        self.change(|counted| counted.remove(&data_version));
    }

    fn growth(&self, data_version: Version, applied: LogIndex) -> Growth {
        self.followed.get(&data_version).copied().unwrap_or(Growth { since: applied, keys: 0 })
    }
}

impl Catalog {
    /// Notes the number of stored keys that a scan of this state has found in a bucket.
    pub fn note_count(&self, name: &BucketName, stored_keys: u64) {
        // The keys that a restore replays have no entries in the expiry index.
        if stored_keys < TALLIED_KEYS_MIN || is_unfinished(name) {
            return;
        }
        let Ok(bucket) = self.bucket(name) else { return };
        let data_version = bucket.data_version();
        let growth = self.tallies.growth(data_version, self.applied);
        let keys = stored_keys.saturating_add_signed(-growth.keys);
        self.tallies.change(|counted| {
            if counted.get(&data_version).is_some_and(|other| other.at > growth.since) {
                return;
            }
            if counted.len() >= TALLIES_MAX {
                let smallest = counted.iter().min_by_key(|(_, other)| other.keys).map(|(version, _)| *version);
                smallest.and_then(|version| counted.remove(&version));
            }
            counted.insert(
                data_version,
                Counted { at: growth.since, keys, lookups_left: stored_keys / SCANNED_PER_LOOKUP },
            );
        });
    }

    /// Describes a bucket with the exact number of its keys, if that needs no scan.
    pub fn known_count(&self, reader: &dyn Read, name: &BucketName) -> Result<Option<BucketInfo>, Failure> {
        let bucket = self.bucket(name)?;
        let growth = self.tallies.growth(bucket.data_version(), self.applied);
        let stored_keys = self.tallies.change(|counted| {
            let counted = counted.get_mut(&bucket.data_version()).filter(|counted| counted.at == growth.since)?;
            let stored_keys = counted.keys.saturating_add_signed(growth.keys);
            counted.lookups_left = stored_keys / SCANNED_PER_LOOKUP;
            Some(stored_keys)
        });
        let Some(stored_keys) = stored_keys else { return Ok(None) };
        let expired = self.count_expired(reader, bucket.data_version(), self.hidden_ms(name))?;
        let keys = expired.map(|expired| stored_keys.saturating_sub(expired));
        Ok(keys.map(|keys_estimate| BucketInfo { keys_estimate, ..bucket.describe(name, self.group) }))
    }

    /// Counts the keys that have expired and are still stored. Returns None if they are too many for one read.
    fn count_expired(
        &self,
        reader: &dyn Read,
        data_version: Version,
        hidden_ms: u64,
    ) -> Result<Option<u64>, StoreError> {
        let index = self.generation.expiries(data_version);
        let (start, _) = index.range();
        let (end, _) = index.range_from(hidden_ms.saturating_add(1));
        let mut due = Vec::new();
        reader.scan_borrowed(&start, &end, false, &mut |entry, _| {
            due.push(Bytes::copy_from_slice(entry));
            if due.len() < EXPIRED_KEYS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if due.len() >= EXPIRED_KEYS_MAX {
            return Ok(None);
        }
        let mut expired = 0;
        for entry in due {
            let (expiry_ms, key) = index.read(&entry).ok_or_else(|| bad_index_entry(&entry))?;
            let outline = KeyOutline::read(reader, &self.generation.data(data_version).key(key))?;
            expired += u64::from(outline.is_some_and(|outline| outline.header.expiry_ms == Some(expiry_ms)));
        }
        Ok(Some(expired))
    }
}
