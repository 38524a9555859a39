//! What an operator does with a bucket, or with a whole cluster.

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;

use super::subject::{self, OPTIONS, Outcome, Subject};
use super::{ClusterEvent, Event};
use crate::cluster::regions;
use crate::durability::continuous_backups::{until, until_shipped};
use crate::support::archives::tar;
use crate::support::command_line::Home;
use crate::support::processes::Cluster;

pub(super) const EVENTS: &[Event] = &[
    Event { name: "revert", prepare: |it| _ = it.redis(&["INCR k"]), run: revert },
    Event { name: "copy", prepare: create_copy, run: |it| into_copy(it, &["copy @ @-copy --accept-losses"]) },
    Event {
        name: "export json",
        prepare: create_copy,
        run: |it| into_copy(it, &["export @ file", "import @-copy file --accept-losses"]),
    },
    Event {
        name: "export rdb",
        prepare: create_copy,
        run: |it| into_copy(it, &["export @ file.rdb --accept-losses", "import @-copy file.rdb"]),
    },
    Event { name: "restore renamed", prepare: |_| {}, run: |it| save_and_restore(it, "@=@-copy").map(|()| it.copy()) },
    Event {
        name: "restore replacing",
        prepare: |_| {},
        run: |it| save_and_restore(it, "@ --replace").map(|()| it.clone()),
    },
];

pub(super) const CLUSTER_EVENTS: &[ClusterEvent] = &[
    ClusterEvent { name: "archive", run: |old| restore(&old, |_, _| "backup save file".to_owned(), "file") },
    ClusterEvent { name: "continuous backup", run: |old| restore(&old, ship, "store") },
    ClusterEvent { name: "snapshot", run: restore_snapshot },
    ClusterEvent { name: "new member", run: replace_member },
    ClusterEvent { name: "recover", run: recover },
    ClusterEvent { name: "restart", run: restart },
    ClusterEvent { name: "planned promotion", run: promote },
    ClusterEvent { name: "forced promotion", run: promote_by_force },
];

pub(super) const UPGRADE: &str = "upgrade";

const SETTLED_WITHIN: Duration = Duration::from_secs(90);

fn run(subject: &Subject, lines: &[&str]) -> Outcome<()> {
    let home = Home::new();
    lines.iter().try_for_each(|line| subject.drey(&home, line).map(drop))
}

fn into_copy(subject: &Subject, lines: &[&str]) -> Outcome<Subject> {
    run(subject, lines).map(|()| subject.copy())
}

fn save_and_restore(subject: &Subject, arguments: &str) -> Outcome<()> {
    // A node handles only a few archives at a time.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap();
    run(subject, &["backup save file @", &format!("backup restore file {arguments}")])
}

fn create_copy(subject: &Subject) {
    subject.copy().rest("PUT", "", "").unwrap();
}

/// Undoes the last write of `k`.
fn revert(subject: &Subject) -> Outcome<Subject> {
    let entries = subject.contents().unwrap_or_default();
    let version = entries.iter().find(|entry| entry[0] == "k").map_or(2, |entry| entry[2].as_u64().unwrap());
    run(subject, &[&format!("revert @ --to {} --yes", version - 1)]).map(|()| subject.clone())
}

fn command(home: &Home, cluster: &Cluster, line: &str) -> String {
    Subject::new(cluster, String::new()).drey(home, line).unwrap()
}

/// Starts a continuous backup, and returns the command that shows its state.
fn ship(home: &Home, cluster: &Cluster) -> String {
    command(home, cluster, "backup to store --interval 1s");
    until_shipped(home, cluster);
    // The status has the omissions of the node's last sample, which may be older than the last of the four imports.
    let omissions =
        || serde_json::from_str::<Value>(&command(home, cluster, "backup status")).unwrap()["omissions"].take();
    until("the omissions", || omissions().as_array().is_some_and(|all| all.len() == 4).then_some(()));
    "backup status".to_owned()
}

