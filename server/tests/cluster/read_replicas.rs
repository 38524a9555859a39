//! Tests members without a vote from the view of an operator.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the first node reports these members and roles.
fn wait_for_roles(cluster: &Cluster, expected: &[(&str, &str)]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let seen = cluster.command(0, &["cluster"]);
        let members = seen["members"].as_array().unwrap().iter();
        let roles: Vec<_> =
            members.map(|member| ["name", "role"].map(|field| member[field].as_str().unwrap().to_owned())).collect();
        if roles.iter().map(|[name, role]| (name.as_str(), role.as_str())).eq(expected.iter().copied()) {
            return;
        }
        assert!(Instant::now() < deadline, "{roles:?}\n{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_read_replica_serves_but_cannot_become_leader() {
    let mut cluster = Cluster::start_single();
    let seeds = cluster.address(0).to_owned();
    let replica = cluster.join_with("n2", &seeds, &["--non-voting"]);
    wait_for_roles(&cluster, &[("n1", "voter"), ("n2", "read replica")]);
    cluster.command(replica, &["set", "k", "v"]);
    assert_eq!(cluster.command(replica, &["get", "k"])["value"], Value::from("v"));

    let (code, printed) = cluster.refused(0, &["remove", "n1"]);
    assert!(code == Some(5) && printed.contains("n1 is the only voter"), "{code:?}: {printed}");
    assert_eq!(cluster.refused(0, &["remove", "n1", "--if-member"]).0, Some(5));
    assert_eq!(cluster.command(0, &["remove", "n9", "--if-member"])["state"], "absent");
    let (code, printed) = cluster.refused(0, &["transfer", "n2"]);
    assert!(code == Some(5) && printed.contains("it is a read replica"), "{code:?}: {printed}");
}

#[test]
fn a_founder_cannot_be_a_read_replica() {
    let mut cluster = Cluster::start_single_with(&["--non-voting"]);
    assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(2));
    assert!(cluster.log(0).contains("--non-voting needs --join"), "{}", cluster.log(0));
}

#[test]
fn the_eighth_member_becomes_a_voter_when_another_is_removed() {
    let mut cluster = Cluster::start_single();
    let seeds = cluster.address(0).to_owned();
    let names: Vec<String> = (2..=8).map(|number| format!("n{number}")).collect();
    let mut expected = vec![("n1", "voter")];
    for name in &names {
        cluster.join_with(name, &seeds, &["--shards", "1"]);
        expected.push((name, if name == "n8" { "read replica" } else { "voter" }));
        wait_for_roles(&cluster, &expected);
    }
    cluster.kill(2);
    cluster.command(0, &["remove", "n3"]);
    expected.retain(|(name, _)| *name != "n3");
    expected.last_mut().unwrap().1 = "voter";
    wait_for_roles(&cluster, &expected);
}
