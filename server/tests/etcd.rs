//! Tests etcd's API. `.ci/full etcd` compares it with etcd itself, and runs its clients.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_etcd_api::{
    EmptyRequest, LeaderResponse, LeaseRequest, LeaseResponse, PutRequest, PutResponse, QueueRequest, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use futures_lite::{Stream, StreamExt, stream};
use prost::Message;
use serde_json::json;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::server::{Server, TIMEOUT, run, unary};

pub(crate) async fn put(channel: &Channel, key: impl Into<Bytes>, bytes: usize) -> i64 {
    let request = PutRequest { key: key.into(), value: vec![7; bytes].into(), ..PutRequest::default() };
    let response: PutResponse = unary(channel, "/etcdserverpb.KV/Put", request).await.unwrap().into_inner();
    response.header.unwrap().revision
}

pub(crate) async fn open<Q, A>(
    channel: &Channel,
    path: &str,
    requests: impl Stream<Item = Q> + Send + 'static,
) -> Streaming<A>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
    grpc.ready().await.unwrap();
    let mut request = tonic::Request::new(requests);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let response = grpc.streaming(request, path.parse().unwrap(), tonic_prost::ProstCodec::default());
    response.await.unwrap().into_inner()
}

#[test]
fn the_gateway_shares_its_keys_with_rest() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let mut post = |path: &str, headers: &str, body: &str, status| {
        client.request(&format!("POST /v3/{path}"), headers, body).json(status)
    };
    assert_eq!(post("kv/range", "", r#"{"key":"YQ=="}"#, 200)["header"]["revision"], "1");
    assert_eq!(post("lease/grant", "", r#"{"TTL":600,"ID":"5"}"#, 200)["TTL"], "600");
    let create =
        r#"{"compare":[{"key":"YQ","target":"MOD"}],"success":[{"requestPut":{"key":"YQ","value":"Yg","lease":5}}]}"#;
    assert_eq!(post("kv/txn", "", create, 200)["succeeded"], true);
    let expected =
        json!({"key":"YQ==", "create_revision":"2", "mod_revision":"2", "version":"1", "value":"Yg==", "lease":"5"});
    assert_eq!(post("kv/range", "", r#"{"key":"AA==","range_end":"AA=="}"#, 200)["kvs"], json!([expected]));
    assert_eq!(post("kv/txn", "drey-bucket: other\r\n", create, 404)["error"], "etcdserver: requested lease not found");
    assert_eq!(post("kv/put", "", "{}", 400)["message"], "etcdserver: key is not provided");
    post("kv/put", "", &json!({"key": "Yg==", "value": "AAAA".repeat(400_000)}).to_string(), 200);
    post("kv/put", "origin: https://example.com\r\n", r#"{"key":"YQ=="}"#, 403);
    assert!(post("maintenance/hash", "", "", 501)["error"].as_str().unwrap().contains("drey node"));
    assert_eq!(client.get("/v1/buckets/etcd/keys/a").text(), "b");
}

#[test]
fn a_large_range_comes_in_one_response_or_in_parts() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        for number in 0..6 {
            put(&channel, format!("k{number}"), 1_400 << 10).await;
        }
        let request = RangeRequest { key: "k".into(), range_end: "l".into(), limit: 4, ..RangeRequest::default() };
        let mut response = open(&channel, "/etcdserverpb.KV/Range", stream::once(request.clone())).await;
        let whole: RangeResponse = response.message().await.unwrap().unwrap();
        assert_eq!((whole.kvs.len(), whole.more, whole.count), (4, true, 6));
        let (mut parts, mut joined) =
            (open(&channel, "/etcdserverpb.KV/RangeStream", stream::once(request)).await, RangeResponse::default());
        while let Some(RangeStreamResponse { range_response }) = parts.message().await.unwrap() {
            joined.merge(&range_response.unwrap().encode_to_vec()[..]).unwrap();
        }
        assert!(joined == whole);
    });
}

#[test]
fn nesting_has_a_limit() {
    let server = Server::start();
    let nest = |inner, _| TxnRequest {
        success: vec![RequestOp { request_txn: Some(inner), ..Default::default() }],
        ..Default::default()
    };
    run(async {
        for (depth, error) in [(16, None), (17, Some("etcdserver: too many operations in txn request"))] {
            let request = (1..depth).fold(TxnRequest::default(), nest);
            let response = unary::<_, TxnResponse>(&server.channel().await, "/etcdserverpb.KV/Txn", request).await;
            assert_eq!(response.as_ref().err().map(tonic::Status::message), error);
        }
    });
}

#[test]
fn progress_is_neither_ahead_of_a_watcher_nor_behind_one() {
    const LAST: i64 = 301;
    let server = Server::start();
    run(async {
        let (channel, (sender, mut requests)) = (server.channel().await, tokio::sync::mpsc::unbounded_channel());
        let mut responses =
            open(&channel, "/etcdserverpb.Watch/Watch", stream::poll_fn(move |context| requests.poll_recv(context)))
                .await;
        for key in ["0", "1", "idle"] {
            let create = WatchCreateRequest { key: key.into(), start_revision: 1, prev_kv: true, ..Default::default() };
            sender.send(WatchRequest { create_request: Some(create), ..WatchRequest::default() }).unwrap();
        }
        let ask =
            || sender.send(WatchRequest { progress_request: Some(EmptyRequest {}), ..Default::default() }).unwrap();
        let write = async {
            for revision in 2..=LAST {
                assert_eq!(put(&channel, (revision % 2).to_string(), 100 * revision as usize).await, revision);
                ask();
            }
            // A request is dropped if a watcher is slow.
            loop {
                tokio::time::sleep(Duration::from_millis(100)).await;
                ask();
            }
        };
        let read = async {
            let (mut seen, mut progress) = (Vec::new(), 0);
            while progress < LAST {
                let response: WatchResponse = responses.message().await.unwrap().unwrap();
                seen.extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
                if response.watch_id == -1 {
                    progress = response.header.unwrap().revision;
                    seen.sort_unstable();
                    assert_eq!(seen, Vec::from_iter(2..=progress));
                }
            }
        };
        futures_lite::future::or(read, write).await;
    });
}

#[test]
fn one_stream_has_a_watcher_for_each_of_thousands_of_keys() {
    const WATCHERS: usize = 5_000;
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        let create = |number: usize| {
            let create = WatchCreateRequest { key: number.to_string().into(), ..Default::default() };
            WatchRequest { create_request: Some(create), ..WatchRequest::default() }
        };
        let requests = stream::iter((1..=WATCHERS).map(create)).chain(stream::pending());
        let mut responses: Streaming<WatchResponse> = open(&channel, "/etcdserverpb.Watch/Watch", requests).await;
        for _ in 0..WATCHERS {
            let response = responses.message().await.unwrap().unwrap();
            assert!(response.created && !response.canceled, "{response:?}");
        }
        let revision = put(&channel, WATCHERS.to_string(), 1).await;
        let events = responses.message().await.unwrap().unwrap().events;
        assert_eq!(events[0].kv.as_ref().unwrap().mod_revision, revision);
    });
}

/// They share one read, which must outlast the watcher that has started it.
#[test]
fn watchers_of_the_same_key_get_its_events_after_the_first_of_them_has_left() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        put(&channel, "key", 1).await;
        let mut streams: Vec<Streaming<WatchResponse>> = Vec::new();
        for _ in 0..4 {
            let create = WatchCreateRequest { key: "key".into(), ..Default::default() };
            let request = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
            let mut stream =
                open(&channel, "/etcdserverpb.Watch/Watch", stream::once(request).chain(stream::pending())).await;
            assert!(stream.message().await.unwrap().is_some_and(|response: WatchResponse| response.created));
            streams.push(stream);
        }
        while streams.len() > 1 {
            streams.remove(0);
            let revision = put(&channel, "key", 1).await;
            for stream in &mut streams {
                let events = stream.message().await.unwrap().unwrap().events;
                let revisions: Vec<_> = events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect();
                assert_eq!(revisions, [revision]);
            }
        }
    });
}

