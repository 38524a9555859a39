//! Tests a node that was down for longer than the other nodes' logs reach back: it gets a snapshot,
//! and becomes a full member again.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use drey_client::proto::ReadMode;
use drey_client::{Bucket, Client};
use drey_core::name::BucketName;
use drey_core::placement::group_of;

use crate::support::processes::Cluster;

const GROUPS: u32 = 16;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Values of 1 MiB fill the segments of a log quickly.
const VALUE_BYTES: usize = 1 << 20;
const KEYS: usize = 8;
const WRITES: usize = 120;

fn value(write: usize) -> Vec<u8> {
    vec![write as u8; VALUE_BYTES]
}

/// Writes a value, and repeats the write if its outcome is unknown because a node was stopped.
async fn put(bucket: &Bucket, key: &str, value: &[u8]) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = bucket.put(key.to_owned(), value.to_vec()).await {
        assert!(error.code.outcome_is_unknown() && Instant::now() < deadline, "{error}");
    }
}

#[test]
fn a_node_that_was_down_for_long_gets_a_snapshot() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        let group = group_of(&BucketName::DEFAULT, GROUPS).0;
        let leader = cluster.leader_of(group, TIMEOUT).await;
        let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        let bucket = client.bucket("default");
        put(&bucket, "before", b"it went").await;
        cluster.kill(away);
        for write in 0..WRITES {
            put(&bucket, &format!("key{}", write % KEYS), &value(write)).await;
        }
        cluster.start_node(away);

        let back = Client::builder([cluster.addresses()[away].clone()]).timeout(TIMEOUT).discover(false).connect();
        let copy = back.unwrap();
        let deadline = Instant::now() + TIMEOUT;
        let last = (WRITES - KEYS..WRITES).map(|write| (format!("key{}", write % KEYS), value(write)));
        for (key, value) in last {
            loop {
                // Reads the node's own copy. The node may refuse until it knows its leader.
                let found = copy.bucket("default").get_with(key.clone(), ReadMode::Local).await;
                if found.is_ok_and(|entry| entry.is_some_and(|entry| entry.value == value)) {
                    break;
                }
                assert!(Instant::now() < deadline, "{key} is not replicated\n{}", cluster.logs());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        assert!(
            cluster.log(away).contains("installed snapshot"),
            "the node did not need a snapshot\n{}",
            cluster.logs()
        );

        assert!(cluster.metric(away, "drey_snapshot_installed_total") >= 1.0);
        let sent = |metric| [leader, other].map(|node| cluster.metric(node, metric)).iter().sum::<f64>();
        // In this order, because a further snapshot may begin and end between the two.
        let (ended, started) = (sent("drey_snapshot_sent_total"), sent("drey_snapshot_started_total"));
        assert!(1.0 <= ended && ended <= started, "{started} started, {ended} sent\n{}", cluster.logs());
        assert!(sent("drey_snapshot_sent_bytes_total") >= VALUE_BYTES as f64);

        // With another node down, the quorum needs this node.
        cluster.kill(other);
        put(&bucket, "after", b"it came back").await;
        let after = copy.bucket("default").get("after").await.unwrap().unwrap();
        assert_eq!(after.value, &b"it came back"[..]);
    });
}
