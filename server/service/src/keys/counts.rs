//! The numbers of keys in buckets. The description of a bucket counts only its first keys, so a large one needs
//! a scan.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::limits::{BYTES_COUNTED_MAX, KEYS_COUNTED_MAX};
use drey_core::name::BucketName;
use drey_core::operation::BucketInfo;
use drey_core::system::Permission;
pub use drey_node::node::key_counts::KeyCount;
use drey_node::node::key_counts::recent_count;

use super::scan;
use crate::Call;

/// How long a call waits for the scans that it has begun.
const WAIT: Duration = Duration::from_millis(500);

/// Counts the keys of one moment. The first count of a large bucket is a scan of its keys, and later ones are cheap.
pub async fn exact(call: &Call, bucket: BucketName) -> Result<u64, Error> {
    scan::count(call, bucket).await
}

/// Returns the count of a bucket that was described alone. Those of large buckets may be some minutes old.
pub async fn of_bucket(call: &Call, bucket: &BucketInfo) -> KeyCount {
    count(call, bucket, Some(1), false, Instant::now() + WAIT).await
}

/// Like [`of_bucket`], for a list of buckets. Only `with_times` counts the keys that expire in each.
pub async fn of_list(call: &Call, buckets: &[BucketInfo], with_times: bool) -> Vec<KeyCount> {
    // The buckets of a group share the limits of its list, also those that the caller may not see.
    let mut shares = BTreeMap::new();
    if call.is_open() || call.is_administrator() {
        buckets.iter().for_each(|bucket| *shares.entry(bucket.group).or_default() += 1);
    }
    let (deadline, mut counts) = (Instant::now() + WAIT, Vec::with_capacity(buckets.len()));
    for bucket in buckets {
        counts.push(count(call, bucket, shares.get(&bucket.group).copied(), with_times, deadline).await);
    }
    counts
}

async fn count(
    call: &Call,
    bucket: &BucketInfo,
    share: Option<usize>,
    with_times: bool,
    deadline: Instant,
) -> KeyCount {
    if call.may(Permission::Read, &bucket.name).is_err() {
        return KeyCount { is_lower_bound: true, ..KeyCount::default() };
    }
    let (keys, bytes) = (bucket.keys_estimate, bucket.bytes_estimate);
    // Expired keys use up the limits too, so a description may end before it has counted so many.
    let is_far_below = |count: u64, max: usize| share.is_some_and(|share| count < (max / share / 2) as u64);
    let is_whole = keys == 0 || (is_far_below(keys, KEYS_COUNTED_MAX) && is_far_below(bytes, BYTES_COUNTED_MAX));
    let scanned = if !is_whole || (with_times && keys > 0) {
        recent_count(call.backend().node(), bucket, is_whole, deadline).await
    } else {
        None
    };
    match scanned {
        Some(scanned) if is_whole => KeyCount { keys, bytes, expiring: scanned.expiring.min(keys), ..scanned },
        Some(scanned) => KeyCount { keys: scanned.keys.max(keys), bytes: scanned.bytes.max(bytes), ..scanned },
        None => KeyCount { keys, bytes, is_lower_bound: !is_whole, ..KeyCount::default() },
    }
}
