//! The state of a node at one moment, as far as the rules need it. Taking it reads no keys.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use drey_core::copies::CopyStatus;
use drey_core::disk_space::IndexMemory;
use drey_core::operation::ReadMode;
use drey_core::operation::bucket_state::{BucketState, Omission};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::system::regions::Regions;
use drey_core::unfinished_buckets::is_unfinished;
use drey_core::{DiskSpaceLevel, Error, NodeId};
use drey_node::calls::buckets::join_all;
use drey_node::calls::states;
use drey_node::metrics::Durations;
use drey_node::metrics::log_writes::LogProgress;
use drey_node::node::instruments::{certificate_end, log_progress};
use drey_node::node::standby::Standby;
use drey_node::{NodeHandle, NodeStatus, runtime};
use drey_tls::Holder;

use super::expiries::EndingToken;

/// The number of samples that are kept.
const SAMPLES_MAX: usize = 61;

#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    pub(super) mono_ms: u64,
    pub(super) wall_ms: u64,
    pub(super) status: NodeStatus,
    pub(super) log_syncs: Durations,
    /// By shard.
    pub(super) log_writes: Vec<LogProgress>,
    pub(super) round_trips: BTreeMap<NodeId, Durations>,
    /// The members that the node reaches only through another one, each with that relay.
    pub(super) relayed: Vec<(NodeId, NodeId)>,
    pub(super) copies: Vec<CopyStatus>,
    pub(super) regions: Regions,
    pub(super) standby: Option<Standby>,
    pub(super) memory_budget_bytes: u64,
    pub(super) indexes: (IndexMemory, DiskSpaceLevel),
    pub(super) certificate_end_ms: Option<u64>,
    /// The certificates of its CAs, and those of its clients that end soon.
    pub(super) other_certificates: [Vec<Holder>; 2],
    pub(super) ending_tokens: Vec<EndingToken>,
    /// The issuers whose keys it keeps failing to refresh, each with the reason.
    pub(super) failing_issuers: Vec<(String, String)>,
    pub(super) waives_admissions: bool,
    pub(super) backup: Option<drey_backup::Status>,
    /// Whether the node can serve. Until then, it may not know the settings of its cluster.
    pub(super) is_ready: bool,
    /// The buckets that this node leads, if they have more than keys. Earlier samples keep only those that evict.
    pub(super) buckets: Vec<BucketState>,
    /// What a backup would lack of any bucket.
    pub(super) omissions: Vec<Omission>,
}

impl Sample {
    pub(super) async fn of(node: &NodeHandle) -> Result<Sample, Error> {
        let status = node.status().await?;
        let measured = node.measured();
        let now = runtime::now();
        let log_writes = log_progress(node);
        let since_1970 = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // A frozen disk must not hold up the finding about it.
        let hurried = node.with_timeout(Duration::from_secs(1));
        let groups = status.groups.iter().map(|(_, group)| group).filter(|group| group.group != SYSTEM_GROUP);
        // Sent together, the reads of a shard share one view of its store.
        let reads = groups.clone().map(|group| states::of_group(&hurried, ReadMode::Local, group.group));
        let mut buckets = Vec::new();
        let mut omissions = Vec::new();
        for (found, group) in join_all(reads).await.into_iter().zip(groups) {
            let found = found.unwrap_or_default();
            omissions.extend(found.iter().filter(|it| !is_unfinished(&it.info.name)).filter_map(BucketState::omission));
            if group.leader == Some(status.node) {
                buckets.extend(found);
            }
        }
        Ok(Sample {
            mono_ms: now.mono_ms,
            wall_ms: now.wall_ms,
            log_syncs: measured.log_syncs,
            log_writes,
            round_trips: measured.round_trips,
            relayed: drey_node::node::instruments::relayed_members(node),
            copies: node.copies(),
            regions: drey_node::node::instruments::members(node).regions().clone(),
            standby: Standby::of(node),
            indexes: drey_node::node::instruments::indexes(node),
            memory_budget_bytes: drey_node::memory_budget(),
            certificate_end_ms: certificate_end(node).map(|end| since_1970(end).as_millis() as u64),
            other_certificates: drey_node::node::instruments::other_certificates(node),
            ending_tokens: EndingToken::all_of(node, now.wall_ms),
            failing_issuers: crate::access::issuers::refresh::failing_issuers(node),
            waives_admissions: drey_node::auth::admission::waives_admissions(node),
            backup: drey_backup::Status::of(node),
            is_ready: drey_node::node::instruments::readiness(node).cluster,
            buckets,
            omissions,
            status,
        })
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.log_writes.iter().map(|shard| shard.bytes).sum()
    }
}

/// The samples of the last minute.
#[derive(Debug, Default)]
pub(super) struct Samples {
    pub(super) latest: Sample,
    /// The newest first.
    earlier: VecDeque<Sample>,
}

impl Samples {
    pub(super) fn push(&mut self, sample: Sample) {
        let mut former = std::mem::replace(&mut self.latest, sample);
        former.buckets.retain(|bucket| bucket.policy.as_ref().is_some_and(|policy| policy.evicts));
        former.omissions = Vec::new();
        former.other_certificates = Default::default();
        former.ending_tokens = Vec::new();
        // The first one replaces the default.
        if !former.status.groups.is_empty() {
            self.earlier.push_front(former);
            self.earlier.truncate(SAMPLES_MAX);
        }
    }

    /// Returns the samples that are at least so old, the newest first.
    pub(super) fn older_than(&self, age_ms: u64) -> impl Iterator<Item = &Sample> {
        self.earlier.iter().filter(move |sample| self.age_ms(sample) >= age_ms)
    }

    /// Returns all samples back to the first that is at least so old. None, if there is no such sample yet.
    pub(super) fn span(&self, age_ms: u64) -> Option<Vec<&Sample>> {
        let last = self.earlier.iter().position(|sample| self.age_ms(sample) >= age_ms)?;
        Some(std::iter::once(&self.latest).chain(self.earlier.range(..=last)).collect())
    }

    pub(super) fn age_ms(&self, sample: &Sample) -> u64 {
        self.latest.mono_ms.saturating_sub(sample.mono_ms)
    }
}
