//! The parts of etcd's streams, and what etcd 3.5 lacks. The comparison with that release cannot cover the latter, so
//! these tests use each call in the way of its main client.

use bytes::Bytes;
use drey_etcd_api::{
    EmptyRequest, HashKvResponse, HeaderResponse, RangeRequest, RangeResponse, RangeStreamResponse, RevisionRequest,
    SnapshotResponse,
};
use futures_lite::{StreamExt, stream};
use prost::Message;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::etcd::{open, put};
use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::server::{Server, run, unary};

fn prefix(name: &str) -> RangeRequest {
    RangeRequest { key: format!("{name}/").into(), range_end: format!("{name}0").into(), ..RangeRequest::default() }
}

async fn parts(channel: &Channel, request: RangeRequest) -> Result<Vec<RangeResponse>, Status> {
    let responses = open(channel, "/etcdserverpb.KV/RangeStream", stream::once(request)).await;
    let part = |response: RangeStreamResponse| response.range_response.unwrap();
    responses.map(|response| response.map(part)).try_collect().await
}

/// Checks that the parts of a range have etcd's shape, and join to the response of `Range`. Returns their number.
async fn check_parts(channel: &Channel, request: RangeRequest) -> usize {
    let mut response = open(channel, "/etcdserverpb.KV/Range", stream::once(request.clone())).await;
    let whole: RangeResponse = response.message().await.unwrap().unwrap();
    let parts = parts(channel, request.clone()).await.unwrap();
    let shapes =
        Vec::from_iter(parts.iter().map(|part| (part.kvs.len(), part.header.is_some(), part.count, part.more)));
    let (last, earlier) = shapes.split_last().unwrap();
    assert!(earlier.iter().all(|shape| matches!(shape, (1.., false, 0, false))), "{request:?}: {shapes:?}");
    assert_eq!(last.0 == 0, whole.kvs.is_empty(), "{request:?}: {shapes:?}");
    let mut joined = RangeResponse::default();
    parts.iter().for_each(|part| joined.merge(&part.encode_to_vec()[..]).unwrap());
    assert!(joined == whole, "{request:?}: {shapes:?}");
    parts.len()
}

#[test]
fn the_last_keys_of_a_range_come_with_its_totals() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        assert_eq!(check_parts(&channel, prefix("before the keyspace exists")).await, 1);
        // A part has several values of the first size, and only one of the last.
        for kib in [100, 360, 1_100] {
            let name = format!("size{kib}");
            let count = 2_200 / kib + 2;
            for number in 0..count {
                put(&channel, format!("{name}/{number:02}"), kib << 10).await;
            }
            assert!(check_parts(&channel, prefix(&name)).await > 1);
            for limit in (1..=count as i64 + 1).chain([-1, i64::MAX]) {
                let limited = RangeRequest { limit, ..prefix(&name) };
                check_parts(&channel, limited.clone()).await;
                check_parts(&channel, RangeRequest { keys_only: true, ..limited.clone() }).await;
                assert_eq!(check_parts(&channel, RangeRequest { count_only: true, ..limited }).await, 1);
            }
        }
        let single = |key: &'static str| RangeRequest { key: key.into(), ..RangeRequest::default() };
        let backwards = RangeRequest { range_end: "a".into(), ..single("z") };
        for request in [single("size1100/00"), single("none"), prefix("none"), backwards] {
            assert_eq!(check_parts(&channel, request).await, 1);
        }
    });
}

#[test]
fn keys_that_a_revision_lacks_cause_no_empty_part() {
    /// One read passes at most 16 MiB of them.
    const LATER_KEYS: usize = 25;
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        put(&channel, "k/b", 1).await;
        let revision = put(&channel, "k/d", 1).await;
        for gap in ["a", "c", "e"] {
            for number in 0..LATER_KEYS {
                put(&channel, format!("k/{gap}{number}"), 1_400 << 10).await;
            }
        }
        for (limit, expected_parts) in [(0, 2), (1, 1), (2, 2), (3, 2)] {
            let request = RangeRequest { revision, limit, ..prefix("k") };
            assert_eq!(check_parts(&channel, request).await, expected_parts, "limit {limit}");
        }
        assert_eq!(check_parts(&channel, RangeRequest { revision: 1, ..prefix("k") }).await, 1);
        assert_eq!(check_parts(&channel, RangeRequest { count_only: true, ..prefix("k") }).await, 1);
    });
}

#[test]
fn streams_that_cannot_keep_their_next_page_read_it_again() {
    let cluster = Cluster::start_single_with(&["--max-reply-memory-per-client", "1MiB"]);
    Client::connect_to(cluster.address(0).parse().unwrap());
    run(async {
        let channel = Channel::from_shared(format!("http://{}", cluster.address(0))).unwrap().connect().await.unwrap();
        let keys = Vec::from_iter((0..10).map(|number| Bytes::from(format!("k/{number}"))));
        for key in &keys {
            put(&channel, key.clone(), 300 << 10).await;
        }
        let list = |channel: Channel| tokio::spawn(async move { parts(&channel, prefix("k")).await });
        for stream in Vec::from_iter((0..8).map(|_| list(channel.clone()))) {
            let parts = stream.await.unwrap().unwrap();
            assert_eq!(parts.last().unwrap().count, 10);
            assert_eq!(Vec::from_iter(parts.into_iter().flat_map(|part| part.kvs).map(|found| found.key)), keys);
        }
    });
}

