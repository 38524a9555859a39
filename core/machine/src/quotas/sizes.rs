//! The sizes of buckets that have a bound (`max_bytes`). After a start, each bucket is counted in
//! small steps. From then on, each write set adjusts its size.
//!
//! Sizes are not replicated: each replica counts for itself. A write to such a bucket costs one
//! more read for each changed key, to know the size of the old value.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use drey_types::Version;
use drey_types::limits::HISTORY_PER_BOUND;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::Command;
use drey_types::operation::needs::SpaceNeeded;
use drey_types::store::{Outline, Read, StoreError, WriteSet};
use drey_types::unfinished_buckets::is_unfinished;

use crate::Machine;
use crate::keys::{DataPrefix, Generation};
use crate::outlines::{ASCENDING_OUTLINES, KeyOutline, visit_keys};
use crate::quotas::eviction::Evictable;
use crate::record::{Bucket, damaged};

/// This is room for the places of about 5,000 waiters that ask for locks at the same moment.
const NEARLY_FULL_BYTES: u64 = 256 << 10;

/// Passing a key takes about as long as reading so many more bytes.
const KEY_WORK_BYTES: u64 = 16;

/// The buckets that have a bound.
pub type BucketBounds = BTreeMap<BucketName, BucketBound>;

/// The bound of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BucketBound {
    /// The maximum size of the bucket's keys and values.
    pub max_bytes: u64,
    /// Whether the counted keys and values have reached the maximum.
    pub is_full: bool,
}

/// The sizes of the buckets that have a bound, by data version.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sizes {
    by_bucket: BTreeMap<Version, Size>,
}

/// The size of a bucket's keys and values. Expired keys count until they are removed.
#[derive(Clone, Debug, Default)]
struct Size {
    bytes: u64,
    /// The key of the store at which counting continues. None: all keys are counted.
    next: Option<Bytes>,
    /// The size after the last write that has added data in the usual way. None until that write is counted.
    accepted_bytes: Option<u64>,
    evictable: Evictable,
}

impl Size {
    fn has_counted(&self, key: &[u8]) -> bool {
        self.next.as_ref().is_none_or(|next| key < &next[..])
    }
}

impl Machine {
    /// Returns the data versions whose sizes count against a bound.
    pub(crate) fn bounded_data_versions(&self) -> BTreeSet<Version> {
        let bounded = self.buckets.records.iter().filter(|(_, bucket)| bucket.max_bytes.is_some());
        bounded.flat_map(|(name, bucket)| self.data_versions(name, bucket)).collect()
    }

    /// Begins to count the buckets that have got a bound, and forgets those that have lost theirs.
    pub(crate) fn count_bounded_buckets(&mut self) {
        let mut sizes = Sizes::uncounted(self.bounded_data_versions(), self.generation());
        self.sizes.by_bucket.retain(|data_version, _| sizes.by_bucket.contains_key(data_version));
        sizes.by_bucket.extend(std::mem::take(&mut self.sizes.by_bucket));
        self.sizes = sizes;
    }

    /// Notes a write that is about to be applied. The reserve of workers lies above all data that others have added.
    pub(crate) fn note_write(&mut self, command: &Command) {
        if !self.sizes.by_bucket.is_empty()
            && let Some(bucket) = self.buckets.records.get(&command.bucket).filter(|bucket| bucket.max_bytes.is_some())
            && !self.buckets.histories.contains_key(&command.bucket)
            && command.write.space_needed() == SpaceNeeded::InBucket
        {
            self.sizes.renew_reserve(bucket.data_version());
        }
    }

    /// Returns the size of a bucket's present keys and that of its past, as far as they are counted.
    fn counted_sizes(&self, name: &BucketName, bucket: &Bucket) -> (u64, u64) {
        let size = |version| self.sizes.at_least(version);
        let history = self.buckets.histories.get(name);
        // A history that yields never makes its bucket full.
        let history = history.filter(|history| !history.yields());
        let past = history.map_or(0, |it| it.bytes.saturating_add(it.former_data_versions().map(size).sum()));
        (size(bucket.data_version()), past)
    }

    /// Returns the buckets that have used half of their bound, and have less than [`NEARLY_FULL_BYTES`] left.
    pub fn nearly_full_buckets(&self) -> Vec<BucketName> {
        if self.sizes.by_bucket.is_empty() {
            return Vec::new();
        }
        let is_nearly_full = |name, bucket: &Bucket, max_bytes: u64| {
            let (present, past) = self.counted_sizes(name, bucket);
            max_bytes.saturating_sub(present.max(past / HISTORY_PER_BOUND)) < NEARLY_FULL_BYTES.min(max_bytes / 2)
        };
        let buckets = self.buckets.records.iter();
        let found = buckets.filter(|(name, it)| it.max_bytes.is_some_and(|max| is_nearly_full(name, it, max)));
        found.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the buckets with a bound.
    pub fn bucket_bounds(&self) -> BucketBounds {
        if self.sizes.by_bucket.is_empty() {
            return BucketBounds::new();
        }
        let bound = |(name, bucket): (&BucketName, &Bucket)| {
            let (max_bytes, history) = (bucket.max_bytes?, self.buckets.histories.get(name));
            let (present, past) = self.counted_sizes(name, bucket);
            let present = present.saturating_sub(self.eviction_slack(name, bucket));
            let is_full = present.max(past / HISTORY_PER_BOUND) >= max_bytes;
            // A restore passes through all past states, and writes each current key once more. The
            // last parts of a collection may add nothing to its size.
            let may_exceed = history.is_some() || self.heaps.contains_key(&bucket.data_version());
            let is_full = is_full && !(may_exceed && is_unfinished(name) && !self.buckets.imports.contains_key(name));
            Some((name.clone(), BucketBound { max_bytes, is_full }))
        };
        self.buckets.records.iter().filter_map(bound).collect()
    }
}

impl Sizes {
    /// Returns the sizes for a state of which nothing is counted yet.
    pub(crate) fn uncounted(data_versions: BTreeSet<Version>, generation: Generation) -> Sizes {
        let size = |data_version| {
            (data_version, Size { next: Some(generation.data(data_version).key(&[])), ..Size::default() })
        };
        Sizes { by_bucket: data_versions.into_iter().map(size).collect() }
    }

