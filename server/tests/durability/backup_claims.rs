//! Tests that a continuous backup which reports success can be restored: after planned work, beside a copy of a node,
//! and after a sudden loss.

use std::fs;
use std::io::Read;
use std::process::Command;

use super::continuous_backups::{json, keys, objects, run, until, until_shipped};
use crate::support::command_line::Home;
use crate::support::http::Client;
use crate::support::processes::Cluster;

/// Starts a node whose first full backup is complete.
fn backed_up(home: &Home, interval: &str) -> Cluster {
    let cluster = Cluster::start_single_with(&["--groups", "1"]);
    json(home, &cluster, "set first 1");
    json(home, &cluster, &format!("backup to store --interval {interval}"));
    until("the first backup", || json(home, &cluster, "backup status")["latest_ms"].as_u64());
    cluster
}

fn restored_keys(home: &Home, options: &str) -> Vec<String> {
    let new = Cluster::start_single_with(&["--groups", "1"]);
    json(home, &new, &format!("backup restore store {options}"));
    keys(home, &new, "default")
}

fn start_on(home: &Home, directory: &str) -> Cluster {
    let cluster = Cluster::start_on(&home.path(directory), "n1");
    cluster.wait_until_listening(0);
    cluster
}

#[test]
fn planned_work_ships_the_last_writes_at_any_interval() {
    let home = &Home::new();
    let mut cluster = backed_up(home, "1h");
    json(home, &cluster, "set second 1");
    cluster.stop(0);
    assert_eq!(restored_keys(home, ""), ["first", "second"]);

    cluster.start_node(0);
    cluster.wait_until_listening(0);
    until("the backup goes on", || json(home, &cluster, "backup status")["latest_ms"].as_u64());
    json(home, &cluster, "set third 1");
    assert_eq!(json(home, &cluster, "backup to none")["is_former_incomplete"], false);
    assert_eq!(restored_keys(home, ""), ["first", "second", "third"]);
    json(home, &cluster, "backup to store");
    json(home, &cluster, "set fourth 1");
    assert_eq!(json(home, &cluster, "backup restore store default=now")["keys"], 4);
    run(home, &cluster, "backup to store --interval 2h").failed(5, &["between a second and an hour"]);
}

