//! Tests a copy during which clients write more than the leader's log keeps.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use drey_client::Client;
use drey_client::proto::ReadMode;
use serde_json::Value;

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 1 << 20;
/// The size of the bucket in MiB, and the seconds that its snapshot takes at the first rate.
const KEYS: usize = 20;
/// With eight shards, the log keeps less than 64 MiB.
const WRITES: usize = 100;

/// Waits until a command shows a copy of which a part has arrived, and that fulfills a condition.
fn await_copy(cluster: &Cluster, node: usize, command: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = cluster.command(node, &[command]);
        let has_begun = |copy: &&Value| copy["snapshot_bytes"].as_u64().unwrap() > VALUE_BYTES as u64;
        if let Some(copy) = status["copies"].as_array().unwrap().iter().filter(has_begun).find(|copy| holds(copy)) {
            return copy.clone();
        }
        assert!(Instant::now() < deadline, "{status}\n{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test]
async fn a_copy_shows_its_progress_and_outlasts_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("drey.toml");
    std::fs::write(&config, "snapshot-rate = \"1MiB\"").unwrap();
    let mut cluster = Cluster::start_single_with(&["--shards", "8", "--config", config.to_str().unwrap()]);
    let connect = |address: &str| Client::builder([address]).timeout(TIMEOUT).discover(false).connect().unwrap();
    let bucket = connect(cluster.address(0)).bucket("default");
    let put = async |write: usize| bucket.put(format!("key{}", write % KEYS), vec![write as u8; VALUE_BYTES]).await;
    for write in 0..KEYS {
        put(write).await.unwrap();
    }

    let seed = cluster.address(0).to_owned();
    let new = cluster.join_with("new", &seed, &["--non-voting"]);
    let received = await_copy(&cluster, new, "node", |copy| copy["stage"] == "snapshot");
    assert_eq!([&received["from"], &received["to"]], ["n1", "new"]);
    // Only the leader knows the backlog, so this command has asked it.
    await_copy(&cluster, new, "cluster", |copy| copy["backlog_bytes"].is_u64());
    cluster.stop(new);
    for write in KEYS..KEYS + WRITES {
        put(write).await.unwrap();
    }
    let has_all = |copy: &Value| copy["backlog_bytes"].as_u64().unwrap() >= (WRITES * VALUE_BYTES) as u64;
    await_copy(&cluster, 0, "node", |copy| copy["stage"] == "waiting" && has_all(copy));

    std::fs::write(&config, "snapshot-rate = \"0\"").unwrap();
    cluster.command(0, &["config", "reload"]);
    cluster.start_node(new);
    let copy = connect(cluster.address(new)).bucket("default");
    let deadline = Instant::now() + TIMEOUT;
    // Until it has the snapshot, the new member forwards its local reads, so they would not show the end of the copy.
    let group = format!(" group={} ", received["group"]);
    let is_sent = |line: &str| line.contains("sent snapshot") && line.contains(&group);
    while !cluster.log(0).lines().any(is_sent) {
        assert!(Instant::now() < deadline, "the snapshot has not been sent\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for write in WRITES..KEYS + WRITES {
        let read = async || copy.get_with(format!("key{}", write % KEYS), ReadMode::Local).await;
        while !read().await.is_ok_and(|entry| entry.is_some_and(|entry| entry.value == vec![write as u8; VALUE_BYTES]))
        {
            assert!(Instant::now() < deadline, "write {write} has not arrived\n{}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let log = cluster.log(0);
    let sent = log.lines().filter(|line| is_sent(line));
    assert!(
        sent.count() == 1 && !log.lines().any(|line| line.contains("begin again") && line.contains(&group)),
        "{log}"
    );
}
