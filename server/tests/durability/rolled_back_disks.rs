//! Tests nodes whose data directory was replaced by an older copy, and a peer that sends an absurd
//! term.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use drey_client::Client;
use drey_core::format::{FORMAT, FORMAT_OLDEST};
use drey_core::raft::Message;
use drey_core::wire::handshake::{FIXED_BYTES, Hello};
use drey_core::wire::{Body, Envelope, frame};
use drey_core::{ClusterId, GroupId, Incarnation, NodeId};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);
/// These buckets are in different groups, which have different leaders.
const BUCKETS: [&str; 6] = ["default", "b1", "b2", "b3", "b4", "b5"];
const KEYS: usize = 10;

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Returns a client without sessions, because the cluster will lose those that it would open.
fn client(addresses: impl IntoIterator<Item = impl Into<String>>) -> Client {
    Client::builder(addresses).timeout(TIMEOUT).sessions(false).connect().unwrap()
}

/// Writes the keys of all buckets. Repeats writes with an unknown outcome, for instance after a
/// node was killed.
async fn write(client: &Client, prefix: &'static str) {
    let deadline = Instant::now() + TIMEOUT;
    for bucket in BUCKETS {
        for key in 0..KEYS {
            while let Err(error) = client.bucket(bucket).put(format!("{prefix}-{key}"), prefix).await {
                assert!(error.code.outcome_is_unknown() && Instant::now() < deadline, "{error}");
            }
        }
    }
}

/// Returns the number of existing keys, by linearizable reads through one node.
async fn found(address: &str, prefix: &str) -> usize {
    let client = Client::builder([address]).timeout(TIMEOUT).discover(false).connect().unwrap();
    let mut found = 0;
    for bucket in BUCKETS {
        let keys = (0..KEYS).map(|key| format!("{prefix}-{key}").into()).collect();
        let entries = client.bucket(bucket).get_many(keys, drey_client::ReadMode::Linearizable).await.unwrap();
        found += entries.into_iter().flatten().count();
    }
    found
}

/// Returns the highest term of all groups on a node.
async fn highest_term(address: &str) -> u64 {
    let client = Client::builder([address]).timeout(TIMEOUT).discover(false).connect().unwrap();
    client.status().await.unwrap().groups.iter().map(|group| group.term).max().unwrap()
}

/// Runs `drey recover`, and returns the keys that it reports as missing in the cluster.
fn set_aside(data: &Path) -> BTreeSet<String> {
    let saved = tempfile::tempdir().unwrap();
    let file = saved.path().join("saved.jsonl");
    let recover = Command::new(env!("CARGO_BIN_EXE_drey"))
        .args(["recover", "--output", "text", "--data-dir"])
        .arg(data)
        .arg("--save")
        .arg(&file)
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&recover.stdout);
    assert!(
        printed.contains("which the cluster does not have"),
        "{printed}{}",
        String::from_utf8_lossy(&recover.stderr)
    );
    let entries = fs::read_to_string(&file).unwrap();
    let entries = entries.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let kept = entries.filter(|entry| entry["set_aside"] == true);
    kept.map(|entry| format!("{}/{}", entry["bucket"].as_str().unwrap(), entry["key"].as_str().unwrap())).collect()
}

