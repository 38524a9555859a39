//! The metrics of a node for Prometheus, from its status and from the measurements of its
//! executors.
//!
//! The names follow the conventions of Prometheus. The unit in a name is always seconds or bytes.
//! `process_*` are the standard metrics of Prometheus' client libraries, and [`etcd`] has those of etcd.

mod etcd;
pub mod rpc_counts;
mod sample;
mod text;

use std::collections::BTreeMap;
use std::fmt;

use drey_client::proto::Finding;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, GroupStatus, LimitStatus, ReadMode};
use drey_node::metrics::Measured;
use drey_node::metrics::peer_traffic::PeerTraffic;
use drey_node::store::StoreReads;
use drey_node::{NodeStatus, Readiness};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::registry::{Registry, Unit};

use crate::{Call, findings, history, status};
use text::Writer;

pub use sample::sample;
pub use text::Format;

/// The limits whose use is memory.
const MEMORY_POOLS: [&str; 6] =
    ["request_bytes", "reply_bytes", "task_bytes", "held_bytes", "message_bytes", "buffer_bytes"];

/// Returns all metrics of the node as text.
pub async fn metrics(call: &Call, format: Format) -> Result<String, Error> {
    let status = status::status(call).await?;
    let backend = call.backend();
    let (readiness, mut buckets) = (backend.readiness(), backend.largest_buckets(&status).await);
    let rules = backend.access();
    if !rules.is_open() {
        buckets.retain(|bucket| call.caller().may_see(&rules, bucket.name.as_str()));
    }
    let described = async { history::describe_all_in(ReadMode::Local, backend.node(), buckets.clone()).await }.await;
    let histories = described.into_iter().flatten().filter_map(|(bucket, history)| Some((bucket.name, history?.bytes)));
    let histories = histories.collect();
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Snapshot {
        status,
        readiness,
        buckets,
        histories,
        measured: backend.measured(),
        backup: drey_backup::Status::of(backend.node()),
        standby: standby_of(backend.node()),
        findings: findings::current(backend.node()),
        peer_traffic: drey_node::node::instruments::peer_traffic(backend.node()),
        rpcs: rpc_counts::totals(),
        memory: drey_node::memory::in_use::memory_in_use(backend.node()),
    }));
    format.write(&registry).map_err(|_| Error::NotReady("the metrics cannot be written".into()))
}

/// Returns the region of a standby member, and its lag if that is known.
fn standby_of(node: &drey_node::NodeHandle) -> Option<(String, Option<u64>)> {
    let lag_ms = drey_node::node::standby::Standby::of(node)?.lag_ms;
    Some((drey_node::node::instruments::members(node).regions().of(node.node_id())?.to_owned(), lag_ms))
}

/// The state of a node at one moment.
#[derive(Debug)]
struct Snapshot {
    status: NodeStatus,
    readiness: Readiness,
    buckets: Vec<BucketInfo>,
    /// The sizes of their histories.
    histories: Vec<(BucketName, u64)>,
    measured: Measured,
    backup: Option<drey_backup::Status>,
    standby: Option<(String, Option<u64>)>,
    findings: Vec<Finding>,
    peer_traffic: PeerTraffic,
    rpcs: BTreeMap<&'static str, rpc_counts::Totals>,
    /// The parts of its memory that no limit counts.
    memory: Vec<(&'static str, u64)>,
}

impl Collector for Snapshot {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = Writer(encoder);
        self.node(&mut out)?;
        self.groups(&mut out)?;
        self.requests(&mut out)?;
        self.watches(&mut out)?;
        self.durations(&mut out)?;
        self.limits(&mut out)?;
        self.memory(&mut out)?;
        self.data(&mut out)?;
        self.transfers(&mut out)?;
        self.backup(&mut out)?;
        self.standby(&mut out)?;
        self.findings(&mut out)?;
        self.as_etcd(&mut out)?;
        self.process(&mut out)
    }
}

impl Snapshot {
    fn node(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Snapshot { status, readiness, .. } = self;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let program =
            [("name", &status.name), ("version", &version), ("engine", &status.engine), ("runtime", &status.runtime)];
        out.gauges("drey_node_info", "What the node is. The value is always 1.", None, [(program.to_vec(), 1)])?;
        let uptime = status.uptime_ms as f64 / 1e3;
        out.gauge("drey_uptime", "Time since the node started.", Some(&Unit::Seconds), uptime)?;
        let help = "Whether the node can serve clients, as /readyz says: 1 or 0.";
        out.gauge("drey_ready", help, None, u64::from(readiness.is_ready()))?;
        out.gauge("drey_members", "Members of the cluster.", None, status.members.len() as u64)?;
        let reachable = status.members.iter().filter(|member| status.is_reachable(member.id)).count() as u64;
        out.gauge("drey_reachable_members", "Members that this node can reach, itself included.", None, reachable)
    }