#[test]
fn a_leader_without_the_unshipped_entries_leaves_no_gap() {
    let home = &Home::new();
    let mut cluster = backed_up(home, "1h");
    json(home, &cluster, "set second 1");
    cluster.join("n2");
    until("the transfer", || run(home, &cluster, "transfer n2").code.filter(|code| *code == 0));
    json(home, &cluster, "set third 1");
    assert_eq!(json(home, &cluster, "backup to none")["is_former_incomplete"], false);
    assert_eq!(objects(home, "/base-").len(), 1);
    assert_eq!(restored_keys(home, ""), ["first", "second", "third"]);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_copy_of_a_node_writes_its_own_fork_and_a_moved_one_does_not() {
    let home = &Home::new();
    let mut original = backed_up(home, "1s");
    let before = until_shipped(home, &original);
    original.stop(0);
    assert!(Command::new("cp").arg("-a").arg(original.data_dir(0)).arg(home.path("copy")).status().unwrap().success());
    fs::rename(original.data_dir(0), home.path("moved")).unwrap();
    let mut staging = start_on(home, "copy");
    json(home, &staging, "set staging 1");
    until_shipped(home, &staging);
    let mut production = start_on(home, "moved");
    json(home, &production, "set production 1");
    for (cluster, fork) in [(&production, 0), (&staging, 1)] {
        let status = until("the report", || {
            Some(run(home, cluster, "backup status")).filter(|it| it.json()["has_second_writer"] == true)
        });
        assert_eq!((status.code, &status.json()["fork"]), (Some(3), &fork.into()));
    }
    production.stop(0);
    staging.stop(0);
    let new = Cluster::start_single();
    run(home, &new, "backup restore store").failed(5, &["--fork", "the data directory was copied"]);
    assert_eq!(restored_keys(home, "--fork 1"), ["first", "staging"]);
    assert_eq!(restored_keys(home, &format!("--fork 1 --at {before}")), ["first"]);

    production.start_node(0);
    production.wait_until_listening(0);
    json(home, &production, "backup to store");
    until_shipped(home, &production);
    assert_eq!(json(home, &production, "backup status")["has_second_writer"], false);
    let restore = || Some(run(home, &new, "backup restore store")).filter(|it| it.code == Some(0));
    assert!(until("the original outlives its copy", restore).text().contains("this is fork 0"));
    assert_eq!(keys(home, &new, "default"), ["first", "production"]);
}

#[test]
fn a_lost_cluster_comes_back_with_large_values_and_higher_versions() {
    let home = &Home::new();
    let mut cluster = backed_up(home, "1s");
    let mut value = vec![0; 5 << 20];
    fs::File::open("/dev/urandom").unwrap().read_exact(&mut value).unwrap();
    let value: String = value.into_iter().map(|byte| char::from(b'0' + byte % 64)).collect();
    let path = "/v1/buckets/default/keys/large";
    let http = |cluster: &Cluster| Client::connect_at_once(cluster.address(0).parse().unwrap());
    http(&cluster).request(&format!("PUT {path}"), "", &value);
    let early = until_shipped(home, &cluster);
    for _ in 0..2 {
        json(home, &cluster, "backup restore store default --replace");
    }
    let seen = json(home, &cluster, "set last 1")["version"].as_u64().unwrap();
    let promised = until_shipped(home, &cluster);
    cluster.kill(0);
    assert_eq!(restored_keys(home, &format!("--at {promised}")), ["first", "large", "last"]);

    let new = Cluster::start_single_with(&["--groups", "1"]);
    json(home, &new, &format!("backup restore store --at {early}"));
    assert!(json(home, &new, "get large")["value"] == value);
    assert!(json(home, &new, "set last 1")["version"].as_u64().unwrap() > seen);
    json(home, &new, "backup to store");
    until_shipped(home, &new);
    run(home, &new, "backup restore store --replace").failed(5, &["several clusters"]);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn identities_that_lag_behind_the_data_need_an_option() {
    let home = &Home::new();
    let mut cluster = backed_up(home, "1s");
    let token = run(home, &cluster, "token create root --admin").json()["token"].as_str().unwrap().to_owned();
    home.write("root", token);
    let as_root = |cluster: &Cluster, line: &str| run(home, cluster, &format!("--token-file root {line}")).json();
    let latest_ms = |cluster: &Cluster| as_root(cluster, "backup status")["latest_ms"].as_u64().unwrap();
    let created_ms = drey_node::runtime::now().wall_ms;
    until("the token is shipped", || (latest_ms(&cluster) > created_ms).then_some(()));
    // A file in the place of the system group's folder lets its puts fail.
    let system = objects(home, "/base-")[0].ancestors().nth(3).unwrap().join("group-0-of-1");
    fs::rename(&system, home.path("aside")).unwrap();
    fs::write(&system, "").unwrap();
    as_root(&cluster, "token create later --admin");
    until("the lag", || as_root(&cluster, "backup status")["age_ms"].as_u64().filter(|age_ms| *age_ms > 6_000));
    let segments = objects(home, "/log-").len();
    as_root(&cluster, "set second 1");
    until("the data is shipped", || (objects(home, "/log-").len() > segments).then_some(()));
    cluster.kill(0);
    fs::remove_file(&system).unwrap();
    fs::rename(home.path("aside"), &system).unwrap();

    let new = Cluster::start_single();
    let restored = run(home, &new, "backup restore store");
    assert!(restored.code == Some(0) && restored.err.contains("--identities adds them anyway"), "{restored:?}");
    assert_eq!(keys(home, &new, "default"), ["first", "second"]);
    assert_eq!(run(home, &new, "backup restore store --replace --identities").json()["identities"], 1);
}

#[test]
fn a_verification_is_recorded_in_its_own_cluster() {
    let home = &Home::new();
    let mut cluster = backed_up(home, "1s");
    let other = Cluster::start_single();
    assert!(run(home, &other, "backup verify store").done().text().contains("is not recorded"));
    assert!(json(home, &cluster, "backup status")["verified_ms"].is_null());
    json(home, &cluster, "backup verify");
    let verified_ms = json(home, &cluster, "backup status")["verified_ms"].as_u64().unwrap();

    fs::write(&objects(home, "/base-")[0], "damaged").unwrap();
    run(home, &cluster, "backup verify store").failed(5, &["checksum"]);
    cluster.stop(0);
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    json(home, &cluster, "get first");
    let status = run(home, &cluster, "backup status").json();
    assert!(status["verification_failure"].as_str().unwrap().contains("checksum"));
    assert_eq!(cluster.metric(0, "drey_backup_verified_timestamp_seconds"), (verified_ms / 1_000) as f64);
    assert_eq!(cluster.metric(0, "drey_backup_verification_failed"), 1.0);
}
