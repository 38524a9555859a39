//! Archives of a node's buckets: written, restored, and refused.

use std::fs::File;
use std::io::{Seek, Write};
use std::os::unix::fs::symlink;
use std::time::Duration;

use drey_core::archive::{ArchivedBucket, Source, Writer};
use drey_node::{
    Batch, BucketOptions, Config, Entry, Error, LiveSettings, Moment, Node, NodeHandle, Read, RestoreOptions, Restored,
    Scan, block_on,
};
use futures_lite::future;
use xxhash_rust::xxh3::xxh3_64;

async fn archive(node: &NodeHandle) -> Vec<u8> {
    let mut backup = node.backup(std::iter::empty::<String>()).await.unwrap();
    let mut archive = Vec::new();
    while let Some(part) = backup.next().await.unwrap() {
        archive.extend_from_slice(&part);
    }
    archive
}

fn file(archive: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(archive).unwrap();
    file.rewind().unwrap();
    file
}

fn renamed(from: &str, to: &str) -> RestoreOptions {
    RestoreOptions { buckets: vec![(from.to_owned(), to.to_owned())], replace: false }
}

async fn entries(node: &NodeHandle, bucket: &str) -> Vec<Entry> {
    node.bucket(bucket.to_owned()).get_range::<&str>(.., Read::Linearizable).await.unwrap()
}

/// Creates a bucket with many keys, and one whose keys expire by default.
async fn fill(node: &NodeHandle) {
    node.create_bucket("many").await.unwrap();
    for batch in 0..5 {
        let pairs = (0..1_000).map(|number| (format!("{batch}-{number:04}"), vec![number as u8; 300]));
        node.bucket("many").set_many(pairs).await.unwrap();
    }
    let options = BucketOptions { default_ttl_ms: Some(3_600_000), max_bytes: Some(1 << 20), if_not_exists: false };
    node.create_bucket_with("short", options).await.unwrap();
    let batch = Batch::new().put("hour", "").put("always", "").expire("always", None).put_with_ttl(
        "soon",
        "",
        Duration::from_secs(2),
    );
    node.bucket("short").batch(batch).await.unwrap();
}

#[test]
fn a_restored_bucket_is_as_it_was() {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let source = Node::start(Config::new(directory.path())).await.unwrap();
        fill(&source).await;
        let archive = archive(&source).await;
        assert!(archive.len() < 300_000, "it is compressed: {}", archive.len());
        // Until the key `soon` has expired.
        std::thread::sleep(Duration::from_millis(2_100));

        let target = Node::start(Config::in_memory()).await.unwrap();
        let restored = target.restore(file(&archive), RestoreOptions::default()).await.unwrap();
        assert_eq!(restored, Restored { buckets: 3, keys: 5_002 });
        let plain = |entries: Vec<Entry>| entries.into_iter().map(|entry| (entry.key, entry.value)).collect::<Vec<_>>();
        assert_eq!(plain(entries(&target, "many").await), plain(entries(&source, "many").await));
        let short = entries(&target, "short").await;
        let hour = short[1].ttl_ms.unwrap();
        assert_eq!((short.len(), short[0].ttl_ms), (2, None), "{short:?}");
        assert!((3_500_000..3_598_000).contains(&hour), "the time since the backup counts: {hour}");
        let options = target.describe_bucket("short").await.unwrap();
        assert_eq!((options.default_ttl_ms, options.max_bytes), (Some(3_600_000), Some(1 << 20)));
    });
}

#[test]
fn what_cannot_be_restored_changes_nothing() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        fill(&node).await;
        let archive = archive(&node).await;
        let mut damaged = archive.clone();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 1;

        let all = RestoreOptions::default();
        let refused = [
            (file(&archive), all.clone(), "bucket_exists"),
            (file(&archive), renamed("short", "many"), "bucket_exists"),
            (file(&archive), renamed("none", "new"), "not_found"),
            (file(&archive), renamed("many", "a b"), "invalid_argument"),
            (file(&archive), renamed("many", ""), "invalid_argument"),
            (file(&damaged), renamed("many", "new"), "data_loss"),
            (file(&archive[..archive.len() - 1]), renamed("many", "new"), "data_loss"),
            (file(b"something else"), all, "invalid_argument"),
        ];
        let before = node.list_buckets("").await.unwrap();
        for (archive, options, code) in refused {
            let error = node.restore(archive, options.clone()).await.unwrap_err();
            assert_eq!(error.code(), code, "{options:?}: {error}");
        }
        // An upload that is not finished.
        let upload = node.receive_archive(renamed("many", "new")).unwrap();
        assert!(upload.write(archive.clone().into()).await);
        drop(upload);
        assert_eq!(node.list_buckets("").await.unwrap(), before);

        let upload = node.receive_archive(renamed("many", "new")).unwrap();
        assert!(upload.write(archive.into()).await);
        assert_eq!(upload.finish().await.unwrap(), Restored { buckets: 1, keys: 5_000 });
    });
}

