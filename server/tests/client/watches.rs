//! Tests watches and mirrors of drey-client: with faults of fake nodes, and with real nodes that
//! are killed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drey_client::proto::{Entry, KeyRange};
use drey_client::{Batch, Bucket, ChangeKind, Client, Code, Scan, Watch};
use drey_core::name::BucketName;
use drey_core::placement::group_of;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::command_line::{command, drey, finish};
use crate::support::fake::{self, Fault};
use crate::support::processes;

const TIMEOUT: Duration = Duration::from_secs(60);
const GROUPS: u32 = 16;

fn connect<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Client {
    Client::builder(addresses).timeout(TIMEOUT).connect().unwrap()
}

/// Lets the next call to each of these nodes fail as if it had forgotten the changes.
fn forget(nodes: &[fake::Node]) {
    nodes.iter().for_each(|node| node.fail_next(Fault::Refuse(tonic::Code::OutOfRange, "compacted")));
}

#[tokio::test]
async fn a_watch_continues_on_another_node_without_a_gap() {
    let mut cluster = fake::Cluster::of(3);
    let bucket = connect(cluster.nodes.iter().map(|node| &node.address)).bucket("default");
    let mut changes = bucket.watch(Watch::prefix("k")).await.unwrap();
    let mut versions = Vec::new();
    for round in 0..6 {
        versions.push(bucket.put("k", round.to_string()).await.unwrap());
        bucket.put("other", "").await.unwrap();
        if round % 2 == 0 {
            // The next change happens while the watch is interrupted.
            cluster.restart(round / 2);
        }
    }
    for version in &versions {
        assert_eq!(changes.next().await.unwrap().version, *version);
    }
    let calls: usize = cluster.nodes.iter().map(|node| node.count("Watch")).sum();
    assert!(calls >= 2, "the node of the watch was restarted");
}

#[tokio::test]
async fn a_watch_says_that_changes_are_missing_only_if_no_node_has_them() {
    let cluster = fake::Cluster::of(3);
    let bucket = connect(cluster.nodes.iter().map(|node| &node.address)).bucket("default");
    let version = bucket.put("k", "v").await.unwrap();
    forget(&cluster.nodes);
    let missing = bucket.watch(Watch::key("k").from(version)).await.expect_err("no node has them");
    assert_eq!(missing.code, Code::Compacted);
    assert!(cluster.nodes.iter().all(|node| node.count("Watch") == 1), "each node was asked once");
    forget(&cluster.nodes[..2]);
    let mut changes = bucket.watch(Watch::key("k").from(version)).await.unwrap();
    assert_eq!(changes.next().await.unwrap().version, version);
}

#[tokio::test]
async fn a_watch_ends_with_its_bucket() {
    let cluster = fake::Cluster::of(1);
    let client = connect([&cluster.nodes[0].address]);
    let bucket = client.bucket("users");
    assert_eq!(bucket.watch(Watch::all()).await.expect_err("no bucket").code, Code::BucketNotFound);
    client.create_bucket("users").await.unwrap();
    let mut changes = bucket.watch(Watch::all().with_previous(true)).await.unwrap();
    let mirror = bucket.mirror(KeyRange::default()).await.unwrap();
    let first = bucket.put("a", "1").await.unwrap();
    let second = bucket.batch(Batch::new().put("a", "2").put("b", "3")).await.unwrap().version;
    bucket.put_with_ttl("c", "4", Duration::from_millis(1)).await.unwrap();
    assert_eq!(mirror.wait_for(second).await.unwrap().get("a").unwrap().value, "2");

    let mut next = async || {
        let change = changes.next().await.unwrap();
        (change, changes.version())
    };
    assert_eq!(next().await.1, first);
    let (change, version) = next().await;
    assert_eq!((change.version, change.previous.unwrap().value), (second, "1".into()));
    assert_eq!(version, second - 1, "a part of the second write is missing");
    assert_eq!(next().await.1, second);
    assert!(matches!(next().await.0.kind, ChangeKind::Put(entry) if entry.key == "c"));
    assert_eq!(next().await.0.kind, ChangeKind::Expire("c".into()));

    client.drop_bucket("users").await.unwrap();
    assert_eq!(changes.next().await.unwrap().kind, ChangeKind::Drop);
    for _ in 0..2 {
        assert_eq!(changes.next().await.expect_err("it is gone").code, Code::BucketNotFound);
    }
    assert_eq!(mirror.wait_for(u64::MAX).await.expect_err("it is gone").code, Code::BucketNotFound);
    assert!(mirror.snapshot().is_empty());

    // A later bucket with the same name is another one.
    client.create_bucket("users").await.unwrap();
    bucket.put("a", "5").await.unwrap();
    let mut earlier = bucket.watch(Watch::all().from(first)).await.unwrap();
    while earlier.next().await.unwrap().kind != ChangeKind::Drop {}
    assert_eq!(earlier.next().await.expect_err("it is gone").code, Code::BucketNotFound);
}