/// A page of a list, as the API server of Kubernetes 1.37 assembles it.
#[derive(Default)]
struct Page {
    keys: Vec<Bytes>,
    revision: i64,
    count: i64,
    has_more: bool,
}

/// The server stops at the part that fills its page. It takes the count from the last part that it has looked at.
async fn page_of_kubernetes(channel: &Channel, request: RangeRequest) -> Page {
    let mut page = Page { revision: request.revision, ..Page::default() };
    let limit = request.limit as usize;
    let mut parts = parts(channel, request).await.unwrap().into_iter().peekable();
    while let Some(part) = parts.next() {
        page.has_more = part.more || parts.peek().is_some();
        assert!(!(page.has_more && part.kvs.is_empty()), "the server fails a list at a part without keys");
        if page.revision == 0 {
            page.revision = part.header.map_or(0, |header| header.revision);
        }
        page.count = part.count;
        page.keys.extend(part.kvs.into_iter().map(|found| found.key));
        if page.keys.len() >= limit {
            break;
        }
    }
    page
}

#[test]
fn kubernetes_pages_through_one_revision_while_objects_are_added() {
    const COUNT: usize = 12;
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        let keys = Vec::from_iter((0..COUNT).map(|number| Bytes::from(format!("pods/{number:02}"))));
        let mut revision = 0;
        for key in &keys {
            revision = put(&channel, key.clone(), 250 << 10).await;
        }
        let mut expected = keys;
        for limit in 1..=COUNT as i64 {
            let mut request = RangeRequest { limit, ..prefix("pods") };
            let mut listed = Vec::new();
            let added = Bytes::from(format!("pods/added{limit:02}"));
            let listed_revision = revision;
            loop {
                let page = page_of_kubernetes(&channel, request.clone()).await;
                assert_eq!((page.revision, page.count as usize), (listed_revision, expected.len() - listed.len()));
                listed.extend(page.keys);
                revision = put(&channel, added.clone(), 1).await;
                if !page.has_more {
                    break;
                }
                request.key = [listed.last().unwrap(), &b"\0"[..]].concat().into();
                request.revision = page.revision;
            }
            assert_eq!(listed, expected, "limit {limit}");
            expected.push(added);
        }
    });
}

/// Kubernetes lists again after the first error, reports the second as a version that is too large, and uses `Range`
/// after the third.
#[test]
fn a_range_stream_fails_with_the_errors_that_kubernetes_knows() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        let compacted = put(&channel, "k/a", 1).await;
        let revision = put(&channel, "k/a", 1).await;
        let compaction = RevisionRequest { revision };
        unary::<_, HeaderResponse>(&channel, "/etcdserverpb.KV/Compact", compaction).await.unwrap();
        for (revision, text) in [(compacted, "has been compacted"), (revision + 1, "is a future revision")] {
            let error = parts(&channel, RangeRequest { revision, ..prefix("k") }).await.unwrap_err();
            assert_eq!(error.code(), Code::OutOfRange);
            assert_eq!(error.message(), format!("etcdserver: mvcc: required revision {text}"));
        }
        let filtered = RangeRequest { min_mod_revision: 1, ..prefix("k") };
        assert_eq!(parts(&channel, filtered).await.unwrap_err().code(), Code::Unimplemented);
    });
}

/// `etcdctl endpoint hashkv` prints it since etcd 3.6.
#[test]
fn a_hash_names_the_revision_that_it_covers() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        let earlier = put(&channel, "a", 1).await;
        let current = put(&channel, "b", 1).await;
        for (revision, covered) in [(0, current), (earlier, earlier)] {
            let response = unary(&channel, "/etcdserverpb.Maintenance/HashKV", RevisionRequest { revision }).await;
            let hash: HashKvResponse = response.unwrap().into_inner();
            assert_eq!((hash.hash_revision, hash.header.unwrap().revision), (covered, current));
        }
    });
}

#[test]
fn each_part_of_a_snapshot_says_how_much_of_the_database_follows() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        for key in ["a", "b"] {
            put(&channel, key, 1_400 << 10).await;
        }
        let responses = open(&channel, "/etcdserverpb.Maintenance/Snapshot", stream::once(EmptyRequest {})).await;
        let mut parts: Vec<SnapshotResponse> = responses.try_collect().await.unwrap();
        let checksum = parts.pop().unwrap();
        assert_eq!((checksum.blob.len(), checksum.remaining_bytes), (32, 0));
        let mut following = 0;
        for part in parts.iter().rev() {
            assert_eq!(part.remaining_bytes, following);
            following += part.blob.len() as u64;
        }
        assert!(parts.len() > 2);
    });
}