    fn groups(&self, out: &mut Writer<'_>) -> fmt::Result {
        let status = &self.status;
        let by_group = |value: &dyn Fn(&GroupStatus) -> u64| {
            let groups = status.groups.iter();
            groups.map(|(_, group)| (label("group", group.group.0.to_string()), value(group))).collect::<Vec<_>>()
        };
        let leads = by_group(&|group| (group.leader == Some(status.node)).into());
        out.gauges("drey_is_leader", "Whether this node leads the group: 1 or 0.", None, leads)?;
        let has_leader = by_group(&|group| group.leader.is_some().into());
        out.gauges("drey_has_leader", "Whether this node knows a leader of the group: 1 or 0.", None, has_leader)?;
        let help = "Changes of leaders that this node has seen.";
        out.counter("drey_leader_changes", help, None, status.leader_changes as f64)?;
        let applied = by_group(&|group| group.applied.0);
        out.gauges("drey_applied_index", "The last log entry that this node has applied.", None, applied)?;
        let lag = by_group(&|group| group.committed.0.saturating_sub(group.applied.0));
        out.gauges("drey_lag_entries", "Log entries that are committed, but not applied on this node.", None, lag)
    }

    fn requests(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Measured { requests, request_durations, connections, .. } = &self.measured;
        let requests = requests.iter().map(|request| {
            let labels = [("protocol", request.protocol), ("operation", request.operation), ("code", request.code)];
            (labels.to_vec(), request.count)
        });
        out.counters("drey_requests", "Operations of clients, by result: ok, or the code of an error.", requests)?;
        let durations =
            request_durations.iter().map(|(operation, durations)| (label("operation", *operation), durations));
        out.histograms("drey_request_duration", "How long operations of clients took.", durations)?;
        let peers = self.status.limits.iter().find(|limit| limit.name == "connections_peers");
        let peers = peers.map(|limit| ("peer", limit.used));
        let connections = connections.iter().copied().chain(peers).map(|(name, open)| (label("protocol", name), open));
        let help = "Open connections. grpc has those that use HTTP/2, rest those that use HTTP/1, and peer those from \
                    other members.";
        out.gauges("drey_connections", help, None, connections)
    }

    fn watches(&self, out: &mut Writer<'_>) -> fmt::Result {
        let watches = &self.measured.watches;
        // One that ends in the meantime may only be counted as ended.
        out.gauge("drey_watch_open", "Open watches.", None, watches.begun.saturating_sub(watches.ended))?;
        out.counter("drey_watch_changes", "Changes that were sent to watchers.", None, watches.changes as f64)?;
        let help = "Watches that ended because this node no longer had their next changes.";
        out.counter("drey_watch_compacted", help, None, watches.compacted as f64)
    }

    fn durations(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Measured { log_syncs, applies, read_indexes, round_trips, .. } = &self.measured;
        let help = "How long the log's disk took to write and sync. Every write of a client waits for it.";
        out.histogram("drey_log_sync_duration", help, log_syncs)?;
        let help = "How long the store took to apply the log entries that were committed together.";
        out.histogram("drey_apply_duration", help, applies)?;
        let help =
            "How long it took to confirm the leader for linearizable reads. Reads that arrive together share it.";
        out.histogram("drey_read_index_duration", help, read_indexes)?;
        let round_trips = round_trips.iter().filter_map(|(id, durations)| {
            let peer = self.status.members.iter().find(|member| member.id == *id)?;
            Some((label("peer", peer.name.clone()), durations))
        });
        let help = "How long other members took to answer heartbeats of this node.";
        out.histograms("drey_peer_round_trip", help, round_trips)
    }

    fn limits(&self, out: &mut Writer<'_>) -> fmt::Result {
        let by_limit = |value: &dyn Fn(&LimitStatus) -> u64| {
            self.status.limits.iter().map(|limit| (label("limit", limit.name), value(limit))).collect::<Vec<_>>()
        };
        out.gauges("drey_limit_used", "The current use of each limit.", None, by_limit(&|limit| limit.used))?;
        out.gauges("drey_limit_max", "The maximum of each limit.", None, by_limit(&|limit| limit.max))?;
        let refused = by_limit(&|limit| limit.refused);
        out.counters("drey_limit_refused", "How often a limit refused or delayed something.", refused)
    }

