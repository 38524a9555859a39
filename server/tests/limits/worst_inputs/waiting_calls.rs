//! Checks that a call that stays open keeps only memory that a limit counts.

use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use drey_client::proto::{KeyRange, ScanRequest, WatchRequest};
use drey_etcd_api::{LeaseGrantRequest, LeaseRequest, PutRequest, QueueRequest};
use h2::client::{ResponseFuture, SendRequest};
use prost::Message;

use super::grpc::{ALL, field, filled};
use super::measured_node::MeasuredNode;
use super::{MIB, Target};
use crate::support::server::{TIMEOUT, run};

const LOCK: &str = "/v3lockpb.Lock/Lock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
/// The number of calls that are open at once.
const CALLS: usize = 24;
/// The size of the unknown field that pads a request.
const PADDING_BYTES: usize = 3 << 20;
/// The memory of all open calls, with that of the one that is arriving. Their padding has three times as much.
const PEAK_BYTES_MAX: u64 = 24 * MIB;

/// A connection whose calls stay open, because it reads no more of a response than its headers.
struct Connection {
    target: Target,
    sender: SendRequest<Bytes>,
}

impl Connection {
    async fn to(target: &Target) -> Connection {
        let socket = tokio::net::TcpStream::connect(&target.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (sender, connection) =
            h2::client::Builder::new().initial_connection_window_size(1 << 30).handshake(socket).await.unwrap();
        tokio::spawn(connection);
        Connection { target: target.clone(), sender }
    }

    async fn open(&self, path: &str, message: &[u8]) -> ResponseFuture {
        let request = http::Request::post(format!("http://{}{path}", self.target.address))
            .header("content-type", "application/grpc")
            .header("drey-bucket", self.target.keyspace());
        let mut sender = self.sender.clone().ready().await.unwrap();
        let (response, mut requests) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        let mut frame = vec![0];
        frame.put_u32(message.len() as u32);
        frame.put_slice(message);
        requests.send_data(frame.into(), true).unwrap();
        response
    }

    /// Waits until the node has so many watches. Each call that waits in a queue has one.
    async fn wait_for_watches(&self, count: usize) {
        let line = format!("\ndrey_watch_open {count}\n");
        let deadline = Instant::now() + TIMEOUT;
        while !self.target.fetch("GET /metrics").contains(&line) {
            assert!(Instant::now() < deadline, "the node never has {count} watches");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Opens calls that wait in a queue, one after the other.
    async fn queue_up(&self, path: &str, message: &[u8], count: usize) -> Vec<ResponseFuture> {
        let mut calls = Vec::new();
        while calls.len() < count {
            calls.push(self.open(path, message).await);
            self.wait_for_watches(calls.len()).await;
        }
        calls
    }
}

fn start(limits: &str) -> (MeasuredNode, Target) {
    let node = MeasuredNode::start(limits);
    let target = Target { address: node.address.clone(), token: None, bucket: "waiting".to_owned() };
    for id in [1, 2] {
        send(&target, "/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl: 86_400, id });
    }
    (node, target)
}

fn send(target: &Target, path: &str, request: impl Message) {
    target.grpc(path, &[request.encode_to_vec()], ALL).expect_served();
}

fn put(target: &Target, key: &str, lease: i64) {
    let request = PutRequest { key: key.to_owned().into(), value: filled(1 << 20), lease, ..Default::default() };
    send(target, "/etcdserverpb.KV/Put", request);
}

fn candidate(name: &'static str, lease: i64, value_bytes: usize) -> QueueRequest {
    QueueRequest { name: name.into(), lease, value: filled(value_bytes) }
}

fn padded(request: impl Message) -> Vec<u8> {
    [request.encode_to_vec(), field(100, &filled(PADDING_BYTES))].concat()
}

#[test]
fn a_waiter_keeps_neither_its_request_nor_a_stored_value() {
    let (mut node, target) = start("--memory 2GiB");
    for (name, path, message) in [
        ("lock", LOCK, padded(candidate("lock", 0, 0))),
        ("campaign", CAMPAIGN, padded(candidate("campaign", 0, 1))),
        ("value", LOCK, candidate("value", 0, PADDING_BYTES).encode_to_vec()),
        ("stored", LOCK, candidate("stored", 2, 0).encode_to_vec()),
    ] {
        send(&target, LOCK, candidate(name, 1, 0));
        put(&target, &format!("{name}/2"), 2);
        let ((), cost) = node.measure(name, || {
            run(async {
                let connection = Connection::to(&target).await;
                drop(connection.queue_up(path, &message, CALLS).await);
                connection.wait_for_watches(0).await;
            });
        });
        assert!(cost.peak_bytes < PEAK_BYTES_MAX, "{name}: {cost:?}");
    }
}

#[test]
fn a_paused_stream_does_not_keep_its_request() {
    let (mut node, target) = start("--memory 2GiB");
    for number in 0..64 {
        target.http(&format!("PUT /v1/buckets/default/keys/k{number}"), "", &filled(32 << 10)).expect_served();
    }
    let bucket = "default".to_owned();
    let range = Some(KeyRange { start: Some("k".into()), ..Default::default() });
    let scan = ScanRequest { bucket: bucket.clone(), range: range.clone(), ..Default::default() };
    for (name, path, message) in [
        ("scan", "/drey.v1.Kv/Scan", padded(scan.clone())),
        ("search", "/drey.v1.Kv/Scan", padded(ScanRequest { glob: Some("*".into()), ..scan })),
        ("watch", "/drey.v1.Kv/Watch", padded(WatchRequest { bucket, range, ..Default::default() })),
    ] {
        let ((), cost) = node.measure(name, || {
            run(async {
                let connection = Connection::to(&target).await;
                let mut responses = Vec::new();
                for _ in 0..CALLS {
                    let response = connection.open(path, &message).await.await.unwrap();
                    assert_eq!(response.headers().get("grpc-message"), None);
                    responses.push(response);
                }
            });
        });
        assert!(cost.peak_bytes < PEAK_BYTES_MAX, "{name}: {cost:?}");
    }
}

#[test]
fn the_values_of_waiting_candidates_are_limited_and_hold_up_no_write() {
    // The pool `held_bytes` has 16 MiB. The watches of the waiters take a little of it.
    const WAITERS_MAX: usize = 15;
    let (_node, target) = start("--memory 256MiB");
    send(&target, CAMPAIGN, candidate("election", 1, 1));
    let message = candidate("election", 0, 1 << 20).encode_to_vec();
    run(async {
        let connection = Connection::to(&target).await;
        let mut waiters = connection.queue_up(CAMPAIGN, &message, WAITERS_MAX).await;
        let refusal = connection.open(CAMPAIGN, &message).await.await.unwrap();
        assert_eq!(refusal.headers()["grpc-status"], "8", "{refusal:?}");

        let others = tokio::task::spawn_blocking(move || {
            put(&target, "other", 0);
            send(&target, "/etcdserverpb.Lease/LeaseRevoke", LeaseRequest { id: 1, keys: false });
        });
        others.await.unwrap();
        assert_eq!(waiters.remove(0).await.unwrap().headers().get("grpc-message"), None);
        // The winner has made room for another candidate.
        waiters.push(connection.open(CAMPAIGN, &message).await);
        connection.wait_for_watches(WAITERS_MAX).await;
    });
}

#[test]
fn refused_calls_take_no_place_from_a_waiter() {
    let (_node, target) = start("--memory 256MiB --max-watches-per-client 2");
    send(&target, "/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl: 86_400, id: 3 });
    send(&target, LOCK, candidate("lock", 1, 0));
    let [second, third, newcomer] = [2, 3, 0].map(|lease| candidate("lock", lease, 0).encode_to_vec());
    run(async {
        let connection = Connection::to(&target).await;
        let mut waiters = connection.queue_up(LOCK, &second, 1).await;
        waiters.push(connection.open(LOCK, &third).await);
        connection.wait_for_watches(2).await;
        // Each change of the holder's key makes the first waiter look at the queue again.
        for message in [&second, &newcomer].into_iter().cycle().take(40) {
            let change = PutRequest { key: "lock/1".into(), lease: 1, ..Default::default() }.encode_to_vec();
            let changed = connection.open("/etcdserverpb.KV/Put", &change).await;
            let refused = connection.open(LOCK, message).await;
            assert_eq!(changed.await.unwrap().headers().get("grpc-message"), None);
            assert_eq!(refused.await.unwrap().headers()["grpc-status"], "8");
        }
        for (id, waiter) in (1..).zip(waiters) {
            let revoke = LeaseRequest { id, keys: false }.encode_to_vec();
            connection.open("/etcdserverpb.Lease/LeaseRevoke", &revoke).await.await.unwrap();
            assert_eq!(waiter.await.unwrap().headers().get("grpc-message"), None);
        }
    });
}
