//! The client combines concurrent calls into pipelines by itself, also behind proxies that do not
//! let them work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use bytes::Bytes;
use drey_client::{Batch, Bucket, Client};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::server::{Server, run};

const TASKS: usize = 16;

/// What a proxy does with a pipeline.
#[derive(Clone, Copy)]
enum Streams {
    Passes,
    /// It resets the stream instead of passing on the replies after this many frames.
    EndsAfter(usize),
    /// It passes on the headers, but no reply.
    HoldsBack,
}

/// The calls that a proxy has seen.
#[derive(Default)]
struct Seen {
    single_batches: AtomicUsize,
    pipelines: AtomicUsize,
    resets: AtomicUsize,
}

/// Starts a proxy, and returns its address.
async fn proxy(server: &Server, streams: Streams) -> (String, Arc<Seen>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, node, seen) = (listener.local_addr().unwrap(), server.address(), Arc::<Seen>::default());
    let shared = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (upstream, seen) = (TcpStream::connect(node).await.unwrap(), Arc::clone(&shared));
            [&client, &upstream].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            let (sender, connection) = h2::client::handshake(upstream).await.unwrap();
            tokio::spawn(connection);
            let mut calls = h2::server::handshake(client).await.unwrap();
            tokio::spawn(async move {
                while let Some(Ok((request, respond))) = calls.accept().await {
                    tokio::spawn(forward(sender.clone(), request, respond, streams, Arc::clone(&seen)));
                }
            });
        }
    });
    (address.to_string(), seen)
}

async fn forward(
    sender: h2::client::SendRequest<Bytes>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    streams: Streams,
    seen: Arc<Seen>,
) -> Result<(), h2::Error> {
    let is_pipeline = request.uri().path().ends_with("/Pipeline");
    seen.pipelines.fetch_add(is_pipeline.into(), SeqCst);
    seen.single_batches.fetch_add(request.uri().path().ends_with("/Batch").into(), SeqCst);
    let (head, body) = request.into_parts();
    let (response, upload) = sender.ready().await?.send_request(Request::from_parts(head, ()), false)?;
    tokio::spawn(copy(body, upload, || true));
    let (head, body) = response.await?.into_parts();
    let download = respond.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
    if is_pipeline && matches!(streams, Streams::HoldsBack) {
        return std::future::pending().await;
    }
    let mut frames = 0;
    let may_pass = move || {
        frames += 1;
        let ends = is_pipeline && matches!(streams, Streams::EndsAfter(max) if frames > max);
        seen.resets.fetch_add(ends.into(), SeqCst);
        !ends
    };
    copy(body, download, may_pass).await
}

async fn copy(
    mut from: RecvStream,
    mut to: SendStream<Bytes>,
    mut may_pass: impl FnMut() -> bool,
) -> Result<(), h2::Error> {
    while let Some(data) = from.data().await.transpose()? {
        if !may_pass() {
            to.send_reset(h2::Reason::INTERNAL_ERROR);
            return Ok(());
        }
        from.flow_control().release_capacity(data.len())?;
        // h2 takes many empty frames for an attack.
        if !data.is_empty() {
            to.send_data(data, false)?;
        }
    }
    match from.trailers().await? {
        Some(trailers) => to.send_trailers(trailers),
        None => to.send_data(Bytes::new(), true),
    }
}

/// Increments a counter from several tasks, in rounds, until `is_done`. Checks its sum, and returns it.
async fn increment(bucket: &Bucket, tasks: usize, mut is_done: impl FnMut(usize) -> bool) -> usize {
    let mut sum = 0;
    while !is_done(sum) {
        let task = |_| {
            let bucket = bucket.clone();
            async move { bucket.batch(Batch::new().increment("n", 1)).await.unwrap() }
        };
        sum += (0..tasks).map(task).collect::<JoinSet<_>>().join_all().await.len();
    }
    assert_eq!(bucket.get("n").await.unwrap().unwrap().value, sum.to_string());
    sum
}

fn bucket(address: &str, sessions: bool) -> Bucket {
    Client::builder([address]).discover(false).connections(1).sessions(sessions).connect().unwrap().bucket("default")
}

#[test]
fn concurrent_calls_share_a_pipeline() {
    let server = Server::start();
    run(async {
        let (address, seen) = proxy(&server, Streams::Passes).await;
        increment(&bucket(&address, true), TASKS, |sum| sum > seen.single_batches.load(SeqCst) + 10 * TASKS).await;
        assert_eq!(seen.pipelines.load(SeqCst), 1);
    });
}

#[test]
fn calls_in_sequence_and_writes_without_a_session_open_none() {
    for (tasks, sessions) in [(1, true), (TASKS, false)] {
        let server = Server::start();
        run(async {
            let (address, seen) = proxy(&server, Streams::Passes).await;
            let sum = increment(&bucket(&address, sessions), tasks, |sum| sum >= 50).await;
            assert!(seen.single_batches.load(SeqCst) >= sum);
            assert_eq!(seen.pipelines.load(SeqCst), 0);
        });
    }
}

#[test]
fn a_proxy_that_ends_streams_costs_no_call_and_repeats_no_write() {
    let server = Server::start();
    run(async {
        let (address, seen) = proxy(&server, Streams::EndsAfter(3)).await;
        increment(&bucket(&address, true), TASKS, |_| seen.resets.load(SeqCst) > 0).await;
    });
}

#[test]
fn a_proxy_that_holds_streams_back_gets_single_calls() {
    let server = Server::start();
    run(async {
        let (address, seen) = proxy(&server, Streams::HoldsBack).await;
        let sum = increment(&bucket(&address, true), TASKS, |sum| sum >= 10 * TASKS).await;
        assert!(seen.single_batches.load(SeqCst) >= sum);
        assert_eq!(seen.pipelines.load(SeqCst), 1);
    });
}

#[test]
fn calls_beyond_the_limit_of_a_node_wait_for_their_turn() {
    let cluster = crate::support::processes::Cluster::start_single_with(&["--max-calls-per-client", "64"]);
    run(async {
        let bucket = bucket(cluster.address(0), true);
        increment(&bucket, TASKS, |sum| sum >= 5 * TASKS).await;
        let get = |bucket: Bucket| async move { bucket.get("n").await };
        let gets = std::iter::repeat_n(bucket, 700).map(get).collect::<JoinSet<_>>().join_all().await;
        assert_eq!(gets.into_iter().find_map(Result::err), None);
    });
}