    fn memory(&self, out: &mut Writer<'_>) -> fmt::Result {
        let bytes = Some(&Unit::Bytes);
        let pools = self.status.limits.iter().filter(|limit| MEMORY_POOLS.contains(&limit.name));
        let parts = [&self.memory[..], &[("pools", pools.map(|pool| pool.used).sum())]].concat();
        let by_part = parts.iter().map(|(name, bytes)| (label("part", *name), *bytes));
        out.gauges("drey_memory_used", "The memory that each part of the node takes or has reserved.", bytes, by_part)?;
        let accounted_bytes = parts.iter().map(|(_, bytes)| bytes).sum();
        let help = "Resident memory beyond the sum of these parts: connections, threads, and what the allocator keeps.";
        let resident_bytes = self.measured.usage.process.memory_bytes;
        out.gauge("drey_memory_unaccounted", help, bytes, resident_bytes.saturating_sub(accounted_bytes))
    }

    fn data(&self, out: &mut Writer<'_>) -> fmt::Result {
        let bytes = Some(&Unit::Bytes);
        let (disk, usage) = (&self.status.disk_space.0, &self.measured.usage);
        out.gauge("drey_disk_free", "Free disk space.", bytes, disk.free_bytes)?;
        let help = "Disk space to be kept free. With less, the node leads nothing, and writes may be refused.";
        out.gauge("drey_disk_reserve", help, bytes, disk.reserve_bytes)?;
        out.gauge("drey_store", "Disk space that the store takes.", bytes, usage.store_bytes)?;
        let reads = StoreReads::so_far();
        let help = "Records that were read from the store or its cache. Each search counts as one more.";
        out.counter("drey_store_read_records", help, None, reads.records as f64)?;
        out.counter(
            "drey_store_read",
            "Keys and values that were read from the store or its cache.",
            bytes,
            reads.bytes as f64,
        )?;
        out.gauge("drey_log", "Disk space that the log takes.", bytes, usage.log_bytes)?;
        let by_bucket = |value: &dyn Fn(&BucketInfo) -> u64| {
            let buckets = self.buckets.iter();
            buckets.map(|bucket| (label("bucket", bucket.name.as_str().to_owned()), value(bucket))).collect::<Vec<_>>()
        };
        let help = "Keys of the 100 largest buckets that this node leads. Large buckets have at least so many.";
        out.gauges("drey_bucket_keys", help, None, by_bucket(&|bucket| bucket.keys_estimate))?;
        let histories = self.histories.iter().map(|(name, size)| (label("bucket", name.as_str().to_owned()), *size));
        out.gauges(
            "drey_bucket_history",
            "Past keys and values that those buckets keep until a compaction.",
            bytes,
            histories,
        )?;
        let help =
            "Keys and values of the 100 largest buckets that this node leads. Large buckets have at least so much.";
        out.gauges("drey_bucket", help, bytes, by_bucket(&|bucket| bucket.bytes_estimate))
    }

    fn transfers(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Measured { snapshots, differences, .. } = &self.measured;
        let help = "Snapshots that this node began to send to other members.";
        out.counter("drey_snapshot_started", help, None, snapshots.started as f64)?;
        let help = "Snapshots that other members have received from this node.";
        out.counter("drey_snapshot_sent", help, None, snapshots.sent as f64)?;
        let help = "The size of the snapshots that other members have received from this node.";
        out.counter("drey_snapshot_sent", help, Some(&Unit::Bytes), snapshots.sent_bytes as f64)?;
        let help = "Snapshots from other members that this node has installed.";
        out.counter("drey_snapshot_installed", help, None, snapshots.installed as f64)?;

        let scrubs = self.status.groups.iter().filter_map(|(_, group)| Some((group.group, group.scrub.as_ref()?)));
        let by_group = |value: u64, group: drey_core::GroupId| (label("group", group.0.to_string()), value);
        let passes = scrubs.clone().map(|(group, scrub)| by_group(scrub.passes, group));
        let help = "How often all replicas of the group were compared completely since this node leads it.";
        out.counters("drey_scrub_passes", help, passes)?;
        let ages = scrubs.filter_map(|(group, scrub)| Some(by_group(scrub.finished_ms_ago? / 1_000, group)));
        let help = "Time since all replicas of the group were compared completely.";
        out.gauges("drey_scrub_age", help, Some(&Unit::Seconds), ages)?;
        let help = "How often a scrub found replicas that differ.";
        out.counter("drey_scrub_differences", help, None, *differences as f64)
    }

