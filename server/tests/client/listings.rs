//! Tests that each way to list keys, over gRPC and with drey-client, has a version after which a watch continues.

use drey_client::proto::{CreateBucketRequest, Entry};
use drey_client::{Batch, Client, ReadMode, Scan, Watch, blocking};

use crate::support::fake::{Cluster, Fault};
use crate::support::server::Server;

#[tokio::test]
async fn each_chunk_of_each_scan_has_the_version_of_the_last_write() {
    let server = Server::start();
    let client = Client::connect([server.address().to_string()]).unwrap();
    for (name, history_ms) in [("plain", None), ("past", Some(3_600_000))] {
        let request = CreateBucketRequest { name: name.to_owned(), history_ms, ..CreateBucketRequest::default() };
        client.create_bucket_with(request).await.unwrap();
        let bucket = client.bucket(name);
        let puts = (0..3_000).fold(Batch::new(), |batch, number| batch.put(format!("k{number:04}"), "v"));
        bucket.batch(puts).await.unwrap();
        let last = bucket.put("other", "").await.unwrap();
        let scans = [
            Scan::prefix("k"),
            Scan::prefix("k").reverse(true).keys_only(true).limit(1),
            Scan::prefix("k").read(ReadMode::Local),
            Scan::prefix("k").elements(),
            Scan::prefix("none"),
            Scan::prefix("none").elements(),
            Scan::all().matching("*99"),
            Scan::prefix("k").matching("none*"),
        ];
        for scan in scans {
            let mut chunks = bucket.scan(scan.clone()).await.unwrap();
            assert_eq!(chunks.version(), last, "{name}: {scan:?}");
            while let Some(chunk) = chunks.next_chunk().await.unwrap() {
                assert_eq!(chunk.version, last, "{name}: {scan:?}");
            }
        }
        assert_eq!(bucket.count_with_version(Scan::prefix("k")).await.unwrap(), (3_000, last));
        assert_eq!(bucket.count_with_version(Scan::prefix("none")).await.unwrap(), (0, last));
    }
}

#[tokio::test]
async fn a_scan_that_continues_in_a_new_view_keeps_the_version_of_the_first() {
    let mut cluster = Cluster::of(1);
    let bucket = Client::connect([&cluster.nodes[0].address]).unwrap().bucket("default");
    let puts = ["a", "b", "c"].into_iter().fold(Batch::new(), |batch, key| batch.put(key, "old"));
    let first = bucket.batch(puts).await.unwrap().version;
    cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
    let mut chunks = bucket.scan(Scan::all().consistent(false)).await.unwrap();
    assert_eq!(chunks.next_chunk().await.unwrap().unwrap().entries.len(), 2);
    let changed = bucket.batch(Batch::new().put("a", "new").put("c", "new")).await.unwrap().version;
    cluster.restart(0);

    let (rest, version) = chunks.collect_with_version().await.unwrap();
    assert_eq!(rest.iter().map(|entry| entry.version).collect::<Vec<_>>(), [changed]);
    assert_eq!(version, first, "the scan has missed the change of `a`");
}

#[test]
fn a_blocking_watch_continues_after_a_blocking_scan() {
    let server = Server::start();
    let bucket = blocking::Client::connect([server.address().to_string()]).unwrap().bucket("default");
    bucket.put("flags/a", "on").unwrap();
    for (prefix, count) in [("flags/", 1), ("none/", 0)] {
        let last = bucket.put("other", "").unwrap();
        assert_eq!(bucket.count_with_version(Scan::prefix(prefix)).unwrap(), (count as u64, last));
        let mut scan = bucket.scan(Scan::prefix(prefix)).unwrap();
        let entries: Vec<Entry> = scan.by_ref().map(Result::unwrap).collect();
        assert_eq!((entries.len(), scan.version()), (count, last));
        let written = bucket.put(format!("{prefix}b"), "on").unwrap();
        let mut changes = bucket.watch(Watch::prefix(prefix).from(scan.version() + 1)).unwrap();
        assert_eq!(changes.next().unwrap().unwrap().version, written);
    }
}
