//! The one list of the limits that stop writes until somebody acts.
//!
//! Each limit says when it is near and when it is reached. The findings, the metrics `drey_write_limits_*` and etcd's alarms
//! all follow from that, and no match here has a default arm.

use drey_client::proto::Finding;
use drey_core::DiskSpaceLevel;
use drey_core::limits::HISTORY_PER_BOUND;
use drey_core::operation::BucketInfo;
use drey_core::operation::bucket_state::BucketState;

use super::rules::{of_bucket, of_member};
use super::sample::Samples;
use crate::text::numbers::{format_bytes, format_count};

/// A full bucket that has evicted nothing for this long refuses writes.
const EVICTED_WITHIN_MS: u64 = 5_000;

/// A limit at which a node or a bucket refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteLimit {
    Disk,
    Indexes,
    BucketSize,
    HistorySize,
    Leases,
}

/// A limit that is near.
struct Pressure {
    finding: Finding,
    /// Whether writes are refused already.
    is_reached: bool,
}

impl WriteLimit {
    /// Limits with the same kind of finding are neighbors.
    pub(crate) const ALL: [WriteLimit; 5] =
        [WriteLimit::Disk, WriteLimit::Indexes, WriteLimit::BucketSize, WriteLimit::HistorySize, WriteLimit::Leases];

    /// Returns its name in findings and metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            WriteLimit::Disk => "disk_reserve",
            WriteLimit::Indexes => "index_bytes",
            WriteLimit::BucketSize => "bucket_bytes",
            WriteLimit::HistorySize => "history_bytes",
            WriteLimit::Leases => "leases",
        }
    }

    /// Returns the kind of its findings.
    pub(super) fn kind(self) -> &'static str {
        match self {
            WriteLimit::Disk => "little_disk",
            WriteLimit::Indexes => "large_indexes",
            WriteLimit::BucketSize | WriteLimit::HistorySize | WriteLimit::Leases => "near_quota",
        }
    }

    /// Returns whether it refuses all new data, which etcd's clients know as the alarm `NOSPACE`.
    fn is_of_space(self) -> bool {
        match self {
            WriteLimit::Disk | WriteLimit::Indexes | WriteLimit::BucketSize | WriteLimit::HistorySize => true,
            WriteLimit::Leases => false,
        }
    }

    pub(super) fn findings(self, samples: &Samples) -> Vec<Finding> {
        let buckets = samples.latest.buckets.iter();
        let pressures: Vec<Pressure> = match self {
            WriteLimit::Disk => Vec::from_iter(little_disk(samples)),
            WriteLimit::Indexes => Vec::from_iter(large_indexes(samples)),
            WriteLimit::BucketSize => buckets.filter_map(|bucket| near_maximum_size(samples, bucket)).collect(),
            WriteLimit::HistorySize => buckets.filter_map(nearly_full_history).collect(),
            WriteLimit::Leases => buckets.filter_map(many_leases).collect(),
        };
        let complete = |Pressure { finding, is_reached }| Finding {
            limit: self.name().to_owned(),
            is_limit_reached: is_reached,
            ..finding
        };
        pressures.into_iter().map(complete).collect()
    }
}

/// Returns whether a finding says that its node, or `bucket`, has no space for new data.
pub fn means_no_space(finding: &Finding, bucket: Option<&str>) -> bool {
    let is_of_space = WriteLimit::ALL.iter().any(|limit| limit.name() == finding.limit && limit.is_of_space());
    finding.is_limit_reached && is_of_space && (finding.bucket.is_empty() || bucket == Some(&finding.bucket))
}

fn little_disk(Samples { latest, .. }: &Samples) -> Option<Pressure> {
    let (name, (space, level)) = (&latest.status.name, latest.status.disk_space);
    let effect = match level {
        DiskSpaceLevel::Enough if space.free_bytes / 2 >= space.reserve_bytes => return None,
        DiskSpaceLevel::Enough => "below that, it hands over its groups",
        DiskSpaceLevel::Low => "writes need a majority of members with enough space",
        DiskSpaceLevel::Exhausted => "it accepts no data",
    };
    let (free, reserve) = (format_bytes(space.free_bytes), format_bytes(space.reserve_bytes));
    let evidence = format!("{free} are free, and the reserve is {reserve}: {effect}");
    let next = "enlarge the disk, or delete data: `drey ls` shows the sizes of buckets";
    let finding = of_member(name, format!("{name} has little disk space"), evidence, next);
    Some(Pressure { finding, is_reached: space.free_bytes < space.reserve_bytes })
}