#[test]
fn a_node_keeps_its_snapshots() {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        Node::start(Config::new(directory.path())).await.unwrap().close().await.unwrap();
        // A killed process has left an unfinished file, and a listed file can disappear.
        let files = directory.path().join("snapshots");
        std::fs::create_dir(&files).unwrap();
        std::fs::write(files.join("unfinished.new"), "x").unwrap();
        symlink("nowhere", files.join("deleted.drey")).unwrap();
        let node = Node::start(Config::new(directory.path())).await.unwrap();
        assert_eq!(node.snapshots().unwrap(), []);
        assert!(!files.join("unfinished.new").exists());
        let bucket = node.bucket("default");
        bucket.put("key", "old").await.unwrap();
        let first = node.snapshot(Some("first")).await.unwrap();
        let second = node.snapshot(None).await.unwrap();
        assert_eq!(node.snapshots().unwrap(), [second.clone(), first.clone()]);
        let taken = node.snapshot(Some("first")).await.unwrap_err();
        assert_eq!(taken.code(), "refused", "{taken}");
        for name in ["", "../x", ".hidden", "a/b"] {
            assert!(matches!(node.snapshot(Some(name)).await, Err(Error::InvalidArgument(_))), "{name}");
        }

        let version = bucket.put("key", "new").await.unwrap();
        let replace = RestoreOptions { buckets: Vec::new(), replace: true };
        node.restore_snapshot("first", replace).await.unwrap();
        let restored = bucket.get("key", Read::Linearizable).await.unwrap().unwrap();
        assert!(restored.value == "old" && restored.version > version, "versions keep growing: {restored:?}");

        node.delete_snapshot("first").await.unwrap();
        assert_eq!(node.delete_snapshot("first").await.unwrap_err().code(), "not_found");
        assert_eq!(node.snapshots().unwrap(), [second]);
    });
}

#[test]
fn snapshots_at_the_same_time_have_a_file_each() {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::start(Config::new(directory.path())).await.unwrap();
        fill(&node).await;
        let (one, other) = future::zip(node.snapshot(None), node.snapshot(None)).await;
        let (one, other) = (one.unwrap(), other.unwrap());
        assert_ne!(one.name, other.name);
        let (same, again) = future::zip(node.snapshot(Some("same")), node.snapshot(Some("same"))).await;
        assert!(same.is_ok() != again.is_ok(), "{same:?} {again:?}");
        for name in [one.name, other.name, "same".to_owned()] {
            node.restore_snapshot(&name, renamed("many", &name)).await.unwrap();
        }
    });
}

#[test]
fn a_failed_restore_leaves_alone_what_another_one_restored() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        node.bucket("default").put("key", "value").await.unwrap();
        node.create_bucket("users").await.unwrap();
        let archive = archive(&node).await;
        for _ in 0..10 {
            node.drop_bucket("users").await.unwrap();
            node.bucket("default").delete_all().await.unwrap();
            let all = RestoreOptions::default;
            let both = future::zip(node.restore(file(&archive), all()), node.restore(file(&archive), all())).await;
            assert!(both.0.is_ok() || both.1.is_ok(), "{both:?}");
            assert_eq!(entries(&node, "default").await.len(), 1, "{both:?}");
        }
    });
}

