//! `DeleteRange`: removes the keys of a range. A limited number is removed one by one; a whole
//! bucket is emptied at once.
//!
//! To empty a bucket, the write gives it another data version. All keys with the old one are
//! left to the purge, or to the bucket's history. So this is one small write, however many keys
//! there are.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_STEP_BYTES;
use drey_types::knobs::Knob;
use drey_types::limits::{
    DELETE_RANGE_BYTES_MAX, DELETE_RANGE_KEYS_MAX, DELETE_STEP_BYTES_MAX, DELETE_STEP_KEYS_MAX, EMPTYINGS_KEPT_MAX,
    REPLY_BYTES_MAX, STEP_BYTES_MAX,
};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::Reply;
use drey_types::small_limits;
use drey_types::store::{Read, StoreError};

use crate::applier::{Applier, Outcome, TargetBucket};
use crate::deletions::Deleted;
use crate::feed::RecentKind;
use crate::record::{Bucket, ValueHeader, damaged};

/// The records of a range, as many as one command may remove.
#[derive(Default)]
pub(super) struct FoundRecords {
    records: Vec<FoundRecord>,
    /// The length of the prefix that the store has in front of the user's keys.
    prefix_len: usize,
    /// The size of the keys and values that were read.
    bytes: usize,
    /// Whether the range has more records.
    pub(super) more: bool,
}

struct FoundRecord {
    store_key: Bytes,
    expiry_ms: Option<u64>,
    /// Whether the value has not expired, so that its removal counts for the user.
    is_live: bool,
}

impl FoundRecords {
    /// Returns the user's keys that have not expired.
    pub(super) fn live_keys(&self) -> Vec<Bytes> {
        let live = self.records.iter().filter(|record| record.is_live);
        live.map(|record| record.store_key.slice(self.prefix_len..)).collect()
    }
}

/// The most that a range delete removes.
#[derive(Clone, Copy)]
pub(super) struct Removable {
    keys: usize,
    /// The size of the keys and values.
    bytes: usize,
    /// The size of the keys, if they are returned.
    returned_bytes: usize,
}

impl Removable {
    /// In one step, and before format 17 also at once.
    const STEP: Removable = Removable {
        keys: DELETE_STEP_KEYS_MAX,
        bytes: DELETE_STEP_BYTES_MAX,
        returned_bytes: small_limits::REPLY_BYTES_MAX,
    };
    /// A history copies each removed value, while the other buckets of the group wait.
    const STEP_WITH_HISTORY: Removable = Removable { bytes: STEP_BYTES_MAX, ..Removable::STEP };
    const AT_ONCE: Removable =
        Removable { keys: DELETE_RANGE_KEYS_MAX, bytes: DELETE_RANGE_BYTES_MAX, returned_bytes: REPLY_BYTES_MAX };

    pub(super) fn without(self, found: &FoundRecords) -> Removable {
        let (keys, bytes) = (self.keys.saturating_sub(found.records.len()), self.bytes.saturating_sub(found.bytes));
        Removable { keys, bytes, ..self }
    }

    /// Returns the error for a range that has more.
    pub(super) fn exceeded(self) -> Error {
        Error::invalid(format!(
            "the range has more than {} keys or {} MiB, too much to delete atomically: delete it in steps",
            self.keys,
            self.bytes >> 20
        ))
    }
}

