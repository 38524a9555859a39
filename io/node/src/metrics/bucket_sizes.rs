//! The sizes of the largest buckets that a node leads.
//!
//! Counting reads the store. So it only happens on request, and takes at most a hundredth of the
//! time. In between, requests get the previous result.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::operation::{BucketInfo, ReadOp, Reply};
use drey_core::{Error, GroupId};

/// The maximum number of buckets in a result.
const BUCKETS_MAX: usize = 100;

/// The pause after a count, as a multiple of its duration.
const PAUSE: u32 = 100;

/// The time limit for each group.
const TIMEOUT_MS: u64 = 2_000;

/// The sizes that were counted last.
#[derive(Debug, Default)]
pub(crate) struct BucketSizes(Mutex<LastCount>);

#[derive(Debug, Default)]
struct LastCount {
    /// When the next count may begin.
    again: Option<Instant>,
    largest: Vec<BucketInfo>,
}

impl BucketSizes {
    /// Returns the largest buckets of these groups. `read` performs a read of a group, with a time
    /// limit in milliseconds.
    pub(crate) async fn largest<R>(
        &self,
        groups: impl Iterator<Item = GroupId>,
        read: impl Fn(GroupId, ReadOp, u64) -> R,
    ) -> Vec<BucketInfo>
    where
        R: Future<Output = Result<Reply, Error>>,
    {
        let began = Instant::now();
        if let Some(largest) = self.begin(began) {
            return largest;
        }
        let mut buckets = Vec::new();
        for group in groups {
            let op = ReadOp::ListBuckets { prefix: String::new() };
            // A group that cannot answer is left out.
            if let Ok(Reply::Buckets(found)) = read(group, op, TIMEOUT_MS).await {
                buckets.extend(found);
                buckets.sort_by(|one, other| (other.bytes_estimate, &one.name).cmp(&(one.bytes_estimate, &other.name)));
                buckets.truncate(BUCKETS_MAX);
            }
        }
        let counted = LastCount { again: Some(Instant::now() + PAUSE * began.elapsed()), largest: buckets.clone() };
        *self.counted() = counted;
        buckets
    }

    /// Returns the previous result. Returns `None` if it is time to count again, which the caller
    /// then must do.
    fn begin(&self, now: Instant) -> Option<Vec<BucketInfo>> {
        let mut counted = self.counted();
        if counted.again.is_some_and(|again| now < again) {
            return Some(counted.largest.clone());
        }
        // Other callers count again after this time, if this one is cancelled.
        counted.again = Some(now + Duration::from_millis(TIMEOUT_MS));
        None
    }

    fn counted(&self) -> MutexGuard<'_, LastCount> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