#[tokio::test]
async fn a_mirror_reads_its_range_again_if_it_has_missed_changes() {
    let mut cluster = fake::Cluster::of(1);
    let bucket = connect([&cluster.nodes[0].address]).bucket("default");
    bucket.put("a", "1").await.unwrap();
    let mirror = bucket.mirror(KeyRange::with_prefix("a")).await.unwrap();
    let before = mirror.snapshot();
    assert_eq!((before.get("a").unwrap().value.as_ref(), cluster.nodes[0].count("Scan")), (b"1".as_ref(), 1));
    // The next call is that of the mirror, which continues its watch.
    forget(&cluster.nodes);
    cluster.restart(0);
    let deadline = Instant::now() + TIMEOUT;
    while cluster.nodes[0].count("Scan") == 1 {
        assert!(Instant::now() < deadline, "{:?}", cluster.nodes[0].calls());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let version = bucket.put("a", "2").await.unwrap();
    assert_eq!(mirror.wait_for(version).await.unwrap().get("a").unwrap().value, "2");
    assert_eq!(before.get("a").unwrap().value, "1", "a snapshot does not change");
    assert_eq!(mirror.changed_since(&before).await.unwrap().version(), version);
}

#[test]
fn a_blocking_watch_and_mirror_work_without_a_runtime() {
    let cluster = fake::Cluster::of(1);
    let client = Client::builder([&cluster.nodes[0].address]).connect_blocking().unwrap();
    let bucket = client.bucket("default");
    let mirror = bucket.mirror(KeyRange::default()).unwrap();
    let mut changes = bucket.watch(Watch::all()).unwrap();
    let version = bucket.put("k", "v").unwrap();
    assert_eq!(changes.next().unwrap().unwrap().version, version);
    assert_eq!((changes.version(), mirror.wait_for(version).unwrap().len()), (version, 1));
    assert_eq!(mirror.get("k").unwrap().value, "v");
}

/// `drey watch` in a pipe.
struct Printed {
    process: Child,
    lines: BufReader<ChildStdout>,
}

impl Printed {
    fn start(cluster: &fake::Cluster, arguments: &[&str]) -> Printed {
        let mut process = command(&cluster.servers(), arguments).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap());
        Printed { process, lines }
    }

    fn next(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        line
    }
}

#[test]
fn the_command_prints_changes_or_runs_a_command_for_each() {
    let cluster = fake::Cluster::of(1);
    drey(&cluster, "set a 1").done();
    let mut printed = Printed::start(&cluster, &["watch", "--from", "1"]);
    assert_eq!(printed.next(), "{\"kind\":\"put\",\"key\":\"a\",\"value\":\"1\",\"version\":1}\n");
    drey(&cluster, "delete a").done();
    assert_eq!(printed.next(), "{\"kind\":\"delete\",\"key\":\"a\",\"version\":2}\n");
    kill_process(Pid::from_child(&printed.process), Signal::TERM).unwrap();
    printed.process.wait().unwrap();

    let script = "echo $DREY_BUCKET $DREY_KIND $DREY_KEY=$DREY_VALUE $DREY_VERSION; cat; test $DREY_KIND = put";
    let mut printed = Printed::start(&cluster, &["watch", "default", "a", "--from", "1", "--exec", script]);
    assert_eq!(printed.next(), "default put a=1 1\n");
    assert_eq!(printed.next(), "{\"kind\":\"put\",\"key\":\"a\",\"value\":\"1\",\"version\":1}\n");
    assert_eq!(printed.next(), "default delete a= 2\n");
    let ended = finish(printed.process);
    assert_eq!(ended.code, Some(1));
    assert!(ended.err.contains("version 2") && ended.err.contains("--from 2"), "{ended:?}");

    let mut printed = Printed::start(&cluster, &["watch", "--from", "1", "--exec", "echo $$; exec sleep 1000"]);
    let sleeping = printed.next();
    kill_process(Pid::from_child(&printed.process), Signal::TERM).unwrap();
    printed.lines.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(printed.process.wait().unwrap().code(), Some(128 + 15), "{sleeping} ends first");

    let first = drey(&cluster, "watch --from 1 --count 1 --output text --previous").done();
    assert_eq!(first.text().split_whitespace().collect::<Vec<_>>(), ["VERSION", "CHANGE", "KEY", "1", "put", "a", "1"]);
    drey(&cluster, "watch a").failed(1, &["bucket `a` does not exist", "drey watch default a"]);
    assert_eq!(drey(&cluster, "watch default a --prefix b").code, Some(2));
}

