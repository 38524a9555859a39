//! Tests the limits of the rules, on made-up samples. The server's tests cause each finding on real nodes.

use std::time::Duration;

use drey_client::proto::{Finding, StatusResponse};
use drey_core::operation::GroupStatus;
use drey_core::{GroupId, LogIndex, ShardId, Term};
use drey_node::metrics::Histogram;
use drey_node::metrics::log_writes::LogProgress;

use super::sample::{Sample, Samples};
use super::{findings_of_cluster, rules};

/// A node whose log gets writes, with a sample each second.
#[derive(Default)]
struct Node {
    samples: Samples,
    syncs: Histogram,
    writes: LogProgress,
    mono_ms: u64,
}

impl Node {
    /// Runs for some seconds, with so many syncs in each. Returns the kinds of findings after that.
    fn run(&mut self, seconds: u64, syncs: u64, took_ms: u64, bytes: u64) -> Vec<String> {
        for _ in 0..seconds {
            (0..syncs).for_each(|_| self.syncs.record(Duration::from_millis(took_ms)));
            self.writes.begun += syncs;
            self.writes.ended += syncs;
            self.writes.bytes += syncs * bytes;
            self.mono_ms += 1_000;
            let mut sample = Sample {
                mono_ms: self.mono_ms,
                log_syncs: self.syncs.durations(),
                log_writes: vec![self.writes],
                memory_budget_bytes: u64::MAX,
                ..Sample::default()
            };
            sample.status.groups.push((ShardId(0), group()));
            self.samples.push(sample);
        }
        rules::apply(&self.samples).into_iter().map(|finding| finding.kind).collect()
    }
}

fn group() -> GroupStatus {
    GroupStatus {
        group: GroupId(1),
        leader: None,
        term: Term(1),
        committed: LogIndex(1),
        applied: LogIndex(1),
        voters: Vec::new(),
        learners: Vec::new(),
        matched: Vec::new(),
        scrub: None,
    }
}

#[test]
fn slow_syncs_are_a_finding_unless_their_size_explains_them() {
    let mut node = Node::default();
    assert!(node.run(10, 3, 300, 16 << 20).is_empty());
    assert_eq!(node.run(10, 3, 300, 100), ["slow_disk"]);
    assert!(node.run(2, 100, 1, 100).is_empty());
}

#[test]
fn one_slow_sync_is_no_finding_but_one_that_hangs_is() {
    let mut node = Node::default();
    node.run(10, 1, 1, 100);
    assert!(node.run(1, 1, 3_000, 100).is_empty());
    node.writes.begun += 1;
    assert!(node.run(4, 0, 0, 0).is_empty());
    assert_eq!(node.run(2, 0, 0, 0), ["slow_disk"]);
}

#[test]
fn a_slow_disk_without_writes_is_forgotten_after_a_minute() {
    let mut node = Node::default();
    assert_eq!(node.run(10, 1, 400, 100), ["slow_disk"]);
    assert_eq!(node.run(30, 0, 0, 0), ["slow_disk"]);
    assert!(node.run(35, 0, 0, 0).is_empty());
}

#[test]
fn members_that_report_the_same_give_one_finding_with_its_earliest_begin() {
    let status = |findings: &[(&str, u64)]| {
        let finding = |&(kind, since_ms): &(&str, u64)| Finding {
            kind: kind.to_owned(),
            summary: kind.to_owned(),
            since_ms,
            ..Finding::default()
        };
        StatusResponse { findings: findings.iter().map(finding).collect(), ..StatusResponse::default() }
    };
    let merged = findings_of_cluster(&[
        status(&[("newer", 1), ("late_backup", 9)]),
        status(&[("late_backup", 7), ("slow_disk", 8)]),
    ]);
    assert_eq!(merged, status(&[("slow_disk", 8), ("late_backup", 7), ("newer", 1)]).findings);
}

#[test]
fn indexes_are_a_finding_before_they_stop_writes_and_an_alarm_while_they_do() {
    use drey_core::DiskSpaceLevel::{Enough, Low};
    let states = [(75, Enough), (76, Enough), (101, Low), (80, Low)].map(|(used_bytes, level)| {
        let mut samples = Samples::default();
        let indexes = (drey_core::disk_space::IndexMemory { used_bytes, max_bytes: 100 }, level);
        samples.push(Sample { indexes, memory_budget_bytes: u64::MAX, ..Sample::default() });
        let found = rules::apply(&samples).into_iter().find(|finding| finding.kind == "large_indexes");
        found.map(|finding| super::means_no_space(&finding, None))
    });
    assert_eq!(states, [None, Some(false), Some(true), Some(true)]);
}
