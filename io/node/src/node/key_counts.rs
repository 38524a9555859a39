//! Recent counts of the keys of large buckets.
//!
//! A put does not read whether its key is new, so only a scan can count. It reads no values. A node scans when
//! somebody asks, and then reuses the result for fifty times as long as the scan took.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, Operation, Page, ReadMode, ReadOp};
use drey_core::placement::group_of;
use drey_core::{Error, Version};
use futures_lite::future;

use crate::calls::Ask;
use crate::calls::requests::FromReply;
use crate::node::handle::NodeHandle;
use crate::runtime;
use crate::threads::mailbox;

/// A scan ends after this time, because it holds a view and displaces cached data.
const SCAN_TIME_MAX: Duration = Duration::from_secs(10);
const REUSE_PER_SCAN_TIME: u32 = 50;
/// A bucket with fewer keys is scanned for each question, as long as that is quick.
const REUSED_KEYS_MIN: u64 = 5_000;
const QUICK_MAX: Duration = Duration::from_millis(20);
/// For this much longer, a count stands in for one that is under way.
const GRACE: Duration = Duration::from_secs(60);
const SCANS_MAX: usize = 2;
const COUNTS_MAX: usize = 4_096;

/// What a scan has found in a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys and values.
    pub bytes: u64,
    /// The number of keys with a time to live.
    pub expiring: u64,
    /// The sum of their times.
    pub ttl_sum_ms: u128,
    /// Whether the bucket may have further keys.
    pub is_lower_bound: bool,
}

/// A bucket, with the version of its creation.
type Named = (BucketName, Version);

#[derive(Debug, Default)]
pub(crate) struct KeyCounts(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// With the time until which each is reused.
    counts: BTreeMap<Named, (KeyCount, Instant)>,
    scanning: Vec<Named>,
}

impl KeyCounts {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The right to scan a bucket.
struct Turn {
    node: NodeHandle,
    bucket: Named,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.node.shared.key_counts.lock().scanning.retain(|bucket| *bucket != self.bucket);
    }
}

impl Turn {
    async fn count(self) -> Result<KeyCount, Error> {
        let (began, mut count) = (Instant::now(), KeyCount::default());
        let group = group_of(&self.bucket.0, self.node.groups());
        let ask = |mode, read| Ask::request(&self.node, Operation::Read(group, mode, read));
        let mut reply =
            ask(ReadMode::Linearizable, ReadOp::Count { bucket: self.bucket.0.clone(), with_sizes: true }).await?;
        loop {
            let page = Page::from_reply(reply)?;
            for entry in page.entries {
                count.keys += 1;
                count.bytes += entry.key.len() as u64 + entry.value_bytes();
                count.expiring += u64::from(entry.ttl_ms.is_some());
                count.ttl_sum_ms += u128::from(entry.ttl_ms.unwrap_or_default());
            }
            let Some(view) = page.next else { break };
            if began.elapsed() > SCAN_TIME_MAX {
                count.is_lower_bound = true;
                // If this fails, the view expires.
                _ = ask(ReadMode::Local, ReadOp::ScanEnd { view }).await;
                break;
            }
            reply = ask(ReadMode::Local, ReadOp::ScanNext { view }).await?;
        }
        let (took, now) = (began.elapsed(), Instant::now());
        let is_cheap = count.keys < REUSED_KEYS_MIN && took < QUICK_MAX;
        let until = if is_cheap { now } else { now + took * REUSE_PER_SCAN_TIME };
        let counts = &mut self.node.shared.key_counts.lock().counts;
        if counts.len() >= COUNTS_MAX {
            let soonest = counts.iter().min_by_key(|(_, (_, until))| *until).map(|(bucket, _)| bucket.clone());
            soonest.and_then(|bucket| counts.remove(&bucket));
        }
        counts.insert(self.bucket.clone(), (count, until));
        Ok(count)
    }
}

/// Returns a recent count of a bucket, if there is one by `deadline`. A scan that it has begun goes on
/// after that, on the caller's executor. If the bucket `is_small` now, a count from when it was large is of no use.
pub async fn recent_count(node: &NodeHandle, info: &BucketInfo, is_small: bool, deadline: Instant) -> Option<KeyCount> {
    let (bucket, now) = ((info.name.clone(), info.created_version), Instant::now());
    let (former, turn) = {
        let mut state = node.shared.key_counts.lock();
        let former = state.counts.get(&bucket).copied().filter(|(_, until)| now < *until + GRACE);
        let former = former.filter(|(count, _)| !is_small || count.keys < REUSED_KEYS_MIN);
        let may_scan = state.scanning.len() < SCANS_MAX && !state.scanning.contains(&bucket);
        if !may_scan || former.is_some_and(|(_, until)| now < until) {
            return former.map(|(count, _)| count);
        }
        state.scanning.push(bucket.clone());
        (former.map(|(count, _)| count), Turn { node: node.clone(), bucket })
    };
    let (sender, counted) = mailbox::reply();
    runtime::spawn_boxed(async move { _ = sender.send(turn.count().await.ok()) });
    let timeout = async {
        runtime::sleep(deadline.saturating_duration_since(now)).await;
        None
    };
    future::or(async { counted.await.ok().flatten() }, timeout).await.or(former)
}