/// The last change of the test.
const LAST: &str = "w-last";

/// Applies all changes, until the last one. Returns the resulting entries, and the number of
/// changes.
async fn follow(bucket: Bucket) -> (Vec<Entry>, u64) {
    let mut changes = bucket.watch(Watch::prefix("w").from(1)).await.unwrap();
    let (mut entries, mut version, mut count) = (BTreeMap::new(), 0, 0);
    loop {
        let received = changes.next_changes().await.unwrap();
        for change in received.changes {
            // Every write has a version of its own.
            assert!(change.version > version, "{change:?} after version {version}");
            version = change.version;
            match change.kind {
                ChangeKind::Put(entry) if entry.key == LAST => return (entries.into_values().collect(), count),
                ChangeKind::Put(entry) => drop(entries.insert(entry.key.clone(), entry)),
                ChangeKind::Delete(key) => assert!(entries.remove(&key).is_some(), "{key:?} did not exist"),
                other => panic!("{other:?}"),
            }
            count += 1;
        }
        assert!(received.version >= version);
        version = received.version;
    }
}

/// Writes and deletes keys, and counts the changes.
async fn write(bucket: Bucket, writer: u64, stop: Arc<AtomicBool>, changes: Arc<AtomicU64>) {
    for sequence in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("w{writer}-{}", sequence % 5);
        let changed = if sequence % 7 == 3 {
            bucket.delete(key).await.map(u64::from)
        } else {
            bucket.put(key, sequence.to_string()).await.map(|_| 1)
        };
        changes.fetch_add(changed.unwrap(), Ordering::Relaxed);
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn watchers_get_every_change_once_while_nodes_are_killed() {
    const WATCHERS: usize = 12;
    const WRITERS: u64 = 4;
    const CHANGES_BETWEEN: u64 = 200;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = processes::Cluster::start();
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        let group = group_of(&BucketName::DEFAULT, GROUPS).0;
        let (stop, changes) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let bucket = || connect(cluster.addresses()).bucket("default");
        let watchers: Vec<_> = (0..WATCHERS).map(|_| tokio::spawn(follow(bucket()))).collect();
        let mirror = bucket().mirror(KeyRange::with_prefix("w")).await.unwrap();
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| tokio::spawn(write(bucket(), writer, Arc::clone(&stop), Arc::clone(&changes))))
            .collect();
        let reader = bucket();
        let wait_for_changes = async || {
            let target = changes.load(Ordering::Relaxed) + CHANGES_BETWEEN;
            let deadline = Instant::now() + TIMEOUT;
            while changes.load(Ordering::Relaxed) < target {
                assert!(Instant::now() < deadline, "writes do not continue");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        wait_for_changes().await;
        // Kills the leader, and then the other nodes.
        let leader = cluster.leader_of(group, TIMEOUT).await;
        for node in [leader, leader + 1, leader + 2].map(|node| node % 3) {
            cluster.kill(node);
            wait_for_changes().await;
            cluster.start_node(node);
            cluster.wait_until_settled(node, 3, TIMEOUT).await;
            wait_for_changes().await;
        }
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.unwrap();
        }
        let entries = reader.scan(Scan::prefix("w")).await.unwrap().collect().await.unwrap();
        let state = mirror.wait_for(reader.put("other", "").await.unwrap()).await.unwrap();
        assert_eq!(state.iter().cloned().collect::<Vec<_>>(), entries);
        reader.put(LAST, "").await.unwrap();
        let expected = (entries, changes.load(Ordering::Relaxed));
        for watcher in watchers {
            assert_eq!(watcher.await.unwrap(), expected);
        }
        println!("{WATCHERS} watchers got {} changes", expected.1);
    });
}

#[tokio::test]
async fn a_lock_that_a_dropped_call_has_taken_is_released() {
    let cluster = processes::Cluster::start_single();
    let bucket = connect(cluster.addresses()).bucket("default");
    let mut changes = bucket.watch(Watch::key("lock")).await.unwrap();
    let acquire = bucket.lock("lock").time_to_live(Duration::from_secs(3_600)).acquire();
    assert!(futures_lite::future::poll_once(acquire).await.is_none());
    let mut next = async || tokio::time::timeout(TIMEOUT, changes.next()).await.unwrap().unwrap().kind;
    assert!(matches!(next().await, ChangeKind::Put(_)));
    assert!(matches!(next().await, ChangeKind::Delete(_)));
}