/// Returns how many keys a node has set aside, according to its log.
fn kept_keys(log: &str) -> usize {
    let lines = log.lines().filter(|line| line.contains("kept the keys that the leader does not have"));
    lines.filter_map(|line| line.split(' ').find_map(|word| word.strip_prefix("keys=")?.parse::<usize>().ok())).sum()
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn a_node_does_not_serve_entries_that_the_others_have_lost() {
    run(async {
        let mut cluster = Cluster::start_with(&["--shards", "1"]);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let all = client(cluster.addresses());
        for bucket in &BUCKETS[1..] {
            all.create_bucket(bucket).await.unwrap();
        }
        write(&all, "before").await;

        // Copies the disk of the third node. Afterwards, only this node and the first one receive
        // writes.
        cluster.kill(2);
        let backup = tempfile::tempdir().unwrap();
        copy(&cluster.data_dir(2), backup.path());
        cluster.start_node(2);
        cluster.wait_until_reachable(2, TIMEOUT).await;
        cluster.kill(1);
        write(&all, "forgotten").await;
        let term = highest_term(cluster.address(0)).await;
        cluster.kill(0);
        cluster.kill(2);
        cluster.wipe(2);
        copy(backup.path(), &cluster.data_dir(2));
        // Terms follow the wall clock, so that none is reused. After several elections within a
        // second, they are ahead of it. This test waits, since restoring a backup by hand would
        // take longer.
        while SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() <= term {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        cluster.start_node(1);
        cluster.start_node(2);
        let two = client([cluster.address(1), cluster.address(2)]);
        write(&two, "since").await;

        cluster.start_node(0);
        let first = cluster.address(0).to_owned();
        assert_eq!(found(&first, "forgotten").await, 0, "the majority lacks these keys\n{}", cluster.logs());
        assert_eq!(found(&first, "before").await, BUCKETS.len() * KEYS);
        assert_eq!(found(&first, "since").await, BUCKETS.len() * KEYS);
        write(&client([&first]), "after").await;
        for node in 0..3 {
            assert_eq!(found(cluster.address(node), "after").await, BUCKETS.len() * KEYS, "{}", cluster.logs());
        }

        // The first node keeps the lost entries for the operator.
        let deadline = Instant::now() + TIMEOUT;
        while kept_keys(&cluster.log(0)) < BUCKETS.len() * KEYS {
            assert!(Instant::now() < deadline, "not all groups were replaced\n{}", cluster.log(0));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.stop(0);
        let expected = BUCKETS.iter().flat_map(|bucket| (0..KEYS).map(move |key| format!("{bucket}/forgotten-{key}")));
        assert_eq!(set_aside(&cluster.data_dir(0)), expected.collect());
    });
}

#[test]
fn a_node_with_a_rolled_back_disk_catches_up_and_keeps_its_id() {
    run(async {
        let mut cluster = Cluster::start_with(&["--shards", "1", "--groups", "1"]);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let all = client(cluster.addresses());
        all.bucket("default").put("before", "1").await.unwrap();
        cluster.kill(2);
        let backup = tempfile::tempdir().unwrap();
        copy(&cluster.data_dir(2), backup.path());
        cluster.start_node(2);
        cluster.wait_until_reachable(2, TIMEOUT).await;
        for key in 0..20 {
            all.bucket("default").put(format!("key-{key}"), "1").await.unwrap();
        }
        cluster.kill(2);
        cluster.wipe(2);
        copy(backup.path(), &cluster.data_dir(2));
        cluster.start_node(2);
        let third = Client::builder([cluster.address(2)]).timeout(TIMEOUT).discover(false).connect().unwrap();
        assert!(third.bucket("default").get("key-19").await.unwrap().is_some());
        assert_eq!(third.status().await.unwrap().node, 3, "{}", cluster.log(2));
    });
}

/// Connects to a node in the name of another member.
fn link_as(cluster: &Cluster, member: usize, to: usize) -> TcpStream {
    let identity = fs::read_to_string(cluster.data_dir(member).join("identity.json")).unwrap();
    // A checksum follows the JSON object.
    let identity = serde_json::Deserializer::from_str(&identity).into_iter::<serde_json::Value>().next();
    let identity = identity.unwrap().unwrap();
    let hello = Hello {
        format: FORMAT,
        oldest: FORMAT_OLDEST,
        cluster: ClusterId(u128::from_str_radix(identity["cluster"].as_str().unwrap(), 16).unwrap()),
        epoch: identity["epoch"].as_u64().unwrap(),
        from: NodeId(identity["node"].as_u64().unwrap()),
        incarnation: Incarnation(identity["incarnation"].as_u64().unwrap()),
        to: NodeId(to as u64 + 1),
        shard: 0,
        shards: 1,
        link: 1 << 40,
        members: 0,
        process: 0,
        address: String::new(),
        refused: None,
    };
    let mut stream = TcpStream::connect(cluster.address(to)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&hello.encode()).unwrap();
    let mut fixed = [0; FIXED_BYTES];
    stream.read_exact(&mut fixed).unwrap();
    let mut rest = vec![0; Hello::length(&fixed).unwrap() - FIXED_BYTES];
    stream.read_exact(&mut rest).unwrap();
    let answer = Hello::decode(&[&fixed[..], &rest].concat()).unwrap();
    assert_eq!(answer.refused, None);
    stream
}

/// Returns a heartbeat in protobuf encoding: type, receiver, sender and term.
fn heartbeat(from: u64, to: u64, mut term: u64) -> Message {
    let mut bytes = vec![0x08, 8, 0x10, to as u8, 0x18, from as u8, 0x20];
    while term >= 0x80 {
        bytes.push(term as u8 | 0x80);
        term >>= 7;
    }
    bytes.push(term as u8);
    Message::decode(bytes.into()).unwrap()
}

#[test]
fn an_absurd_term_does_not_stop_a_group() {
    run(async {
        const GROUPS: u32 = 3;
        let cluster = Cluster::start_with(&["--shards", "1", "--groups", "3"]);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let mut link = link_as(&cluster, 1, 0);
        let envelope = |group| {
            let body = Body::Raft(heartbeat(2, 1, (1 << 48) - 1));
            Envelope { group: GroupId(group), body }
        };
        let mut bytes = Vec::new();
        frame::encode(1 << 40, 1, &(0..=GROUPS).map(envelope).collect::<Vec<_>>(), &mut bytes);
        link.write_all(&bytes).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while cluster.log(0).matches("a term far in the future").count() <= GROUPS as usize {
            assert!(Instant::now() < deadline, "the node does not report the sender of the terms\n{}", cluster.log(0));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for node in 0..3 {
            let client = client([cluster.address(node)]).with_timeout(TIMEOUT);
            client.bucket("default").put("k", "v").await.unwrap();
        }
    });
}