#[test]
fn a_full_disk_does_not_delete_the_buckets_to_replace() {
    let directory = tempfile::tempdir().unwrap();
    block_on(async {
        let config = Config::new(directory.path());
        let settings = config.live();
        let node = Node::start(config).await.unwrap();
        node.create_bucket("users").await.unwrap();
        let archive = archive(&node).await;
        for bucket in ["default", "users"] {
            node.bucket(bucket).put("key", "written after the backup").await.unwrap();
        }
        // Less than the reserve is free, but more than a quarter of it, so that deletes still work.
        let disk = rustix::fs::statvfs(directory.path()).unwrap();
        node.change(LiveSettings { min_free_disk: 2 * disk.f_bavail * disk.f_frsize, ..settings });
        while node.bucket("users").put("key", "written after the backup").await.is_ok() {}

        let options = RestoreOptions { replace: true, ..RestoreOptions::default() };
        let error = node.restore(file(&archive), options).await.unwrap_err();
        assert_eq!(error.code(), "quota_exceeded", "{error}");
        for bucket in ["default", "users"] {
            assert_eq!(entries(&node, bucket).await.len(), 1, "{bucket}");
        }
    });
}

#[test]
fn a_restore_that_is_interrupted_leaves_whole_buckets() {
    let directory = tempfile::tempdir().unwrap();
    block_on(async {
        let node = Node::start(Config::new(directory.path())).await.unwrap();
        fill(&node).await;
        let archive = archive(&node).await;
        node.bucket("many").delete_all().await.unwrap();
        node.bucket("many").put("key", "written after the backup").await.unwrap();

        let options = RestoreOptions { replace: true, ..renamed("many", "many") };
        let upload = node.receive_archive(options.clone()).unwrap();
        assert!(upload.write(archive.clone().into()).await);
        let mut restored = Box::pin(upload.finish());
        while future::poll_once(&mut restored).await.is_none() {
            let unfinished = node.list_buckets("many.restoring-").await.unwrap();
            if unfinished.first().is_some_and(|bucket| bucket.keys_estimate > 0) {
                break;
            }
        }
        node.close().await.unwrap();

        let node = Node::start(Config::new(directory.path())).await.unwrap();
        let keys = entries(&node, "many").await.len();
        assert!(keys == 1 || keys == 5_000, "{keys}");
        // The unfinished bucket of the first attempt is not in the way.
        assert_eq!(node.restore(file(&archive), options).await.unwrap(), Restored { buckets: 1, keys: 5_000 });
        assert_eq!(entries(&node, "many").await.len(), 5_000);
    });
}

#[test]
fn a_bucket_that_exceeded_its_maximum_can_be_restored() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let options = BucketOptions { default_ttl_ms: None, max_bytes: Some(1 << 20), if_not_exists: false };
        let (bucket, _) = node.create_bucket_with("full", options).await.unwrap();
        let (mut writer, start) = Writer::start(&Source::default());
        let (version, max_bytes) = (bucket.created_version, Some(1 << 20));
        let bucket = ArchivedBucket { name: bucket.name, created_ms: 0, version, default_ttl_ms: None, max_bytes };
        let mut archive = [start, writer.bucket(&bucket)].concat();
        for number in 0..60 {
            let (key, value) = (format!("{number:02}").into(), vec![number; 100_000].into());
            archive.extend(writer.page(0, &[Entry::plain(key, value, version, None)]));
        }
        archive.extend(writer.end_bucket());
        archive.extend(writer.end());
        let restored = node.restore(file(&archive), renamed("full", "again")).await.unwrap();
        assert_eq!(restored, Restored { buckets: 1, keys: 60 });
    });
}

#[test]
fn a_bucket_that_is_named_twice_is_saved_once() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let mut backup = node.backup(["default", "", "default"]).await.unwrap();
        let mut archive = Vec::new();
        while let Some(part) = backup.next().await.unwrap() {
            archive.extend_from_slice(&part);
        }
        let restored = node.restore(file(&archive), RestoreOptions::default()).await.unwrap();
        assert_eq!(restored, Restored { buckets: 1, keys: 0 });
    });
}

#[test]
fn a_new_cluster_continues_above_the_versions_of_the_old_one() {
    block_on(async {
        let old = Node::start(Config::in_memory()).await.unwrap();
        old.bucket("default").set_many([("k", "archived")]).await.unwrap();
        let archive = archive(&old).await;
        for _ in 0..20 {
            old.bucket("default").set_many([("k", "lost")]).await.unwrap();
        }
        let new = Node::start(Config::in_memory()).await.unwrap();
        new.restore(file(&archive), RestoreOptions::default()).await.unwrap();
        assert!(entries(&new, "default").await[0].version > entries(&old, "default").await[0].version);
    });
}

