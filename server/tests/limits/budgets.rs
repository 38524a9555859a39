//! Tests clients that exceed their limits: the node limits its memory and continues to serve
//! others.

#![allow(clippy::unwrap_used)]

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use drey_client::logic::RetryPolicy;
use drey_client::proto::{GetManyRequest, GetRequest, PutRequest, ScanRequest, StatusRequest};
use drey_client::{Batch, Bucket, Client, ReadMode, Scan};
use drey_core::limits::VIEW_IDLE_MS_MAX;
use drey_grpc::proto::health::HealthCheckRequest;

use crate::support::frames::{Sender, WINDOW_UPDATE, call, frame, get, preface, send_what_goes};
use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum memory of a node in these tests. Up to 256 MiB of it are for replies to clients.
const MEMORY_MAX: u64 = 640 << 20;

/// Maximum memory after the attackers have disconnected.
const MEMORY_AFTERWARDS_MAX: u64 = 160 << 20;

const WINDOW_MAX: u32 = (1 << 31) - 1;

fn run<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(2 * TIMEOUT, test).await.expect("the test takes too long") });
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start_single();
    cluster.wait_until_settled(0, 1, TIMEOUT).await;
    // On a busy machine, a thousand attempts would time out, and then wait for the budget of retries.
    let policy = RetryPolicy { attempt_timeout_ms: TIMEOUT.as_millis() as u64, ..RetryPolicy::default() };
    let client = Client::builder([cluster.address(0)]).timeout(TIMEOUT).retry_policy(policy).connect().unwrap();
    (cluster, client)
}

/// Connects `clients` clients. Each makes `calls` calls and reads no reply.
fn attack(
    cluster: &Cluster,
    (clients, calls): (usize, u32),
    window_bytes: u32,
    path: &str,
    message: &impl prost::Message,
) -> Vec<TcpStream> {
    let mut bytes = preface(window_bytes);
    (0..calls).for_each(|at| bytes.extend(call(2 * at + 1, path, message)));
    let one = || {
        let mut stream = TcpStream::connect(cluster.address(0)).unwrap();
        send_what_goes(&mut stream, &bytes);
        stream
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients).map(|_| scope.spawn(one)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Waits until at least this much of a limit is used.
async fn limit_becomes(client: &Client, name: &str, wanted: u64) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let limits = client.status().await.unwrap().limits;
        let now = limits.iter().find(|limit| limit.name == name).unwrap().used;
        if now >= wanted {
            return;
        }
        assert!(Instant::now() < deadline, "{name} is {now}");
    }
}

fn assert_small(cluster: &Cluster) {
    let (_, peak) = cluster.memory(0);
    assert!(peak < MEMORY_MAX, "the node used {} MiB\n{}", peak >> 20, cluster.logs());
}

/// Returns a read whose reply has 2 MiB, and writes its data.
async fn large_read(bucket: &Bucket) -> GetManyRequest {
    for key in ["a", "b"] {
        bucket.put(key, vec![b'v'; 1 << 20]).await.unwrap();
    }
    GetManyRequest { keys: vec!["a".into(), "b".into()], ..GetManyRequest::default() }
}

#[test]
fn large_replies_to_many_concurrent_calls_use_bounded_memory() {
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        let request = large_read(&bucket).await;
        let attackers = attack(&cluster, (4, 500), WINDOW_MAX, "/drey.v1.Kv/GetMany", &request);
        // Large replies to others wait until the node finds the attackers stalled.
        assert_eq!(bucket.get("a").await.unwrap().unwrap().value.len(), 1 << 20);
        assert_small(&cluster);
        drop(attackers);
    });
}

/// The attackers keep making small calls and reading their replies, but do not read the large
/// replies of earlier calls.
#[test]
fn small_calls_do_not_protect_a_client_with_unread_large_replies() {
    const CALLS: u32 = 100;
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        let request = large_read(&bucket).await;
        let mut attackers = attack(&cluster, (5, CALLS), 0, "/drey.v1.Kv/GetMany", &request);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let busy = std::thread::spawn(move || {
            for number in (CALLS..).map(|at| 2 * at + 1).take_while(|_| !stopped.load(Ordering::Relaxed)) {
                let check = call(number, "/grpc.health.v1.Health/Check", &HealthCheckRequest::default());
                let small = [check, frame(WINDOW_UPDATE, 0, number, &1_000_u32.to_be_bytes())].concat();
                // The server may have closed the connection.
                attackers.iter_mut().for_each(|attacker| drop(attacker.write_all(&small)));
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        limit_becomes(&client, "reply_bytes", 256 << 20).await;
        // The reserved memory shrinks slightly when a reply has been built.
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Each read needs as much memory as one of the attackers' reads. Three of them exceed what
        // is left.
        for _ in 0..3 {
            let found = bucket.get_many(vec!["a".into(), "b".into()], ReadMode::Linearizable).await.unwrap();
            assert!(found.iter().all(Option::is_some));
        }
        stop.store(true, Ordering::Relaxed);
        busy.join().unwrap();
    });
}

#[test]
fn many_small_reads_succeed_while_others_hold_the_memory_for_replies() {
    const READS: usize = 1_000;
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        bucket.put("small", vec![b'v'; 1 << 10]).await.unwrap();
        let request = large_read(&bucket).await;
        let attackers = attack(&cluster, (5, 100), 0, "/drey.v1.Kv/GetMany", &request);
        limit_becomes(&client, "reply_bytes", 256 << 20).await;
        let read = |_| {
            let bucket = client.bucket("default");
            tokio::spawn(async move { bucket.get("small").await })
        };
        let reads: Vec<_> = (0..READS).map(read).collect();
        for read in reads {
            assert!(read.await.unwrap().unwrap().is_some());
        }
        // The client repeats refused calls, so only the counters show them.
        let limits = client.status().await.unwrap().limits;
        let refused = limits.iter().filter(|limit| limit.name.ends_with("reply_bytes") && limit.refused > 0);
        assert_eq!(refused.count(), 0, "{limits:?}");
        drop(attackers);
    });
}

