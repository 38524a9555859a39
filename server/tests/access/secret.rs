//! Tests the cluster secret: nodes with the secret are members, and all others are refused.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use drey_client::Client;

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

fn drey(arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_drey")).args(arguments).stdin(Stdio::null()).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Inserts a new secret before those in the file.
fn add_secret(file: &Path) -> String {
    let (code, secret, _) = drey(&["secret"]);
    assert_eq!(code, Some(0));
    let others = std::fs::read_to_string(file).unwrap_or_default();
    std::fs::write(file, format!("{secret}{others}")).unwrap();
    secret
}

fn secret_file(directory: &tempfile::TempDir, name: &str) -> PathBuf {
    let file = directory.path().join(name);
    add_secret(&file);
    file
}

async fn wait_for(cluster: &Cluster, node: usize, words: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !cluster.log(node).contains(words) {
        assert!(Instant::now() < deadline, "the log lacks {words:?}\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn members_and_administrators_need_the_secret_and_clients_do_not() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let (ours, others) = (secret_file(&directory, "ours"), secret_file(&directory, "others"));
        let (ours, others) = (ours.to_str().unwrap(), others.to_str().unwrap());
        let mut cluster = Cluster::start_with(&["--cluster-secret-file", ours]);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        client.bucket("default").put("k", "v").await.unwrap();

        // A client with the secret is still a client, and does not count as a member.
        let peers = |options: &[&str]| {
            let node = cluster.command(0, &[&["node"], options].concat());
            let limits = node["metadata"]["limits"].as_array().unwrap();
            limits.iter().find(|limit| limit["name"] == "connections_peers").unwrap()["used"].clone()
        };
        // The links of some shards may still arrive, so the comparison waits for a steady count.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let before = peers(&[]);
            let with_secret = peers(&["--cluster-secret-file", ours]);
            if peers(&[]) == before {
                assert_eq!(with_secret, before);
                break;
            }
            assert!(Instant::now() < deadline, "the number of peer connections keeps changing");
        }

        for change in [&["remove", "n3"][..], &["transfer", "n2"], &["leave"]] {
            let (code, printed) = cluster.refused(0, change);
            assert!(code == Some(5) && printed.contains("need its secret"), "{change:?}: {code:?} {printed}");
            let with_others = [change, &["--cluster-secret-file", others]].concat();
            let (code, printed) = cluster.refused(0, &with_others);
            assert!(code == Some(4) && printed.contains("another cluster secret"), "{change:?}: {code:?} {printed}");
        }
        let moved = cluster.command(0, &["transfer", "n2", "--cluster-secret-file", ours]);
        assert_eq!(moved["name"], "n2");

        // A new node needs the secret as well, and gets a reason without it.
        let seed = cluster.address(0).to_owned();
        for (name, option) in [("without", None), ("other", Some(others))] {
            let data = directory.path().join(name);
            let mut line = vec!["start", "--name", name, "--listen", "127.0.0.1:1", "--join", &seed, "--data-dir"];
            line.push(data.to_str().unwrap());
            line.extend(option.iter().flat_map(|file| ["--cluster-secret-file", file]));
            if option.is_none() {
                let (code, _, printed) = drey(&line);
                assert!(code == Some(5) && printed.contains("need its secret"), "{code:?} {printed}");
            }
        }
        let joined = cluster.join_with("n4", &seed, &["--cluster-secret-file", ours]);
        cluster.wait_until_settled(joined, 4, TIMEOUT).await;
    });
}

#[test]
fn addresses_other_than_loopback_need_a_secret_or_insecure() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let line = ["start", "--listen", "0.0.0.0:0", "--advertise", "localhost:9", "--data-dir", data.to_str().unwrap()];
    let (code, _, printed) = drey(&line);
    assert_eq!(code, Some(2), "{printed}");
    for words in ["connect to 0.0.0.0:", "drey secret > FILE", "--cluster-secret-file FILE", "--insecure"] {
        assert!(printed.contains(words), "{words}: {printed}");
    }
    let short = directory.path().join("short");
    std::fs::write(&short, "password").unwrap();
    let (code, _, printed) = drey(&[&line[..], &["--cluster-secret-file", short.to_str().unwrap()]].concat());
    assert!(code == Some(2) && printed.contains("at least 43 characters"), "{code:?} {printed}");
}

#[test]
fn a_running_cluster_gets_a_secret_in_two_rolling_restarts_and_changes_it_without() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let secret = secret_file(&directory, "secret");
        let with_secret = ["--cluster-secret-file", secret.to_str().unwrap()];
        let mut cluster = Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        client.bucket("default").put("k", "0").await.unwrap();
        for options in [&[with_secret[0], with_secret[1], "--insecure"][..], &with_secret] {
            for node in 0..3 {
                cluster.stop(node);
                cluster.set_options(node, options);
                cluster.start_node(node);
                cluster.wait_until_reachable(node, TIMEOUT).await;
                client.bucket("default").put("k", format!("{node}")).await.unwrap();
            }
        }
        assert!(
            cluster.log(0).contains("insecure: members without the cluster secret or a certificate are accepted too")
        );
        cluster.refused(0, &["remove", "n3"]);

        // The new secret is the first one, which all nodes use. They still accept the old one.
        add_secret(&secret);
        for node in 0..3 {
            wait_for(&cluster, node, "the cluster secrets have changed").await;
        }
        cluster.stop(2);
        cluster.start_node(2);
        cluster.wait_until_reachable(2, TIMEOUT).await;
        cluster.command(0, &["transfer", "n3", with_secret[0], with_secret[1]]);
    });
}