    /// Adds a bucket that is empty.
    pub(crate) fn add_empty(&mut self, bucket: &Bucket) {
        if bucket.max_bytes.is_some() {
            self.by_bucket.insert(bucket.data_version(), Size::default());
        }
    }

    pub(super) fn renew_reserve(&mut self, data_version: Version) {
        self.by_bucket.entry(data_version).and_modify(|size| size.accepted_bytes = None);
    }

    /// Returns the sizes above which the reserves of workers begin.
    pub(crate) fn reserves(&self) -> BTreeMap<Version, u64> {
        self.by_bucket.iter().map(|(version, size)| (*version, size.accepted_bytes.unwrap_or(size.bytes))).collect()
    }

    /// Returns the size that was counted so far.
    pub(super) fn at_least(&self, data_version: Version) -> u64 {
        self.by_bucket.get(&data_version).map_or(0, |size| size.bytes)
    }

    pub(super) fn evictable(&self, data_version: Version) -> Evictable {
        self.by_bucket.get(&data_version).map_or(Evictable::Nothing, |size| size.evictable)
    }

    pub(crate) fn set_evictable(&mut self, data_version: Version, evictable: Evictable) {
        self.by_bucket.entry(data_version).and_modify(|size| size.evictable = evictable);
    }

    /// Forgets a bucket.
    pub(crate) fn forget(&mut self, data_version: Version) {
        self.by_bucket.remove(&data_version);
    }

    /// Returns whether these are the sizes of exactly those data versions.
    pub(crate) fn are_of(&self, data_versions: &BTreeSet<Version>) -> bool {
        self.by_bucket.keys().eq(data_versions)
    }

    /// Adjusts the sizes to a write set that `reader` does not have yet.
    pub(crate) fn follow(
        &mut self,
        reader: &dyn Read,
        generation: Generation,
        writes: &WriteSet,
    ) -> Result<(), StoreError> {
        for (&data_version, size) in &mut self.by_bucket {
            let data = generation.data(data_version);
            let (start, end) = data.range(&KeyRange::default());
            let range = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
            for (key, change) in writes.changes.range::<[u8], _>(range) {
                if !size.has_counted(key) {
                    // This key and all behind it are counted later, with their new values.
                    break;
                }
                let bytes_of =
                    |record: Option<Outline>| record.map_or(Ok(0), |record| entry_bytes(&data, key, &record));
                size.bytes += bytes_of(change.clone().map(Outline::whole))?;
                size.bytes = size.bytes.saturating_sub(bytes_of(reader.get_outline(key)?)?);
            }
            size.accepted_bytes.get_or_insert(size.bytes);
        }
        Ok(())
    }

    /// Returns whether a bucket is not fully counted.
    pub(crate) fn are_incomplete(&self) -> bool {
        self.by_bucket.values().any(|size| size.next.is_some())
    }

    /// Reads about `bytes_max` more bytes of one bucket, and counts their keys.
    pub(crate) fn count_some(
        &mut self,
        reader: &dyn Read,
        generation: Generation,
        bytes_max: u64,
    ) -> Result<(), StoreError> {
        let uncounted = self.by_bucket.iter_mut().find(|(_, size)| size.next.is_some());
        let Some((&data_version, size)) = uncounted else { return Ok(()) };
        let data = generation.data(data_version);
        let (_, end) = data.range(&KeyRange::default());
        let start = size.next.clone().unwrap_or_default();
        let mut counted_bytes = 0;
        let mut read_bytes = 0;
        let mut next = None;
        visit_keys(reader, (&start, &end), ASCENDING_OUTLINES, |key, outline, loaded| {
            if read_bytes >= bytes_max {
                next = Some(Bytes::copy_from_slice(key));
                return Ok(ControlFlow::Break(()));
            }
            let key_bytes = (key.len() - data.len()) as u64;
            read_bytes += KEY_WORK_BYTES + key_bytes + loaded.len() as u64;
            counted_bytes += key_bytes + outline.size;
            Ok(ControlFlow::Continue(()))
        })?;
        size.bytes += counted_bytes;
        size.next = next;
        size.accepted_bytes = Some(size.bytes);
        Ok(())
    }

    /// Returns the size of a bucket that has a bound and is fully counted.
    pub(crate) fn of(&self, bucket: &Bucket) -> Option<u64> {
        self.by_bucket.get(&bucket.data_version()).filter(|size| size.next.is_none()).map(|size| size.bytes)
    }

    /// Returns the sizes that are fully counted, by data version.
    pub(crate) fn counted(&self) -> BTreeMap<Version, u64> {
        let counted = self.by_bucket.iter().filter(|(_, size)| size.next.is_none());
        counted.map(|(data_version, size)| (*data_version, size.bytes)).collect()
    }
}

/// Returns the size of a user's key and its value.
fn entry_bytes(data: &DataPrefix, key: &[u8], record: &Outline) -> Result<u64, StoreError> {
    let (outline, _) = KeyOutline::decode(record.borrowed()).map_err(|error| damaged(key, error))?;
    Ok((key.len() - data.len()) as u64 + outline.size)
}
