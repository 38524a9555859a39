//! Tests nodes that must not return as they were: with a lost disk, after their removal, or as the
//! founder of a second cluster. Each is refused with a reason, and stops. Removals that would cost
//! the quorum are refused.

#![allow(clippy::unwrap_used)]

use std::process::Command;
use std::time::{Duration, Instant};

use drey_client::Client;
use drey_client::proto::PutRequest;

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

#[test]
fn a_founder_that_lost_its_disk_stops_and_joins_again() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        client.bucket("default").put("k", "v").await.unwrap();

        cluster.kill(2);
        cluster.wipe(2);
        cluster.start_node(2);
        assert_eq!(cluster.wait_for_exit(2, TIMEOUT), Some(5));
        let printed = cluster.log(2);
        assert!(printed.contains("node 3 lost its data directory") && printed.contains("drey remove"), "{printed}");
        assert!(printed.contains("try: the same command, with --replace-lost"), "{printed}");

        // With n3 down, the cluster needs both other members.
        let (code, printed) = cluster.refused(0, &["remove", "n2"]);
        assert_eq!(code, Some(5), "{printed}");
        assert!(
            printed.contains("without n2, the cluster would lose its majority") && printed.contains("n3"),
            "{printed}"
        );

        // Replaces the member with two commands.
        cluster.command(0, &["remove", "n3"]);
        cluster.wipe(2);
        let again = cluster.join("n3");
        cluster.wait_until_settled(again, 3, TIMEOUT).await;
        let status = Client::connect([cluster.address(again)]).unwrap().status().await.unwrap();
        assert_eq!(status.node, 4, "ids are not reused");
        let local = Client::connect([cluster.address(again)]).unwrap();
        assert_eq!(local.bucket("default").get("k").await.unwrap().unwrap().value, "v");

        let moved = cluster.command(0, &["transfer", "n3"]);
        assert_eq!(moved["leader_count"], 17, "{moved}");
        for absent in [&["transfer", "n9"][..], &["remove", "n9"], &["transfer", "n3", "--group", "99"]] {
            let (code, printed) = cluster.refused(0, absent);
            assert!(code == Some(1) && printed.contains("there is no "), "{absent:?}: {printed}");
        }
    });
}

#[test]
fn a_single_founder_that_lost_its_disk_does_not_found_a_second_cluster() {
    run(async {
        // With the secret, the members prove that this cluster exists.
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, "a secret of at least forty-three characters".replace(' ', "-")).unwrap();
        let secret = ["--cluster-secret-file", secret.path().to_str().unwrap()];
        let mut cluster = Cluster::start_single_with(&secret);
        let seed = cluster.address(0).to_owned();
        cluster.join_with("n2", &seed, &secret);
        let n3 = cluster.join_with("n3", &seed, &secret);
        cluster.wait_until_settled(n3, 3, TIMEOUT).await;
        cluster.kill(0);
        // The new members received groups without any writes, whose clocks must advance
        // nevertheless.
        let client = Client::builder([cluster.address(n3)]).timeout(TIMEOUT).connect().unwrap();
        for bucket in ["b1", "b2", "b3", "b4", "b5", "b6"] {
            client.create_bucket(bucket).await.unwrap();
            let brief = PutRequest { key: "k".into(), ttl_ms: Some(500), ..PutRequest::default() };
            client.bucket(bucket).put_with(brief).await.unwrap();
        }
        let deadline = Instant::now() + TIMEOUT;
        for bucket in ["b1", "b2", "b3", "b4", "b5", "b6"] {
            while client.bucket(bucket).get("k").await.unwrap().is_some() {
                assert!(Instant::now() < deadline, "a key of {bucket} does not expire\n{}", cluster.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        cluster.wipe(0);
        cluster.start_node(0);
        assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(5));
        let printed = cluster.log(0);
        assert!(printed.contains("about to form its own cluster") && printed.contains("--join"), "{printed}");
        // A service manager starts it again, with the directory that is no longer new.
        cluster.start_node(0);
        assert_eq!(cluster.wait_for_exit(0, TIMEOUT), Some(5));
    });
}

#[test]
fn a_majority_that_was_only_cut_off_stops_when_it_reaches_the_recovered_member() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        (0..3).for_each(|node| cluster.kill(node));
        cluster.set_options(0, &["--recover", "--yes"]);
        cluster.start_node(0);
        let write = async |address: &str| {
            let client = Client::builder([address]).timeout(TIMEOUT).connect().unwrap();
            client.bucket("default").put("k", "v").await.unwrap();
        };
        write(cluster.address(0)).await;
        cluster.freeze(0);
        [1, 2].into_iter().for_each(|node| cluster.start_node(node));
        write(cluster.address(1)).await;
        cluster.thaw(0);
        for node in [1, 2] {
            assert_eq!(cluster.wait_for_exit(node, TIMEOUT), Some(5));
            assert!(cluster.log(node).contains("drey recover --save"), "{}", cluster.logs());
        }
        write(cluster.address(0)).await;
    });
}

#[test]
fn a_copy_of_a_running_member_is_refused_with_a_reason() {
    run(async {
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        cluster.stop(2);
        let original = cluster.data_dir(2);
        let copied = Command::new("cp").arg("-r").arg(&original).arg(original.with_file_name("3-n3")).status();
        assert!(copied.unwrap().success());
        cluster.start_node(2);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let copy = cluster.add_single("n3");
        let deadline = Instant::now() + TIMEOUT;
        let why = format!("another process runs as n3 at {}, with a copy of this data directory", cluster.address(2));
        while !cluster.log(copy).contains(&why) {
            assert!(Instant::now() < deadline, "{}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.command(2, &["set", "k", "v"]);
    });
}

#[test]
fn a_member_that_was_removed_while_it_was_down_stops_at_its_return() {
    run(async {
        let mut cluster = Cluster::start_single();
        let n2 = cluster.join("n2");
        let n3 = cluster.join("n3");
        cluster.wait_until_settled(n3, 3, TIMEOUT).await;
        cluster.kill(n2);
        cluster.command(0, &["remove", "n2"]);
        cluster.start_node(n2);
        assert_eq!(cluster.wait_for_exit(n2, TIMEOUT), Some(5));
        let printed = cluster.log(n2);
        assert!(printed.contains("was removed from this cluster"), "{printed}");
    });
}