fn large_indexes(Samples { latest, .. }: &Samples) -> Option<Pressure> {
    let (memory, level) = latest.indexes;
    let effect = match level {
        DiskSpaceLevel::Enough if memory.used_bytes <= memory.max_bytes / 4 * 3 => return None,
        DiskSpaceLevel::Enough => "above that, it hands over its groups",
        DiskSpaceLevel::Low => "writes that add data need a majority of members with room",
        DiskSpaceLevel::Exhausted => "it accepts no data",
    };
    let name = &latest.status.name;
    let evidence = format!(
        "they take {}, and may take {}: {effect}",
        format_bytes(memory.used_bytes),
        format_bytes(memory.max_bytes)
    );
    let next = format!("give {name} more memory and raise its --memory, or delete keys");
    let finding = of_member(name, format!("the indexes of {name} fill their part of its memory"), evidence, next);
    Some(Pressure { finding, is_reached: level != DiskSpaceLevel::Enough })
}

fn is_near(used: u64, max: u64) -> bool {
    used >= max - max / 10
}

fn near_maximum_size(samples: &Samples, state: &BucketState) -> Option<Pressure> {
    let BucketInfo { name, bytes_estimate, max_bytes, .. } = &state.info;
    let max_bytes = (*max_bytes)?;
    let is_full = match &state.policy {
        // A bucket that evicts stays near its maximum by design.
        Some(policy) if policy.evicts => {
            let earlier = samples.older_than(EVICTED_WITHIN_MS).next()?;
            let then = earlier.buckets.iter().find(|bucket| bucket.info.name == *name)?.policy.as_ref()?;
            then.evicted_keys == policy.evicted_keys && *bytes_estimate >= max_bytes
        }
        _ => is_near(*bytes_estimate, max_bytes),
    };
    let (size, max) = (format_bytes(*bytes_estimate), format_bytes(max_bytes));
    let evidence = format!("it has {size} of {max}, at which it refuses writes that add data");
    let next =
        format!("delete keys: `drey largest {name}` finds the largest; or raise the limit with `drey update {name}`");
    let finding = of_bucket(name.as_str(), format!("bucket {name} is near its maximum size"), evidence, next);
    is_full.then_some(Pressure { finding, is_reached: *bytes_estimate >= max_bytes })
}

fn nearly_full_history(state: &BucketState) -> Option<Pressure> {
    let name = &state.info.name;
    let bytes = state.history?.bytes;
    let max_bytes = state.info.max_bytes?.saturating_mul(HISTORY_PER_BOUND);
    // One write can add as much as the bucket holds, which is a third of this limit.
    if state.history_yields || bytes < max_bytes - max_bytes / HISTORY_PER_BOUND {
        return None;
    }
    let evidence = format!(
        "it has {} of {}, at which the bucket refuses writes that add data",
        format_bytes(bytes),
        format_bytes(max_bytes)
    );
    let next = format!(
        "`drey compact {name}` removes old changes, `drey history {name} --keep TIME` keeps fewer, and `drey update \
         {name}` raises the limit"
    );
    let finding =
        of_bucket(name.as_str(), format!("the history of bucket {name} is near its maximum size"), evidence, next);
    Some(Pressure { finding, is_reached: bytes >= max_bytes })
}

fn many_leases(state: &BucketState) -> Option<Pressure> {
    let name = &state.info.name;
    if state.leases == 0 || !is_near(state.leases, state.leases_max) {
        return None;
    }
    let evidence = format!(
        "it has {} of {}, at which it refuses new ones",
        format_count(state.leases),
        format_count(state.leases_max)
    );
    let next = "look for a client that creates leases or sessions with long TTLs, and never ends them".to_owned();
    let finding =
        of_bucket(name.as_str(), format!("bucket {name} is near its limit of leases and sessions"), evidence, next);
    Some(Pressure { finding, is_reached: state.leases >= state.leases_max })
}
