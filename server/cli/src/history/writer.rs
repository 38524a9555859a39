//! Writes differences in batches, each only if its key is still as it was read.

use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::{self, Condition, Entry};
use drey_client::{Batch, Bucket, Error, Txn};

use super::diff::{Counts, Difference};

/// The limits of one write. A last key of any size still fits into a batch.
const WRITTEN_KEYS_MAX: usize = 1_000;
const WRITTEN_BYTES_MAX: usize = 900 << 10;
/// A history copies the replaced values. So many of their bytes count as one that is written.
const REPLACED_PER_WRITTEN: usize = 32;

pub(super) struct Writer {
    bucket: Bucket,
    has_default_ttl: bool,
    copies_default_ttls: bool,
    /// The version of this bucket whose flags of Consul's API the keys get.
    pub flags_of_version: Option<u64>,
    waiting: Vec<Difference>,
    bytes: usize,
    pub written: Counts,
    /// The first key that has changed meanwhile, and the number of such keys.
    pub conflicts: Option<(Bytes, u64)>,
}

impl Writer {
    pub(super) fn new(bucket: Bucket, source: &proto::Bucket, target: &proto::Bucket) -> Writer {
        Writer {
            bucket,
            has_default_ttl: target.default_ttl_ms.is_some(),
            copies_default_ttls: source.had_default_ttl,
            flags_of_version: None,
            waiting: Vec::new(),
            bytes: 0,
            written: Counts::default(),
            conflicts: None,
        }
    }

    /// Adds a difference, and writes those that wait if they are enough.
    pub(super) async fn push(&mut self, one: Difference) -> Result<(), Error> {
        let size = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| entry.value.len());
        // The key is compared, written, and may lose a time to live.
        self.bytes += 3 * one.key.len() + size(&one.after) + size(&one.before) / REPLACED_PER_WRITTEN;
        self.waiting.push(one);
        if self.waiting.len() < WRITTEN_KEYS_MAX && self.bytes < WRITTEN_BYTES_MAX {
            Ok(())
        } else {
            self.flush().await
        }
    }

    /// Writes the waiting differences at once. If a key has changed, finds it by halving them.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        let all = std::mem::take(&mut self.waiting);
        self.bytes = 0;
        let mut parts = if all.is_empty() { Vec::new() } else { vec![&all[..]] };
        while let Some(part) = parts.pop() {
            if self.bucket.txn(self.txn(part)).await?.succeeded {
                part.iter().for_each(|difference| self.written.add(difference));
            } else if let [changed] = part {
                self.conflicts.get_or_insert((changed.key.clone(), 0)).1 += 1;
            } else {
                parts.extend(part.rchunks(part.len().div_ceil(2)));
            }
        }
        Ok(())
    }

    fn txn(&self, differences: &[Difference]) -> Txn {
        let (mut txn, mut batch) = (Txn::new(), Batch::new());
        for Difference { key, before, after, .. } in differences {
            txn = txn.when(key.clone(), Condition::version_is(before.as_ref().map_or(0, |entry| entry.version)));
            batch = match after.clone() {
                None => batch.delete(key.clone()),
                Some(Entry { key, value, ttl_ms: Some(ms), .. }) => {
                    batch.put_with_ttl(key, value, Duration::from_millis(ms))
                }
                Some(Entry { key, value, .. }) if self.has_default_ttl => {
                    batch.put(key.clone(), value).expire(key, None)
                }
                Some(Entry { key, value, .. }) => batch.put(key, value),
            };
        }
        txn.then(batch).copies_default_ttls(self.copies_default_ttls).flags_of_version(self.flags_of_version)
    }
}
