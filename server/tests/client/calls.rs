//! Tests drey-client against an in-memory cluster: every call, and the handling of errors.

use std::io::Read;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_client::logic::{RetryPolicy, group_of_bucket};
use drey_client::proto::{Condition, CreateBucketRequest, op};
use drey_client::{Batch, Client, Code, ReadMode, Scan};

use crate::support::fake::{Cluster, Fault};
use crate::support::ports::reserve_address;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a client that only uses the given endpoints, and writes without ids.
fn client<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Client {
    Client::builder(addresses).discover(false).sessions(false).connect().expect("the addresses are good")
}

/// Starts a server that accepts connections, reads a request, and disconnects without a reply. It
/// runs until the end of the test process.
fn breaking_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // One read suffices: some bytes of the request must have been received.
            let mut bytes = [0; 4096];
            drop(stream.read(&mut bytes));
        }
    });
    address
}

#[tokio::test]
async fn every_call_works() {
    let cluster = Cluster::of(1);
    let client = client([&cluster.nodes[0].address]);

    assert_eq!(client.create_bucket("users").await.expect("created").name, "users");
    let again = CreateBucketRequest { name: "users".into(), if_not_exists: true, ..Default::default() };
    let (bucket, created) = client.create_bucket_with(again).await.expect("it is there");
    assert_eq!((bucket.name.as_str(), created), ("users", false));
    let names = |buckets: Vec<drey_client::proto::Bucket>| buckets.into_iter().map(|bucket| bucket.name).collect();
    let listed: Vec<String> = names(client.list_buckets("").await.expect("listed"));
    assert_eq!(listed, ["default", "users"]);
    let listed: Vec<String> = names(client.list_buckets("us").await.expect("listed"));
    assert_eq!(listed, ["users"]);

    let users = client.bucket("users");
    let version = users.put("alice", "blue").await.expect("written");
    let entry = users.get("alice").await.expect("read").expect("there");
    assert_eq!((entry.value.as_ref(), entry.version), (b"blue".as_ref(), version));
    assert_eq!(users.get_with("alice", ReadMode::Local).await.expect("read"), Some(entry.clone()));
    assert_eq!(users.get("bob").await.expect("read"), None);
    assert_eq!(client.bucket("").get("alice").await.expect("read"), None, "the default bucket is a different one");
    let both = users.get_many(vec!["bob".into(), "alice".into()], ReadMode::Linearizable).await.expect("read");
    assert_eq!(both, [None, Some(entry)]);

    users.put_with_ttl("carol", "red", Duration::from_secs(500)).await.expect("written");
    let ttl_ms = async || users.get("carol").await.expect("read").expect("there").ttl_ms;
    // Some of the time has passed.
    assert!(matches!(ttl_ms().await, Some(250_001..=500_000)));
    assert!(users.expire("carol", Some(Duration::from_secs(250))).await.expect("changed"));
    assert!(matches!(ttl_ms().await, Some(100_000..=250_000)));
    assert!(users.expire("carol", None).await.expect("changed"));
    assert_eq!(ttl_ms().await, None);
    assert!(!users.expire("dave", None).await.expect("answered"));
    assert!(users.delete("carol").await.expect("deleted"));

    let batch = Batch::new().put("bob", "green").delete("alice").op(op::Op::Get("bob".into()));
    let answer = users.batch(batch).await.expect("applied");
    assert!(answer.version > version);
    assert_eq!(answer.results[2].entry.as_ref().map(|entry| entry.value.clone()), Some(Bytes::from("green")));
    assert!(users.delete("bob").await.expect("deleted"));
    assert!(!users.delete("bob").await.expect("answered"));
    assert_eq!(client.describe_bucket("users").await.expect("described").keys_estimate, 0);

    assert!(client.drop_bucket("users").await.expect("dropped"));
    assert!(!client.drop_bucket("users").await.expect("answered"));
    let status = client.status().await.expect("answered");
    assert_eq!((status.node, status.members.len(), status.engine.as_str()), (1, 1, "memory"));
}

#[test]
fn a_blocking_client_works_on_any_thread() {
    let cluster = Cluster::of(1);
    let builder = Client::builder([&cluster.nodes[0].address]).sessions(false);
    let client = builder.connect_blocking().expect("a good address");
    let bucket = client.bucket("default");
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let bucket = &bucket;
            scope.spawn(move || {
                bucket.put(format!("k{thread}"), "v").expect("written");
                bucket.increment("sum", thread).expect("added");
            });
        }
    });
    let sum = bucket.get("sum").expect("read").map(|entry| entry.value);
    assert_eq!(sum, Some(Bytes::from("6")));
    let keys: Result<Vec<_>, _> = bucket.scan(Scan::prefix("k")).expect("begun").map(|entry| Ok(entry?.key)).collect();
    assert_eq!(
        keys.map_err(|error: drey_client::Error| error.code),
        Ok(["k0", "k1", "k2", "k3"].map(Bytes::from).to_vec())
    );
    assert_eq!(client.create_bucket("default").expect_err("it is there").code, Code::BucketExists);
    // The blocking client also works within another runtime.
    let other = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    assert!(other.block_on(async { bucket.get("k0") }).expect("read").is_some());
}

