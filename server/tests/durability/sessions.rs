//! Tests dependent writes in sessions while leaders are killed: each is applied once, and returns
//! its original result.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drey_client::proto::{Condition, PutRequest, RequestId, condition::Test};
use drey_client::{Batch, Client, Code};
use drey_core::name::BucketName;
use drey_core::placement::group_of;

use crate::support::processes::Cluster;

const GROUPS: u32 = 16;
const WRITERS: usize = 16;
/// `.ci/acceptance/torture` kills many more.
const KILLS: usize = 2;
const WRITES_BETWEEN: u64 = 300;
const TIMEOUT: Duration = Duration::from_secs(60);

fn version_is(version: u64) -> Condition {
    Condition { test: Some(Test::VersionIs(version)) }
}

/// Writes 1, 2, 3 and so on to a key, each on condition that the previous write is the latest. Also
/// increments a shared counter. If a write were applied twice, or returned a wrong result, the next
/// one would fail. Returns the last number.
async fn chain(writer: usize, addresses: Vec<String>, stop: Arc<AtomicBool>, written: Arc<AtomicU64>) -> u64 {
    let mut order = addresses;
    order.rotate_left(writer % 3);
    let client = Client::builder(order).timeout(TIMEOUT).discover(writer.is_multiple_of(2));
    let client = client.pipeline(writer < WRITERS / 2).connect().unwrap();
    let bucket = client.bucket("default");
    let (mut number, mut version) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let answer = bucket.put_if(format!("w{writer}"), number.to_string(), version_is(version)).await.unwrap();
        assert!(answer.applied, "writer {writer}: write {number} met version {}, not {version}", answer.version);
        version = answer.version;
        // All writers share this counter. Its value shows lost and duplicate writes.
        bucket.increment("total", 1).await.unwrap();
        written.fetch_add(1, Ordering::Relaxed);
    }
    number
}

async fn wait_for(written: &AtomicU64, target: u64, cluster: &Cluster) {
    let deadline = Instant::now() + TIMEOUT;
    while written.load(Ordering::Relaxed) < target {
        assert!(Instant::now() < deadline, "writes do not continue\n{}", cluster.logs());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn conditional_writes_continue_when_leaders_are_killed_or_stopped() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        let group = group_of(&BucketName::DEFAULT, GROUPS).0;
        cluster.leader_of(group, TIMEOUT).await;
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let start = |writer| tokio::spawn(chain(writer, cluster.addresses(), Arc::clone(&stop), Arc::clone(&written)));
        let writers: Vec<_> = (0..WRITERS).map(start).collect();
        wait_for(&written, WRITES_BETWEEN, &cluster).await;
        for kill in 0..KILLS {
            let leader = cluster.leader_of(group, TIMEOUT).await;
            let before = written.load(Ordering::Relaxed);
            let gone = Instant::now();
            if kill % 2 == 0 {
                cluster.kill(leader);
            } else {
                cluster.stop(leader);
            }
            wait_for(&written, before + 50, &cluster).await;
            println!("50 writes {} ms after the loss of a leader", gone.elapsed().as_millis());
            wait_for(&written, before + WRITES_BETWEEN, &cluster).await;
            cluster.start_node(leader);
            wait_for(&written, before + 2 * WRITES_BETWEEN, &cluster).await;
        }
        stop.store(true, Ordering::Relaxed);
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        let mut sum = 0;
        for (writer, ended) in writers.into_iter().enumerate() {
            let last = ended.await.unwrap();
            let entry = client.bucket("default").get(format!("w{writer}")).await.unwrap().unwrap();
            assert_eq!(entry.value, last.to_string().as_bytes(), "writer {writer}");
            sum += last;
        }
        assert_eq!(sum, written.load(Ordering::Relaxed));
        let total = client.bucket("default").increment("total", 0).await.unwrap();
        assert_eq!(total, i64::try_from(sum).unwrap());
        println!("{sum} writes in {WRITERS} chains, {KILLS} leaders killed");
    });
}

#[test]
fn a_write_that_is_repeated_with_its_id_returns_its_original_result() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut cluster = Cluster::start();
        let client = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        let session = client.open_session("default").await.unwrap();
        let create = |sequence| PutRequest {
            key: format!("key{sequence}").into(),
            value: "v".into(),
            condition: Some(version_is(0)),
            id: Some(RequestId { session: session.session, sequence, first_unacked: 1 }),
            ..PutRequest::default()
        };
        let bucket = client.bucket("default");
        for sequence in 1..=3 {
            let first = bucket.put_with(create(sequence)).await.unwrap();
            assert!(first.applied);
            let leader = cluster.leader_of(session.group, TIMEOUT).await;
            cluster.kill(leader);
            let again = bucket.put_with(create(sequence)).await.unwrap();
            assert_eq!((again.applied, again.version), (true, first.version));
            cluster.start_node(leader);
        }
        let unknown =
            PutRequest { id: Some(RequestId { session: 1 << 40, sequence: 1, first_unacked: 1 }), ..create(9) };
        assert_eq!(bucket.put_with(unknown).await.unwrap_err().code, Code::SessionExpired);
        assert_eq!(bucket.get("key9").await.unwrap(), None);
        bucket.batch(Batch::new().put("key9", "other")).await.unwrap();
    });
}