impl Applier<'_> {
    pub(super) fn removable_at_once(&self) -> Removable {
        if self.has_bounds() { Removable::AT_ONCE } else { Removable::STEP }
    }

    pub(super) fn delete_range(
        &mut self,
        name: &BucketName,
        range: &KeyRange,
        return_keys: bool,
        in_steps: bool,
    ) -> Outcome {
        let target = self.target(name)?;
        let emptyings = self.machine.buckets.histories.get(name).map_or(0, |history| history.emptyings.len());
        if range.is_everything() && !return_keys && !in_steps && emptyings < Knob::EmptyingsKept.or(EMPTYINGS_KEPT_MAX)
        {
            return self.empty_bucket(&target);
        }
        let max = match in_steps {
            true if target.has_history && self.format >= FORMAT_WITH_STEP_BYTES => Removable::STEP_WITH_HISTORY,
            true => Removable::STEP,
            false => self.removable_at_once(),
        };
        let found = self.find_range(&target, range, return_keys, max)?;
        if found.more && !in_steps {
            return Err(max.exceeded().into());
        }
        let keys = if return_keys { found.live_keys() } else { Vec::new() };
        let more = found.more;
        let deleted = Some(self.remove_found(&target, found, self.version_of(&target).next())?);
        Ok(Reply::DeleteRange { deleted, keys, more, version: self.version_of(&target) })
    }

    /// Finds the records of a range that one command may remove: at least one, if there are any.
    pub(super) fn find_range(
        &self,
        target: &TargetBucket,
        range: &KeyRange,
        return_keys: bool,
        max: Removable,
    ) -> Result<FoundRecords, StoreError> {
        let (start, end) = target.data.range(range);
        let prefix_len = target.data.len();
        let mut found = FoundRecords { prefix_len, ..FoundRecords::default() };
        if start >= end {
            return Ok(found);
        }
        let mut key_bytes = 0;
        let mut failed = None;
        self.scan_outlines(&start, &end, false, &mut |store_key, record| {
            // The prefix does not count, because its length differs between replicas.
            found.bytes += store_key.len() - prefix_len + record.len;
            key_bytes += store_key.len() - prefix_len;
            let is_full = found.records.len() >= max.keys
                || found.bytes > max.bytes
                || (return_keys && key_bytes > max.returned_bytes);
            if is_full && !found.records.is_empty() {
                found.more = true;
                return ControlFlow::Break(());
            }
            match ValueHeader::decode(record.start) {
                Ok((header, _)) => {
                    let store_key = Bytes::copy_from_slice(store_key);
                    let is_live = header.lives_at(target.hidden_ms);
                    found.records.push(FoundRecord { store_key, expiry_ms: header.expiry_ms, is_live });
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    failed = Some(damaged(store_key, error));
                    ControlFlow::Break(())
                }
            }
        })?;
        failed.map_or(Ok(found), Err)
    }

    /// Removes the records that were found. Returns the number of keys that had not expired.
    pub(super) fn remove_found(
        &mut self,
        target: &TargetBucket,
        found: FoundRecords,
        version: Version,
    ) -> Result<u64, StoreError> {
        let count = found.records.len() - usize::from(is_on(Mutation::RangeLeavesLast) && !found.records.is_empty());
        let removed = found.records[..count].iter().filter(|record| record.is_live).count();
        let keys = found.records.into_iter().take(count).map(|record| (record.store_key, record.expiry_ms));
        self.remove_keys(target, keys.collect(), version)?;
        Ok(removed as u64)
    }

    fn empty_bucket(&mut self, target: &TargetBucket) -> Outcome {
        let is_empty = self.is_empty(target.data_version)?;
        if is_empty {
            self.note_deletion(target, Deleted::EmptyBucket);
        } else {
            self.empty_at_once(target, self.version_of(target).next())?;
        }
        let (deleted, version) = (is_empty.then_some(0), self.version_of(target));
        Ok(Reply::DeleteRange { deleted, keys: Vec::new(), more: false, version })
    }

    /// Gives a bucket the group's next version as its data version.
    pub(super) fn empty_at_once(&mut self, target: &TargetBucket, version: Version) -> Result<(), Error> {
        let bucket = Bucket { emptied_version: Some(self.next_version()), ..*self.machine.bucket(target.name)? };
        if target.has_history {
            self.record_emptying(target, version);
        } else {
            self.machine.meta.version = version;
            self.note_bucket_change(target.name, RecentKind::Clear, version);
            self.note_ending(target.name, target.data_version);
            self.leave_to_purge(target.data_version);
        }
        self.machine.sizes.add_empty(&bucket);
        self.put_bucket(target.name, bucket);
        Ok(())
    }
}