#[test]
fn requests_without_a_call_count_until_their_replies_are_received() {
    const REQUESTS: u32 = 100;
    run(async {
        let (cluster, client) = start().await;
        let mut stream = TcpStream::connect(cluster.address(0)).unwrap();
        let requests = (0..REQUESTS).flat_map(|at| get(2 * at + 1));
        stream.write_all(&[preface(0), requests.collect()].concat()).unwrap();
        limit_becomes(&client, "client_calls", REQUESTS.into()).await;
    });
}

/// With many open connections, computing the status takes long.
#[test]
fn a_flood_of_status_calls_does_not_delay_others() {
    const IDLE: usize = 3_000;
    run(async {
        drey_node::open_files::raise_limit();
        let (mut cluster, client) = start().await;
        let bucket = client.bucket("default");
        bucket.put("k", "v").await.unwrap();
        // One at a time, because a node closes some connections if too many have sent nothing yet.
        let greeted = |_| {
            let streams = attack(&cluster, (1, 0), 0, "", &());
            streams[0].set_read_timeout(Some(TIMEOUT)).unwrap();
            assert_eq!(streams[0].peek(&mut [0]).unwrap(), 1);
            streams
        };
        let idle: Vec<_> = (0..IDLE).map(greeted).collect();
        limit_becomes(&client, "connections_clients", IDLE as u64).await;
        let attackers = attack(&cluster, (1, 2_000), WINDOW_MAX, "/drey.v1.Cluster/Status", &StatusRequest::default());
        let before = cluster.cpu_time(0);
        bucket.get("k").await.unwrap();
        let work = cluster.cpu_time(0) - before;
        assert!(work < Duration::from_secs(3), "the get waited for {work:?} of the node's CPU time");
        assert!(cluster.is_running(0), "{}", cluster.logs());
        drop((idle, attackers));
    });
}

#[test]
fn unread_small_replies_use_bounded_memory() {
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        bucket.put("small", "value").await.unwrap();
        let request = GetRequest { key: "small".into(), ..GetRequest::default() };
        // Without any window, not even the first reply is sent.
        let attackers = attack(&cluster, (40, 4_000), 0, "/drey.v1.Kv/Get", &request);
        for _ in 0..100 {
            assert!(bucket.get("small").await.unwrap().is_some());
        }
        assert_small(&cluster);
        drop(attackers);
        let deadline = Instant::now() + TIMEOUT;
        while cluster.memory(0).0 > MEMORY_AFTERWARDS_MAX + cluster.memory_of_further_shards(0) {
            assert!(Instant::now() < deadline, "the idle node keeps {} MiB", cluster.memory(0).0 >> 20);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn stalled_scans_do_not_block_others() {
    const KEYS: usize = 3_000;
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        let puts = (0..KEYS).fold(Batch::new(), |batch, key| batch.put(format!("{key:05}"), "value"));
        bucket.batch(puts).await.unwrap();
        let attackers = attack(&cluster, (16, 32), 0, "/drey.v1.Kv/Scan", &ScanRequest::default());
        // The scan must succeed long before the idle timeout closes the views of the stalled scans.
        let soon = Duration::from_millis(VIEW_IDLE_MS_MAX / 2);
        let client = Client::builder([cluster.address(0)]).timeout(soon).connect().unwrap();
        let found = client.bucket("default").scan(Scan::all()).await.unwrap().collect().await.unwrap();
        assert_eq!(found.len(), KEYS);
        drop(attackers);
    });
}

/// All writes of a group pass through one queue, before the log and before the store. Large writes
/// must not fill it.
#[test]
fn cancelled_large_writes_do_not_block_small_ones() {
    const QUEUE_BYTES_MAX: u64 = 24 << 20;
    run(async {
        let (cluster, client) = start().await;
        let bucket = client.bucket("default");
        let stop = Arc::new(AtomicBool::new(false));
        let attackers: Vec<_> = (0..16)
            .map(|attacker| {
                let (address, stop) = (cluster.address(0).to_owned(), Arc::clone(&stop));
                std::thread::spawn(move || {
                    let (key, value) = (format!("large {attacker}").into(), vec![b'v'; 256 << 10].into());
                    let put = PutRequest { key, value, ..PutRequest::default() };
                    let mut sender = Sender::connect(&address).unwrap();
                    // The server may close the connection.
                    while !stop.load(Ordering::Relaxed) && sender.send_and_cancel("/drey.v1.Kv/Put", &put).is_ok() {}
                })
            })
            .collect();
        for _ in 0..5 {
            bucket.put("small", "value").await.unwrap();
            for limit in client.status().await.unwrap().limits {
                if ["uncommitted_bytes", "unapplied_bytes"].contains(&limit.name.as_str()) {
                    assert!(limit.refused == 0 && limit.used < QUEUE_BYTES_MAX, "{limit:?}");
                }
            }
        }
        stop.store(true, Ordering::Relaxed);
        attackers.into_iter().for_each(|attacker| attacker.join().unwrap());
        assert_small(&cluster);
    });
}