#[test]
fn no_bucket_gets_a_name_that_backups_leave_out() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let created = node.create_bucket("db.restoring-2024").await;
        assert!(matches!(created, Err(Error::InvalidArgument(_))), "{created:?}");
        let restored = node.restore(file(&archive(&node).await), renamed("default", "db.restoring-1")).await;
        assert!(matches!(restored, Err(Error::InvalidArgument(_))), "{restored:?}");
    });
}

#[test]
fn a_restored_bucket_has_its_past() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let options = BucketOptions { max_bytes: Some(2_500), ..BucketOptions::default() };
        node.create_bucket_with_history("h", options, Duration::from_secs(3_600)).await.unwrap();
        let (bucket, copy) = (node.bucket("h"), node.bucket("copy"));
        let first = bucket.put("k", vec![1; 1_000]).await.unwrap();
        let second = bucket.put("k", vec![2; 1_000]).await.unwrap();
        let mut changes = bucket.watch(drey_node::Watch::prefix("brief")).await.unwrap();
        bucket.batch(Batch::new().put_with_ttl("brief", vec![3; 1_000], Duration::from_millis(500))).await.unwrap();
        let saved = archive(&node).await;
        while !matches!(changes.next().await.unwrap().kind, drey_node::ChangeKind::Expire(_)) {}

        node.restore(file(&saved), renamed("h", "copy")).await.unwrap();
        assert_eq!(copy.get_at("k", first).await.unwrap().unwrap().value, vec![1; 1_000]);
        assert_eq!(copy.scan(Scan::all().at(second)).collect().await, bucket.scan(Scan::all()).collect().await);
        let versions: Vec<_> =
            copy.key_history("k", None).await.unwrap().versions.iter().map(|it| it.version).collect();
        assert!(versions[0] > bucket.version_at(Moment::Now).await.unwrap() && versions[1..] == [second, first]);
        assert!(matches!(copy.watch(drey_node::Watch::prefix("k").from(first)).await, Err(Error::Compacted(_))));
        let restored = copy.key_history("brief", None).await.unwrap().versions[0].version;
        let mut changes = copy.watch(drey_node::Watch::prefix("brief").from(restored)).await.unwrap();
        while matches!(changes.next().await.unwrap().kind, drey_node::ChangeKind::Put(_)) {}
        assert_eq!(copy.get("brief", Read::Linearizable).await, Ok(None));
        node.close().await.unwrap();
    });
}

#[test]
fn a_large_upload_is_written_as_it_arrives_and_appears_only_if_it_is_whole() {
    block_on(async {
        let node = Node::start(Config::in_memory()).await.unwrap();
        let value: Vec<u8> = (0..1u64 << 16).flat_map(|at| xxh3_64(&at.to_le_bytes()).to_le_bytes()).collect();
        for (name, max_bytes, keys) in [("a", None, 20), ("bounded", Some(1 << 30), 4), ("c", None, 1)] {
            node.create_bucket_with(name, BucketOptions { max_bytes, ..BucketOptions::default() }).await.unwrap();
            for key in 0..keys {
                node.bucket(name).put(key.to_string(), value.clone()).await.unwrap();
            }
        }
        let archive = archive(&node).await;
        let (start, end) = archive.split_at(archive.len() - 1);
        node.bucket("a").delete_all().await.unwrap();
        for (last_byte, outcome, keys) in [(!end[0], Err("data_loss"), 0), (end[0], Ok(25), 20)] {
            let upload = node.receive_archive(RestoreOptions { buckets: Vec::new(), replace: true }).unwrap();
            for part in start.chunks(100_000) {
                assert!(upload.write(part.to_vec().into()).await);
            }
            assert_eq!(node.list_buckets("a.restoring-").await.unwrap().len(), 1);
            assert!(upload.write(vec![last_byte].into()).await);
            assert_eq!(upload.finish().await.map(|restored| restored.keys).map_err(|error| error.code()), outcome);
            assert_eq!((entries(&node, "a").await.len(), node.list_buckets("").await.unwrap().len()), (keys, 4));
        }
        assert!(entries(&node, "bounded").await.iter().map(|entry| &entry.value).eq([&value; 4]));
    });
}