/// Restores a backup into a new cluster. Returns only what the operator was told when the backup was made.
fn restore(old: &Cluster, back_up: fn(&Home, &Cluster) -> String, source: &str) -> (Cluster, String) {
    let home = Home::new();
    let told = command(&home, old, &back_up(&home, old));
    let new = subject::start_node();
    command(&home, &new, &format!("backup restore {source}"));
    (new, told)
}

/// Restores a snapshot after all buckets were lost.
fn restore_snapshot(cluster: Cluster) -> (Cluster, String) {
    let home = Home::new();
    let created = command(&home, &cluster, "snapshot");
    let id: Value = serde_json::from_str(created.lines().next().unwrap()).unwrap();
    command(&home, &cluster, "protect protected --off");
    for state in super::STATES {
        if state.name.starts_with("redis") {
            command(&home, &cluster, &format!("import --abort {}", state.name));
        }
        command(&home, &cluster, &format!("drop {}", state.name));
    }
    let told = command(&home, &cluster, &format!("snapshot restore {}", id["id"].as_str().unwrap()));
    assert!(told.contains("leaves out 1 bucket") && told.contains("import into 3 buckets"), "{told}");
    let logged = cluster.log(0).lines().filter(|line| line.contains("the backup")).collect();
    (cluster, logged)
}

fn settle(cluster: &Cluster, node: usize, members: usize) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(cluster.wait_until_settled(node, members, SETTLED_WITHIN));
}

/// Leaves only a member that has got all its data in snapshots.
fn replace_member(mut cluster: Cluster) -> (Cluster, String) {
    let new = cluster.join("n2");
    settle(&cluster, new, 2);
    let told = command(&Home::new(), &cluster, "remove n1");
    assert_eq!(cluster.wait_for_exit(0, SETTLED_WITHIN), Some(0));
    settle(&cluster, new, 1);
    (cluster, told)
}

/// Both nodes crash right after the join, when only the log of the survivor says that the other one votes.
pub(super) fn recover(mut cluster: Cluster) -> (Cluster, String) {
    let lost = cluster.join("n2");
    settle(&cluster, 0, 2);
    cluster.kill(lost);
    cluster.kill(0);
    cluster.set_options(0, &["--recover", "--yes"]);
    cluster.start_node(0);
    subject::wait_until_serving(&cluster);
    (cluster, String::new())
}

fn restart(mut cluster: Cluster) -> (Cluster, String) {
    cluster.stop(0);
    cluster.start_node(0);
    subject::wait_until_serving(&cluster);
    (cluster, String::new())
}

/// Makes the node the primary region, and returns a member of the standby region b.
fn add_standby(cluster: &mut Cluster) -> usize {
    cluster.stop(0);
    cluster.set_options(0, &[OPTIONS, &["--region", "a"]].concat());
    cluster.start_node(0);
    regions::declare_primary(cluster, "a");
    let standby = regions::join_region(cluster, "n2", "b");
    regions::await_known_lag(cluster, standby);
    standby
}

fn promote(mut cluster: Cluster) -> (Cluster, String) {
    add_standby(&mut cluster);
    let told = command(&Home::new(), &cluster, "promote b");
    cluster.kill(0);
    (cluster, told)
}

fn promote_by_force(mut cluster: Cluster) -> (Cluster, String) {
    let standby = add_standby(&mut cluster);
    cluster.kill(0);
    let told = regions::force(&cluster, standby, "b").to_string();
    subject::wait_until_serving(&cluster);
    (cluster, told)
}

/// Starts this program on the files in which the last release has a bucket in each state. `SAVE_PAIRS` names the
/// program of a release, which first writes these files again.
pub(super) fn upgrade() -> Cluster {
    let archive = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compat/pairs-3ad2af0e.tar.gz"));
    if let Ok(program) = std::env::var("SAVE_PAIRS") {
        let mut released = Cluster::start_single_through(&program, OPTIONS);
        subject::wait_until_serving(&released);
        super::enter_all_states(&released);
        released.stop(0);
        tar("-czSf", archive, &released.data_dir(0));
    }
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    std::fs::create_dir(&data).unwrap();
    tar("-xzf", archive, &data);
    let cluster = Cluster::start_on(&data, "n1");
    subject::wait_until_serving(&cluster);
    cluster
}
