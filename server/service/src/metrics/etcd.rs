//! The series of etcd's usual alerts and dashboard, under etcd's names, wherever they can mean the same.
//!
//! etcd has one Raft group. Its leader here is that of the group of the bucket `etcd`, and its changes are
//! an average: their sum over all groups would turn each restart into an alert.

use std::fmt;

use drey_core::name::BucketName;
use drey_core::operation::WRITE_NAMES;
use drey_core::placement::group_of;
use prometheus_client::registry::Unit;
use tonic::Code;

use super::rpc_counts::Totals;
use super::text::Writer;
use super::{Snapshot, label};
use crate::keyspace::DEFAULT_NAME;

/// The errors of a write that Raft did not commit in time.
const FAILED_PROPOSAL_CODES: [&str; 3] = ["no_leader", "outcome_unknown", "deadline_exceeded"];

impl Snapshot {
    pub(super) fn as_etcd(&self, out: &mut Writer<'_>) -> fmt::Result {
        self.etcd_server(out)?;
        self.etcd_disk(out)?;
        self.etcd_network(out)?;
        self.etcd_rpcs(out)
    }

    fn etcd_server(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Snapshot { status, readiness, measured, .. } = self;
        // One group has no buckets.
        let groups = (status.groups.len() as u32).saturating_sub(1).max(1);
        let id = BucketName::new(DEFAULT_NAME).ok().map(|name| group_of(&name, groups));
        let group = status.groups.iter().map(|(_, group)| group).find(|group| Some(group.group) == id);
        let leader = group.and_then(|group| group.leader);
        let help = "Whether the group of the bucket `etcd` has a leader, and most others too: 1 or 0.";
        out.gauge("etcd_server_has_leader", help, None, u64::from(leader.is_some() && readiness.buckets))?;
        let help = "Whether this node leads that group: 1 or 0.";
        out.gauge("etcd_server_is_leader", help, None, u64::from(leader == Some(status.node)))?;
        let changes = status.leader_changes as f64 / status.groups.len().max(1) as f64;
        out.counter(
            "etcd_server_leader_changes_seen",
            "Changes of leaders, on average for each group.",
            None,
            changes,
        )?;
        let has_failed = |operation, code| WRITE_NAMES.contains(operation) && FAILED_PROPOSAL_CODES.contains(code);
        let failed = measured.requests.iter().filter(|request| has_failed(&request.operation, &request.code));
        let help = "Writes that found no leader, or were not committed in time.";
        out.counter("etcd_server_proposals_failed", help, None, failed.map(|request| request.count).sum::<u64>() as f64)
    }

    fn etcd_disk(&self, out: &mut Writer<'_>) -> fmt::Result {
        let (bytes, used, space) = (Some(&Unit::Bytes), self.status.disk_bytes, self.status.disk_space.0);
        out.gauge("etcd_mvcc_db_total_size_in", "Disk space that the node's files take.", bytes, used)?;
        out.gauge("etcd_mvcc_db_total_size_in_use_in", "The same: nothing needs a defragmentation.", bytes, used)?;
        let quota = used.saturating_add(space.free_bytes).saturating_sub(space.reserve_bytes).max(1);
        out.gauge(
            "etcd_server_quota_backend",
            "The size of those files at which the disk reaches its reserve.",
            bytes,
            quota,
        )?;
        out.histogram(
            "etcd_disk_wal_fsync_duration",
            "As `drey_log_sync_duration_seconds`.",
            &self.measured.log_syncs,
        )?;
        out.histogram("etcd_disk_backend_commit_duration", "As `drey_apply_duration_seconds`.", &self.measured.applies)
    }

    fn etcd_network(&self, out: &mut Writer<'_>) -> fmt::Result {
        let (bytes, traffic) = (Some(&Unit::Bytes), &self.peer_traffic);
        let to = |id: drey_core::NodeId| label("To", format!("{:x}", id.0));
        let round_trips = self.measured.round_trips.iter().map(|(id, durations)| (to(*id), durations));
        out.histograms("etcd_network_peer_round_trip_time", "As `drey_peer_round_trip_seconds`.", round_trips)?;
        let peers = self.status.members.iter().filter(|member| member.id != self.status.node);
        let failures = peers.map(|peer| (to(peer.id), traffic.failures.get(&peer.id).copied().unwrap_or_default()));
        let help = "How often the link to a member broke, or could not be opened.";
        out.counters("etcd_network_peer_sent_failures", help, failures)?;
        out.counter("etcd_network_peer_sent", "Data for other members.", bytes, traffic.sent_bytes as f64)?;
        out.counter("etcd_network_peer_received", "Data from other members.", bytes, traffic.received_bytes as f64)?;
        let sum = |of: fn(&Totals) -> u64| self.rpcs.values().map(of).sum::<u64>() as f64;
        let help = "The size of the requests of etcd's API, without streams.";
        out.counter("etcd_network_client_grpc_received", help, bytes, sum(|rpc| rpc.received_bytes))?;
        out.counter("etcd_network_client_grpc_sent", "The size of their responses.", bytes, sum(|rpc| rpc.sent_bytes))
    }

    fn etcd_rpcs(&self, out: &mut Writer<'_>) -> fmt::Result {
        let rpcs = || self.rpcs.iter().filter_map(|(name, totals)| Some((labels_of(name, totals)?, totals)));
        let started = rpcs().map(|(labels, totals)| (labels, totals.started));
        out.counters("grpc_server_started", "Calls of etcd's API that have begun.", started)?;
        let handled = rpcs().flat_map(|(labels, totals)| {
            let with_code = move |code| [labels.clone(), label("grpc_code", code_name(code))].concat();
            totals.handled.iter().map(move |(code, count)| (with_code(*code), *count))
        });
        out.counters("grpc_server_handled", "Calls of etcd's API that have ended, by their code.", handled)?;
        let durations =
            rpcs().filter(|(_, totals)| !totals.is_stream).map(|(labels, totals)| (labels, &totals.durations));
        out.histograms("grpc_server_handling", "How long those took that are no streams.", durations)
    }
}

/// Returns the labels of a method such as `KV/Range`.
fn labels_of(name: &str, totals: &Totals) -> Option<Vec<(&'static str, String)>> {
    let (service, method) = name.split_once('/').filter(|(service, _)| !service.is_empty())?;
    let package = match service {
        "Lock" => "v3lockpb",
        "Election" => "v3electionpb",
        _ => "etcdserverpb",
    };
    let kind = match method {
        "Watch" | "LeaseKeepAlive" => "bidi_stream",
        _ if totals.is_stream => "server_stream",
        _ => "unary",
    };
    let service = format!("{package}.{service}");
    Some(vec![("grpc_method", method.to_owned()), ("grpc_service", service), ("grpc_type", kind.to_owned())])
}

/// Returns the name that Go has for a code.
fn code_name(number: usize) -> String {
    match Code::from_i32(number as i32) {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    }
}
