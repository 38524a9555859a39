//! Sample metrics for the reference: those of an invented node, which has a value for every metric.

use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, GroupStatus, LimitStatus, ScrubStatus};
use drey_core::system::{BackupSetting, Member, Vote};
use drey_core::{GroupId, LogIndex, NodeId, ShardId, Term, Version};
use drey_node::metrics::{Durations, Measured, RequestCount};
use drey_node::{NodeStatus, Readiness};
use prometheus_client::registry::Registry;

use super::rpc_counts::Totals;
use super::{Format, Snapshot};

/// Returns all metrics as text.
pub fn sample() -> String {
    let mut registry = Registry::default();
    let snapshot = Snapshot {
        status: status(),
        readiness: Readiness::default(),
        buckets: vec![bucket()],
        histories: vec![(bucket().name, 0)],
        measured: measured(),
        backup: Some(backup()),
        standby: Some((String::new(), Some(0))),
        findings: Vec::new(),
        peer_traffic: drey_node::metrics::peer_traffic::PeerTraffic::default(),
        memory: vec![("program", 1)],
        rpcs: [("KV/Range", Totals { handled: [(0, 0)].into(), ..Totals::default() })].into(),
    };
    registry.register_collector(Box::new(snapshot));
    Format::Plain.write(&registry).unwrap_or_default()
}

fn backup() -> drey_backup::Status {
    drey_backup::Status {
        setting: BackupSetting { place: String::new(), keep_ms: 0, recipients: Vec::new(), since_ms: 0 },
        state: Default::default(),
        second_writer: None,
        earliest_ms: None,
        latest_ms: None,
        gaps: Vec::new(),
        age_ms: 0,
        is_late: false,
        problem: Some(String::new()),
    }
}

fn status() -> NodeStatus {
    let peer = Member {
        id: NodeId(1),
        name: String::new(),
        address: String::new(),
        incarnation: None,
        expected: false,
        leaving: None,
        vote: Vote::Has,
    };
    let group = GroupStatus {
        group: GroupId(1),
        leader: None,
        term: Term(0),
        committed: LogIndex(0),
        applied: LogIndex(0),
        voters: Vec::new(),
        learners: Vec::new(),
        matched: Vec::new(),
        scrub: Some(ScrubStatus { finished_ms_ago: Some(0), ..ScrubStatus::default() }),
    };
    let limits = vec![LimitStatus::default()];
    NodeStatus { members: vec![peer], groups: vec![(ShardId(0), group)], limits, ..NodeStatus::default() }
}

fn bucket() -> BucketInfo {
    BucketInfo {
        name: BucketName::DEFAULT,
        group: GroupId(1),
        keys_estimate: 0,
        bytes_estimate: 0,
        default_ttl_ms: None,
        max_bytes: None,
        created_ms: 0,
        created_version: Version(0),
    }
}

fn measured() -> Measured {
    Measured {
        requests: vec![RequestCount { protocol: "", operation: "", code: "", count: 0 }],
        request_durations: vec![("", Durations::default())],
        connections: vec![("", 0)],
        round_trips: [(NodeId(1), Durations::default())].into(),
        ..Measured::default()
    }
}
