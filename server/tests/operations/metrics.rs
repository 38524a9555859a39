//! Tests that the metrics show what a cluster does.

use std::time::{Duration, Instant};

use super::node::TIMEOUT;
use crate::support::processes::Cluster;

/// Waits until a condition on the metrics holds.
fn until(what: &str, cluster: &Cluster, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{what}\n{}\n{}", cluster.metrics(0), cluster.logs());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn metrics_reflect_the_activity_of_a_cluster() {
    let mut cluster = Cluster::start();
    let metric = |cluster: &Cluster, start: &str| cluster.metric(0, start);
    let sum =
        |cluster: &Cluster, start: &str| cluster.running().iter().map(|node| cluster.metric(*node, start)).sum::<f64>();
    until("the cluster is ready", &cluster, || sum(&cluster, "drey_ready") == 3.0);
    until("each group has one leader", &cluster, || sum(&cluster, "drey_is_leader") == 17.0);
    until("all reach each other", &cluster, || sum(&cluster, "drey_reachable_members") == 9.0);

    // All nodes sync and apply a write. A read confirms the leader.
    let durations = ["drey_log_sync_duration_seconds_count", "drey_apply_duration_seconds_count"];
    let before = durations.map(|name| metric(&cluster, name));
    let rounds = sum(&cluster, "drey_read_index_duration_seconds_count");
    cluster.command(0, &["set", "apple", "red"]);
    cluster.command(0, &["get", "apple"]);
    until("a write counts", &cluster, || {
        durations.iter().zip(before).all(|(name, before)| metric(&cluster, name) > before)
    });
    assert!(sum(&cluster, "drey_read_index_duration_seconds_count") > rounds);
    let operations = ["put", "get"]
        .map(|operation| format!("drey_requests_total{{protocol=\"grpc\",operation=\"{operation}\",code=\"ok\"}}"));
    assert_eq!(operations.map(|operation| sum(&cluster, &operation)), [1.0, 1.0]);
    assert!(sum(&cluster, "drey_bucket_keys{bucket=\"default\"}") <= 1.0, "only the leader reports it");
    until("the leader counts the key", &cluster, || sum(&cluster, "drey_bucket_keys{bucket=\"default\"}") == 1.0);
    assert!(metric(&cluster, "drey_store_bytes") > 0.0 && metric(&cluster, "drey_log_bytes") > 0.0);

    // Each node leads some groups, so it receives replies from all others.
    for peer in ["n2", "n3"] {
        let answered = format!("drey_peer_round_trip_seconds_count{{peer=\"{peer}\"}}");
        until("peers answer heartbeats", &cluster, || cluster.metric(0, &answered) > 0.0);
    }

    let changes = metric(&cluster, "drey_leader_changes_total");
    cluster.kill(2);
    until("the others notice a dead node", &cluster, || metric(&cluster, "drey_reachable_members") == 2.0);
    until("its groups get other leaders", &cluster, || metric(&cluster, "drey_leader_changes_total") > changes);
    assert_eq!(metric(&cluster, "drey_members"), 3.0);
    cluster.kill(1);
    until("one of three is not ready", &cluster, || metric(&cluster, "drey_ready") == 0.0);
    until("it knows no leader", &cluster, || metric(&cluster, "drey_has_leader") == 0.0);
}
