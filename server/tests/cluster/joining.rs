//! Tests `drey start --join` and `Node::join_cluster` under difficult conditions: unreachable
//! seeds, a node as its own seed, and directories that cannot join.

#![allow(clippy::unwrap_used)]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use drey_client::Client;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{ReadMode, ReadOp, Reply};
use drey_core::placement::group_of;
use drey_node::{Config, IdentityError, JoinError, Node, StartError};

use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

/// Runs `drey start`, which must exit by itself. Returns its exit code and its errors.
fn start(cluster: &Cluster, node: usize, options: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_drey"))
        .args(["start", "--listen", cluster.address(node), "--data-dir"])
        .arg(cluster.data_dir(node))
        .args(options)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn unreachable_seeds_are_reported_and_retried() {
    run(async {
        let mut cluster = Cluster::start_single();
        cluster.wait_until_settled(0, 1, TIMEOUT).await;
        cluster.stop(0);
        let seed = cluster.address(0).to_owned();
        let n2 = cluster.join_with("n2", &seed, &[]);
        let deadline = Instant::now() + TIMEOUT;
        while !cluster.log(n2).contains("Connection refused") {
            assert!(Instant::now() < deadline, "the node reports nothing\n{}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let printed = cluster.log(n2);
        assert!(printed.contains(&format!("joining through {seed}: cannot connect to {seed}")), "{printed}");
        cluster.start_node(0);
        cluster.wait_until_settled(n2, 2, TIMEOUT).await;
    });
}

#[test]
fn a_node_cannot_be_its_own_seed() {
    let cluster = Cluster::start_single();
    let own = cluster.address(0);
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("data").display().to_string();
    let port = own.rsplit_once(':').unwrap().1;
    let any = format!("0.0.0.0:{port}");
    let localhost = format!("localhost:{port}");
    for (listen, advertise, seed) in [(own, own, own), (own, own, &localhost), (&any, &localhost, own)] {
        let begun = Instant::now();
        let output = Command::new(env!("CARGO_BIN_EXE_drey"))
            .args(["start", "--name", "n2", "--listen", listen, "--advertise", advertise, "--join", seed])
            .args(["--data-dir", &data_dir])
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{printed}");
        assert!(printed.contains(&format!("--join {seed} is this node's own address")), "{printed}");
        assert!(printed.contains("\n  try: drey start --help"), "{printed}");
        assert!(begun.elapsed() < Duration::from_secs(20));
    }
}

#[test]
fn a_founder_that_left_cannot_return_with_its_directory() {
    run(async {
        let mut cluster = Cluster::start_single();
        let n2 = cluster.join("n2");
        cluster.wait_until_settled(n2, 2, TIMEOUT).await;
        cluster.command(0, &["leave"]);
        assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(0), "{}", cluster.log(0));
        for options in [&[][..], &["--name", "n1"], &["--name", "n1", "--join", cluster.address(n2)]] {
            let (code, printed) = start(&cluster, 0, options);
            assert_eq!(code, Some(5), "{options:?}: {printed}");
            assert!(printed.contains("belongs to n1 (id 1), which left cluster"), "{options:?}: {printed}");
            assert!(printed.contains("\n  try: drey start --name "), "{options:?}: {printed}");
        }
        // Follows the suggestion of the error.
        cluster.wipe(0);
        let again = cluster.join("n1");
        cluster.wait_until_settled(again, 2, TIMEOUT).await;
    });
}

#[test]
fn a_restarted_member_with_its_data_in_memory_is_refused() {
    run(async {
        let mut cluster = Cluster::start_single();
        let seed = cluster.address(0).to_owned();
        let n2 = cluster.join_with("n2", &seed, &["--engine", "memory"]);
        cluster.wait_until_settled(n2, 2, TIMEOUT).await;
        Client::connect([cluster.address(0)]).unwrap().bucket("default").put("k", "v").await.unwrap();
        cluster.stop(n2);
        let (code, printed) = start(&cluster, n2, &[]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(printed.contains("n2 keeps its data in memory") && printed.contains("as it joined later"), "{printed}");
        assert!(printed.contains("\n  try: drey remove "), "{printed}");
    });
}

#[test]
fn an_embedded_node_joins_a_cluster() {
    run(async {
        let cluster = Cluster::start_single();
        let seeds = [cluster.address(0).to_owned()];
        Client::connect(seeds.clone()).unwrap().bucket("default").put("k", "v").await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let port = reserve_address();
        let config = Config::new(directory.path()).name("inside").listen(&port);

        // An unreachable seed and a missing name are errors, which leave the directory usable.
        let mut attempts = Vec::new();
        let unused = ["127.0.0.1:1".to_owned()];
        let short = Duration::from_secs(3);
        let refused = Node::join_cluster(config.clone(), &unused, short, |attempt| attempts.push(attempt.to_string()));
        assert!(matches!(refused.err(), Some(JoinError::NoAnswer { .. })));
        assert!(attempts[0].starts_with("joining through 127.0.0.1:1: "), "{attempts:?}");
        let nameless = Node::join_cluster(Config { name: None, ..config.clone() }, &seeds, TIMEOUT, |_| {});
        assert!(matches!(nameless.err(), Some(JoinError::Invalid(_))));

        let node = Node::join_cluster(config.clone(), &seeds, TIMEOUT, |_| {}).unwrap();
        let handle = node.handle();
        let group = group_of(&BucketName::DEFAULT, handle.groups());
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let get = ReadOp::get(BucketName::DEFAULT, Key::new("k").unwrap());
            let answer =
                handle.call(drey_core::operation::Operation::Read(group, ReadMode::Linearizable, get), 1_000).await;
            if let Ok(Reply::Entry(Some(entry))) = &answer {
                assert_eq!(entry.value, "v");
                break;
            }
            assert!(Instant::now() < deadline, "{answer:?}\n{}", cluster.logs());
        }
        node.close_blocking().unwrap();
        // The node is a member now, so the seeds no longer matter.
        let node = Node::join_cluster(config, &unused, TIMEOUT, |_| {}).unwrap();
        node.close_blocking().unwrap();

        let founded = tempfile::tempdir().unwrap();
        let config = Config::new(founded.path()).listen(&port);
        Node::start_blocking(config.clone()).unwrap().close_blocking().unwrap();
        let refused = Node::join_cluster(config.clone(), &seeds, TIMEOUT, |_| {}).err();
        assert!(matches!(refused, Some(JoinError::HasOwnCluster(_))), "{refused:?}");
        // A sole founder starts with the seeds of later members only if it is the first of them.
        let own_last = [seeds[0].clone(), port.clone()];
        let refused = Node::join_cluster(config.clone(), &own_last, TIMEOUT, |_| {}).err();
        assert!(matches!(refused, Some(JoinError::HasOwnCluster(_))), "{refused:?}");
        let own_first = [port, unused[0].clone()];
        Node::join_cluster(config.clone(), &own_first, TIMEOUT, |_| {}).unwrap().close_blocking().unwrap();
        std::fs::write(founded.path().join("identity.json"), "{").unwrap();
        let refused = Node::join_cluster(config, &seeds, TIMEOUT, |_| {}).err();
        assert!(matches!(refused, Some(JoinError::Start(StartError::Identity(IdentityError::Damaged { .. })))));
    });
}

#[test]
fn a_founder_may_start_with_join_and_its_own_cluster() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        cluster.stop(1);
        let seeds = cluster.addresses().join(",");
        cluster.set_options(1, &["--join", &seeds]);
        cluster.start_node(1);
        cluster.wait_until_settled(1, 3, TIMEOUT).await;
        cluster.join("n4");
        cluster.wait_until_settled(0, 4, TIMEOUT).await;
    });
}