#[tokio::test]
async fn an_unmet_condition_is_not_an_error() {
    let cluster = Cluster::of(1);
    let bucket = client([&cluster.nodes[0].address]).bucket("");
    let first = bucket.put_if("k", "1", Condition::absent()).await.expect("answered");
    assert!(first.applied);
    assert!(!bucket.put_if("k", "2", Condition::absent()).await.expect("answered").applied);
    assert!(!bucket.put_if("k", "2", Condition::version_is(first.version + 1)).await.expect("answered").applied);
    assert!(bucket.put_if("k", "2", Condition::version_is(first.version)).await.expect("answered").applied);
    assert!(!bucket.delete_if("k", Condition::value_is("1")).await.expect("answered").applied);
    assert!(bucket.delete_if("k", Condition::value_is("2")).await.expect("answered").applied);
    assert!(!bucket.delete_if("k", Condition::exists(true)).await.expect("answered").applied);
}

#[tokio::test]
async fn scans_return_ordered_chunks() {
    let cluster = Cluster::of(1);
    let bucket = client([&cluster.nodes[0].address]).bucket("");
    let keys = |entries: Vec<drey_client::proto::Entry>| {
        entries.iter().map(|entry| entry.key.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
    };
    let empty = bucket.scan(Scan::all()).await.expect("begun").collect().await.expect("read");
    assert!(empty.is_empty());
    for key in ["a", "b1", "b2", "b3", "c"] {
        bucket.put(key, "v").await.expect("written");
    }
    for (scan, expected) in [
        (Scan::all(), "a b1 b2 b3 c"),
        (Scan::prefix("b"), "b1 b2 b3"),
        (Scan::all().start("b2").end("c"), "b2 b3"),
        (Scan::all().reverse(true).limit(2), "c b3"),
        (Scan::prefix("").read(ReadMode::Local), "a b1 b2 b3 c"),
    ] {
        let stream = bucket.scan(scan).await.expect("begun");
        assert_eq!(keys(stream.collect().await.expect("read")), expected);
    }
    let mut stream = bucket.scan(Scan::all().limit(3).keys_only(true)).await.expect("begun");
    let first = stream.next_chunk().await.expect("read").expect("a chunk");
    assert_eq!((first.entries.len(), first.more, first.entries[0].value.len()), (2, false, 0));
    assert_eq!(stream.last_key(), Some(&Bytes::from("b1")));
    let last = stream.next_chunk().await.expect("read").expect("a chunk");
    assert_eq!((last.entries.len(), last.more), (1, true));
    assert_eq!(stream.next_chunk().await.expect("the end"), None);
}

#[tokio::test]
async fn errors_carry_their_code() {
    let cluster = Cluster::of(1);
    let client = client([&cluster.nodes[0].address]);
    let bucket = client.bucket("");
    let code = |error: drey_client::Error| error.code;
    assert_eq!(client.bucket("nowhere").get("k").await.map_err(code), Err(Code::BucketNotFound));
    assert_eq!(client.bucket("nowhere").put("k", "v").await.map_err(code), Err(Code::BucketNotFound));
    assert_eq!(client.create_bucket("default").await.map_err(code), Err(Code::BucketExists));
    assert_eq!(client.create_bucket("a/b").await.map_err(code), Err(Code::InvalidArgument));
    assert_eq!(bucket.put("", "v").await.map_err(code), Err(Code::InvalidArgument));
    assert_eq!(bucket.get(vec![b'k'; 70_000]).await.map_err(code), Err(Code::InvalidArgument));
    let error = bucket.put("k", vec![0; 17 << 20]).await.expect_err("too large a value");
    assert_eq!(error.code, Code::InvalidArgument, "{error}");
    let error = bucket.scan(Scan::all().start("b").end("a")).await.expect_err("a bad range");
    assert_eq!(error.code, Code::InvalidArgument);
    assert_eq!(error.endpoint, Some(cluster.nodes[0].address.clone()));
}

#[tokio::test]
async fn the_client_and_core_compute_the_same_group() {
    let cluster = Cluster::of(1);
    let client = client([&cluster.nodes[0].address]);
    for number in 0..50 {
        let name = format!("bucket-{number}");
        let group = client.create_bucket(&name).await.expect("created").group;
        assert_eq!(group_of_bucket(&name, 4), Some(group));
    }
}

#[tokio::test]
async fn calls_follow_the_leader() {
    let cluster = Cluster::of(3);
    let client = Client::builder([&cluster.nodes[0].address]).sessions(false).connect().expect("a good address");
    let bucket = client.bucket("");
    for leader in [3_u64, 2, 1] {
        cluster.cluster_state(|cluster_state| {
            cluster_state.leader = leader;
            cluster_state.term += 1;
        });
        // A refusal makes the client look for the leader at once.
        for node in &cluster.nodes {
            node.fail_next(Fault::Refuse(tonic::Code::Unavailable, "no_leader"));
        }
        let reached = &cluster.nodes[leader as usize - 1];
        let give_up = Instant::now() + TIMEOUT;
        let mut straight = 0;
        while straight < 3 {
            assert!(Instant::now() < give_up, "calls never went to node {leader}");
            let before = reached.count("Put");
            bucket.put("k", "v").await.expect("written");
            straight = if reached.count("Put") == before + 1 { straight + 1 } else { 0 };
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn a_write_that_was_not_proposed_is_repeated() {
    for name in ["no_leader", "not_ready", "overloaded"] {
        let cluster = Cluster::of(2);
        let client = client(cluster.nodes.iter().map(|node| &node.address));
        cluster.nodes[0].fail_next(Fault::Refuse(tonic::Code::Unavailable, name));
        client.bucket("").put("k", "v").await.expect("the second attempt works");
        assert_eq!((cluster.nodes[0].count("Put"), cluster.nodes[1].count("Put")), (1, 1), "{name}");
    }
}

#[tokio::test]
async fn a_write_that_may_have_been_proposed_is_not_repeated() {
    for (fault, code) in [
        (Fault::Refuse(tonic::Code::Aborted, "outcome_unknown"), Code::OutcomeUnknown),
        (Fault::Refuse(tonic::Code::DeadlineExceeded, "deadline_exceeded"), Code::DeadlineExceeded),
        (Fault::RefuseUnnamed(tonic::Code::Unavailable), Code::OutcomeUnknown),
        (Fault::RefuseUnnamed(tonic::Code::Aborted), Code::OutcomeUnknown),
        (Fault::RefuseUnnamed(tonic::Code::ResourceExhausted), Code::OutcomeUnknown),
        (Fault::Hang, Code::DeadlineExceeded),
    ] {
        let cluster = Cluster::of(2);
        let client = client(cluster.nodes.iter().map(|node| &node.address)).with_timeout(Duration::from_secs(1));
        cluster.nodes[0].fail_next(fault.clone());
        let begun = Instant::now();
        let error = client.bucket("").put("k", "v").await.expect_err("it may have happened");
        assert_eq!(error.code, code, "{fault:?}");
        assert!(error.code.outcome_is_unknown());
        assert!(begun.elapsed() < Duration::from_secs(5));
        assert_eq!((cluster.nodes[0].count("Put"), cluster.nodes[1].count("Put")), (1, 0), "{fault:?}");
    }
}

#[tokio::test]
async fn a_failed_read_is_repeated_at_another_node() {
    for fault in [
        Fault::Refuse(tonic::Code::Unavailable, "no_leader"),
        Fault::Refuse(tonic::Code::Aborted, "outcome_unknown"),
        Fault::RefuseUnnamed(tonic::Code::Unavailable),
        Fault::Hang,
    ] {
        let cluster = Cluster::of(2);
        let policy = RetryPolicy { attempt_timeout_ms: 500, ..RetryPolicy::default() };
        let client = Client::builder(cluster.nodes.iter().map(|node| &node.address))
            .retry_policy(policy)
            .discover(false)
            .sessions(false);
        let bucket = client.connect().expect("good addresses").bucket("");
        cluster.nodes[0].fail_next(fault.clone());
        assert_eq!(bucket.get("k").await, Ok(None), "{fault:?}");
        assert_eq!((cluster.nodes[0].count("Get"), cluster.nodes[1].count("Get")), (1, 1), "{fault:?}");

        let cluster = Cluster::of(2);
        let client = Client::builder(cluster.nodes.iter().map(|node| &node.address))
            .retry_policy(policy)
            .discover(false)
            .sessions(false);
        let bucket = client.connect().expect("good addresses").bucket("");
        cluster.nodes[0].fail_next(fault.clone());
        let entries = bucket.scan(Scan::all()).await.expect("begun").collect().await;
        assert_eq!(entries, Ok(Vec::new()), "{fault:?}");
    }
}

#[tokio::test]
async fn requests_carry_their_timeout() {
    let cluster = Cluster::of(1);
    let client = client([&cluster.nodes[0].address]).with_timeout(Duration::from_secs(7));
    client.bucket("").put("k", "v").await.expect("written");
    client.bucket("").get("k").await.expect("read");
    let timeouts: Vec<_> = cluster.nodes[0].calls().iter().map(|call| call.timeout.expect("a timeout")).collect();
    assert!((Duration::from_secs(6)..=Duration::from_secs(7)).contains(&timeouts[0]), "{timeouts:?}");
    assert_eq!(timeouts[1], Duration::from_millis(1_500), "a read leaves time for another attempt");
}

#[tokio::test]
async fn a_refused_connection_is_unreachable_and_safe_to_retry() {
    let cluster = Cluster::of(1);
    let closed = reserve_address();
    client([&closed, &cluster.nodes[0].address]).bucket("").put("k", "v").await.expect("the other node serves it");

    let alone = client([&closed]).with_timeout(Duration::from_secs(1));
    let error = alone.bucket("").put("k", "v").await.expect_err("no node is reachable");
    assert_eq!(error.code, Code::Unreachable);
    assert!(error.message.contains(&closed) && error.message.contains("refused"), "{error}");
    assert!(!error.code.outcome_is_unknown());
}

#[tokio::test]
async fn a_broken_connection_makes_a_write_unknown_but_not_a_read() {
    let cluster = Cluster::of(1);
    let breaking = breaking_server();
    let error = client([&breaking, &cluster.nodes[0].address])
        .bucket("")
        .put("k", "v")
        .await
        .expect_err("the outcome is unknown");
    assert_eq!(error.code, Code::OutcomeUnknown);
    assert!(error.message.contains(&breaking), "{error}");
    assert_eq!(cluster.nodes[0].count("Put"), 0);
    assert_eq!(client([&breaking, &cluster.nodes[0].address]).bucket("").get("k").await, Ok(None));
}

#[tokio::test]
async fn a_restarted_node_is_used_again() {
    let mut cluster = Cluster::of(1);
    let bucket = client([&cluster.nodes[0].address]).bucket("");
    bucket.put("k", "1").await.expect("written");
    cluster.nodes[0].kill();
    let impatient = bucket.client().with_timeout(Duration::from_secs(1)).bucket("");
    impatient.get("k").await.expect_err("this call may be the one that notices the closed connection");
    assert_eq!(impatient.get("k").await.map_err(|error| error.code), Err(Code::Unreachable));
    cluster.restart(0);
    bucket.put("k", "2").await.expect("written");
    assert_eq!(bucket.get("k").await.expect("read").expect("there").value, "2");
}

#[tokio::test]
async fn an_interrupted_scan_reports_its_position() {
    let mut cluster = Cluster::of(1);
    let client = client([&cluster.nodes[0].address]);
    let bucket = client.bucket("");
    for key in ["a", "b", "c"] {
        bucket.put(key, "v").await.expect("written");
    }
    cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
    let hurried = client.with_timeout(Duration::from_millis(200)).bucket("");
    let mut stream = hurried.scan(Scan::all()).await.expect("begun");
    assert_eq!(stream.next_chunk().await.expect("read").expect("a chunk").entries.len(), 2);
    let error = stream.next_chunk().await.expect_err("nothing comes");
    assert_eq!(error.code, Code::DeadlineExceeded);
    assert!(error.message.contains(r#"after key "b""#), "{error}");

    cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
    let mut stream = bucket.scan(Scan::all()).await.expect("begun");
    assert_eq!(stream.next_chunk().await.expect("read").expect("a chunk").entries.len(), 2);
    bucket.put("a", "changed").await.expect("written");
    cluster.nodes[0].kill();
    cluster.restart(0);
    let error = stream.next_chunk().await.expect_err("the view was lost with its node");
    assert_eq!(error.code, Code::Compacted);
    assert!(error.message.contains(r#"after key "b""#), "{error}");
}

#[tokio::test]
async fn an_interrupted_scan_continues_in_a_new_view() {
    let mut cluster = Cluster::of(1);
    let bucket = client([&cluster.nodes[0].address]).bucket("");
    for key in ["a", "b", "c", "d"] {
        bucket.put(key, "v").await.expect("written");
    }
    cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
    let mut stream = bucket.scan(Scan::all().limit(3)).await.expect("begun");
    assert_eq!(stream.next_chunk().await.expect("read").expect("a chunk").entries.len(), 2);
    cluster.nodes[0].kill();
    cluster.restart(0);
    let rest = stream.collect().await.expect("read");
    assert_eq!(rest.iter().map(|entry| entry.key.clone()).collect::<Vec<_>>(), ["c"]);
}

#[tokio::test]
async fn addresses_are_checked_at_once() {
    assert_eq!(Client::connect(Vec::<String>::new()).expect_err("no address").code, Code::InvalidArgument);
    let error = Client::connect(["nonsense"]).expect_err("no port");
    assert_eq!(error.code, Code::InvalidArgument);
    assert!(error.message.contains("`nonsense`"), "{error}");
}