    fn backup(&self, out: &mut Writer<'_>) -> fmt::Result {
        let help = "Whether the cluster backs itself up: 1 or 0.";
        out.gauge("drey_backup_enabled", help, None, u64::from(self.backup.is_some()))?;
        let help = "The continuous backup has all writes that are older than this. 0 if there is none.";
        let age_ms = self.backup.as_ref().map_or(0, |backup| backup.age_ms);
        out.gauge("drey_backup_age", help, Some(&Unit::Seconds), age_ms as f64 / 1e3)?;
        let help = "Whether the continuous backup is further behind than its interval explains: 1 or 0.";
        out.gauge("drey_backup_late", help, None, u64::from(self.backup.as_ref().is_some_and(|it| it.is_late)))?;
        let state = self.backup.as_ref().map(|backup| backup.state.clone()).unwrap_or_default();
        let help = "When `drey backup verify` last succeeded, as a Unix time. 0 if it never has.";
        out.gauge(
            "drey_backup_verified_timestamp",
            help,
            Some(&Unit::Seconds),
            state.verified_ms.unwrap_or(0) / 1_000,
        )?;
        let help = "Whether the last `drey backup verify` has failed: 1 or 0.";
        out.gauge("drey_backup_verification_failed", help, None, u64::from(state.verification_failure.is_some()))?;
        let problem = self.backup.as_ref().and_then(|backup| backup.problem.as_ref());
        let problem = problem.map(|why| (label("why", why.clone()), 1));
        out.gauges(
            "drey_backup_problem",
            "What fails in the continuous backup, or why it is late. The value is 1.",
            None,
            problem,
        )
    }

    fn standby(&self, out: &mut Writer<'_>) -> fmt::Result {
        let standby = || self.standby.iter().map(|(region, lag_ms)| (label("region", region.clone()), *lag_ms));
        let help = "This node is a standby member of the region. The value is 1 if its lag is known, and 0 if not.";
        out.gauges(
            "drey_standby_lag_known",
            help,
            None,
            standby().map(|(region, lag_ms)| (region, u64::from(lag_ms.is_some()))),
        )?;
        let help = "A forced promotion of this standby member would keep all writes that are older than this.";
        let lags = standby().filter_map(|(region, lag_ms)| Some((region, lag_ms?.div_ceil(1_000))));
        out.gauges("drey_standby_lag", help, Some(&Unit::Seconds), lags)
    }

    fn findings(&self, out: &mut Writer<'_>) -> fmt::Result {
        let count = |kind: &str| self.findings.iter().filter(|finding| finding.kind == kind).count() as u64;
        let kinds = findings::finding_kinds().into_iter().map(|kind| (label("kind", kind), count(kind)));
        out.gauges("drey_findings", "What this node finds wrong. `drey cluster` has the details.", None, kinds)?;
        let of_limit = |limit: findings::WriteLimit, is_reached: bool| {
            let has_state =
                |finding: &&Finding| finding.limit == limit.name() && finding.is_limit_reached == is_reached;
            (label("limit", limit.name()), self.findings.iter().filter(has_state).count() as u64)
        };
        let near = findings::WriteLimit::ALL.map(|limit| of_limit(limit, false));
        out.gauges(
            "drey_write_limits_near",
            "Limits of this node and of the buckets that it leads that will soon stop writes.",
            None,
            near,
        )?;
        let reached = findings::WriteLimit::ALL.map(|limit| of_limit(limit, true));
        out.gauges("drey_write_limits_reached", "Those of these limits that stop writes now.", None, reached)
    }

    /// The names and texts are those of Prometheus' own clients.
    fn process(&self, out: &mut Writer<'_>) -> fmt::Result {
        let (seconds, bytes) = (Some(&Unit::Seconds), Some(&Unit::Bytes));
        let Measured { usage, process_started, .. } = &self.measured;
        let process = &usage.process;
        let cpu = process.cpu_time.as_secs_f64();
        out.counter("process_cpu", "Total user and system CPU time spent in seconds.", seconds, cpu)?;
        out.gauge("process_open_fds", "Number of open file descriptors.", None, usage.open_files)?;
        let files_max = self.status.limits.iter().find(|limit| limit.name == "open_files").map_or(0, |limit| limit.max);
        out.gauge("process_max_fds", "Maximum number of open file descriptors.", None, files_max)?;
        out.gauge("process_virtual_memory", "Virtual memory size in bytes.", bytes, process.virtual_memory_bytes)?;
        out.gauge("process_resident_memory", "Resident memory size in bytes.", bytes, process.memory_bytes)?;
        let help = "Start time of the process since unix epoch in seconds.";
        out.gauge("process_start_time", help, seconds, process_started.as_secs_f64())
    }
}

fn label<V>(name: &'static str, value: V) -> Vec<(&'static str, V)> {
    vec![(name, value)]
}