#[test]
fn a_burst_of_keep_alives_with_a_frame_for_each_is_answered() {
    const COUNT: usize = 20_000;
    let server = Server::start();
    run(async {
        let socket = tokio::net::TcpStream::connect(server.address()).await.unwrap();
        let (mut client, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::spawn(connection);
        let request = http::Request::post("http://drey/etcdserverpb.Lease/LeaseKeepAlive")
            .header("content-type", "application/grpc");
        let (response, mut requests) = client.send_request(request.body(()).unwrap(), false).unwrap();
        for number in 1..=COUNT {
            // The prefix of gRPC, and the id 7.
            requests.send_data(Bytes::from_static(&[0, 0, 0, 0, 2, 8, 7]), number == COUNT).unwrap();
        }
        let (mut body, mut responses) = (response.await.unwrap().into_body(), Vec::new());
        while let Some(data) = body.data().await.transpose().unwrap() {
            body.flow_control().release_capacity(data.len()).unwrap();
            responses.extend(data);
        }
        assert_eq!(responses.len(), COUNT * (5 + usize::from(responses[4])));
    });
}

/// A node with the queue `l`, and a client of its gateway.
struct Queue {
    server: Server,
    client: Client,
}

impl Queue {
    /// The lease 1 holds the lock.
    fn held(leases: usize) -> Queue {
        let server = Server::start();
        let mut queue = Queue { client: Client::connect(&server), server };
        (1..=leases).for_each(|id| _ = queue.post("lease/grant", json!({"TTL": 900, "ID": id})));
        queue.post("lock/lock", json!({"name": "bA==", "lease": 1}));
        queue
    }

    fn post(&mut self, path: &str, body: serde_json::Value) -> serde_json::Value {
        self.client.request(&format!("POST /v3/{path}"), "", body.to_string()).json(200)
    }

    /// Begins a call, which ends with its connection.
    fn enter(&self, path: &str, lease: usize) -> Client {
        let body = json!({"name": "bA==", "lease": lease}).to_string();
        let head = format!("POST /v3/{path} HTTP/1.1\r\nhost: drey\r\ncontent-length: {}\r\n\r\n", body.len());
        let mut client = Client::connect(&self.server);
        client.send((head + &body).as_bytes());
        client
    }

    fn wait_for_length(&mut self, wanted: usize) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found = self.post("kv/range", json!({"key": "bC8=", "range_end": "bDA=", "count_only": true}));
            if found["count"].as_str().unwrap_or("0").parse() == Ok(wanted) {
                return;
            }
            assert!(Instant::now() < deadline, "{found} instead of {wanted} keys");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

#[test]
fn waiters_that_give_up_together_leave_the_queue() {
    const WAITERS: usize = 60;
    let mut queue = Queue::held(1 + WAITERS);
    for path in ["lock/lock", "election/campaign"] {
        let waiters: Vec<Client> = (0..WAITERS).map(|number| queue.enter(path, 2 + number)).collect();
        queue.wait_for_length(1 + WAITERS);
        drop(waiters);
        queue.wait_for_length(1);
    }
}

#[test]
fn a_repeated_call_takes_the_key_over_from_the_one_that_waited() {
    let mut queue = Queue::held(2);
    let first = queue.enter("lock/lock", 2);
    queue.wait_for_length(2);
    let mut repeated = queue.enter("lock/lock", 2);
    queue.post("lease/revoke", json!({"ID": 1}));
    let key = repeated.receive(true).json(200)["key"].clone();
    drop(first);
    // The first call removes the key only at its first version.
    assert_eq!(queue.post("kv/range", json!({ "key": key }))["kvs"][0]["version"], "2");
}

#[tokio::test]
async fn every_stream_that_needs_a_leader_ends_without_one() {
    async fn error_of<A>(mut responses: Streaming<A>) -> String {
        loop {
            if let Err(status) = responses.message().await.map(|response| assert!(response.is_some())) {
                return status.message().to_owned();
            }
        }
    }
    fn only<Q: Send>(request: Q) -> impl Stream<Item = Q> + Send {
        stream::once(request).chain(stream::pending())
    }
    let mut cluster = Cluster::start();
    cluster.wait_until_settled(0, 3, TIMEOUT).await;
    let deadline = Instant::now() + TIMEOUT;
    while cluster.metric(0, "drey_ready") == 0.0 {
        assert!(Instant::now() < deadline, "the node is not ready");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let channel = Channel::from_shared(format!("http://{}", cluster.address(0))).unwrap().connect().await.unwrap();
    put(&channel, "e/1", 1).await;
    let watch = WatchRequest { create_request: Some(WatchCreateRequest::default()), ..Default::default() };
    let mut watch: Streaming<WatchResponse> = open(&channel, "/etcdserverpb.Watch/Watch", only(watch)).await;
    let renewal = only(LeaseRequest { id: 7, keys: false });
    let mut renewals: Streaming<LeaseResponse> = open(&channel, "/etcdserverpb.Lease/LeaseKeepAlive", renewal).await;
    let election = only(QueueRequest { name: "e".into(), ..Default::default() });
    let mut leaders: Streaming<LeaderResponse> = open(&channel, "/v3electionpb.Election/Observe", election).await;
    watch.message().await.unwrap();
    renewals.message().await.unwrap();
    leaders.message().await.unwrap();
    cluster.kill(1);
    cluster.kill(2);
    let errors = tokio::time::timeout(TIMEOUT, async {
        [error_of(watch).await, error_of(renewals).await, error_of(leaders).await]
    });
    assert_eq!(errors.await.unwrap(), ["etcdserver: no leader"; 3]);
}
