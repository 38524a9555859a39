//! Tests nodes that restart at other addresses, or try to replace another member.
//! `.ci/acceptance/moved-nodes` tests the same under load.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use crate::support::command_line::Home;
use crate::support::fake;
use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

#[test]
fn a_single_node_updates_its_address() {
    let mut cluster = Cluster::start_single();
    cluster.command(0, &["set", "k", "v"]);
    cluster.kill(0);
    cluster.change_address(0);
    cluster.start_node(0);
    let deadline = Instant::now() + TIMEOUT;
    while cluster.command(0, &["cluster"])["members"][0]["address"] != cluster.address(0) {
        assert!(Instant::now() < deadline, "{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(20));
    }
    run(async {
        // New members receive this address.
        let second = cluster.join("n2");
        cluster.wait_until_settled(second, 2, TIMEOUT).await;
    });
}

#[test]
fn founders_find_each_other_by_corrected_initial_members() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        (0..3).for_each(|node| cluster.kill(node));
        (0..3).for_each(|node| cluster.change_address(node));
        let members: Vec<String> = (0..3).map(|node| format!("n{}={}", node + 1, cluster.address(node))).collect();
        for node in 0..3 {
            cluster.set_options(node, &["--initial-members", &members.join(",")]);
            cluster.start_node(node);
        }
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
    });
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_running_member_cannot_be_replaced() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let seed = cluster.address(0).to_owned();
        let second = cluster.join_with("n2", &seed, &["--replace-lost"]);
        assert_eq!(cluster.wait_for_exit(second, TIMEOUT), Some(5));
        let printed = cluster.log(second);
        assert!(printed.contains(&format!("n2 runs at {}", cluster.address(1))), "{printed}");
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
    });
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_replacement_waits_for_a_quorum() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        cluster.kill(1);
        cluster.kill(2);
        cluster.kill(0);
        cluster.start_node(0);
        let seed = cluster.address(0).to_owned();
        let new = cluster.join_with("n2", &seed, &["--replace-lost"]);
        let deadline = std::time::Instant::now() + TIMEOUT;
        while !cluster.log(new).contains("joining through") {
            assert!(std::time::Instant::now() < deadline, "{}", cluster.log(new));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.start_node(2);
        cluster.wait_until_settled(new, 3, TIMEOUT).await;
    });
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn an_election_does_not_hide_the_cluster_from_a_replacement() {
    let (home, cluster) = (Home::new(), fake::Cluster::of(3));
    let (listen, seeds) = (reserve_address(), cluster.servers());
    let line = format!("start --name n2 --listen {listen} --data-dir data --join {seeds} --replace-lost");
    let refused = std::thread::scope(|scope| {
        let node = scope.spawn(|| home.drey(&line));
        for leader in [1, 0].into_iter().cycle().take_while(|_| !node.is_finished()) {
            cluster.cluster_state(|state| state.leader = leader);
            std::thread::sleep(Duration::from_millis(800));
        }
        node.join().unwrap()
    });
    refused.failed(5, &[&format!("n2 runs at {}", cluster.nodes[1].address)]);
}
