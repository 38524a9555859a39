//! The typed calls of a program on its embedded node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use drey_node::{
    Batch, Change, ChangeKind, Condition, Config, DeleteRangeOptions, Entry, Error, KeyRange, Node, PutOptions, Read,
    Scan, Txn, Version, Watch, block_on,
};

const LIN: Read = Read::Linearizable;

fn pairs(entries: &[Entry]) -> String {
    let pair = |entry: &Entry| format!("{}={}", entry.key.escape_ascii(), entry.value.escape_ascii());
    entries.iter().map(pair).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_bucket_has_every_operation() {
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        let fruits = db.bucket("fruits");
        assert_eq!(fruits.get("apple", LIN).await, Err(Error::BucketNotFound("fruits".into())));
        db.create_bucket("fruits").await.unwrap();
        assert_eq!(db.create_bucket("fruits").await.unwrap_err(), Error::BucketExists("fruits".into()));

        // One key.
        let version = fruits.put(b"apple", b"red").await.unwrap();
        let apple = fruits.get(b"apple", LIN).await.unwrap().unwrap();
        assert_eq!((apple.value.as_ref(), apple.version, apple.ttl_ms), (b"red".as_ref(), version, None));
        assert!(!fruits.put_if("apple", "blue", Condition::Exists(false)).await.unwrap().applied);
        let options = PutOptions {
            ttl: Some(Duration::from_secs(60)),
            condition: Some(Condition::VersionIs(version)),
            return_previous: true,
        };
        let reply = fruits.put_with("apple", "green", options).await.unwrap();
        assert_eq!((reply.applied, reply.previous), (true, Some(apple)));
        assert!(fruits.get("apple", Read::Local).await.unwrap().unwrap().ttl_ms.is_some());
        assert!(fruits.expire("apple", None).await.unwrap());
        assert!(fruits.get("apple", LIN).await.unwrap().unwrap().ttl_ms.is_none());
        fruits.append("apple", "ish").await.unwrap();
        assert!(!fruits.delete_if("apple", Condition::ValueIs("green".into())).await.unwrap().applied);
        assert!(fruits.delete("apple").await.unwrap() && !fruits.delete("apple").await.unwrap());
        assert_eq!(fruits.increment("count", 7).await, Ok(7));
        assert_eq!(fruits.increment("count", -9).await, Ok(-2));

        // Several keys, and ranges.
        fruits.set_many([("a", "1"), ("b", "2"), ("b2", "3"), ("c", "4"), ("d", "5")]).await.unwrap();
        let many = fruits.get_many(["c", "none", "a"], LIN).await.unwrap();
        assert_eq!(pairs(&many.into_iter().flatten().collect::<Vec<_>>()), "c=4 a=1");
        assert_eq!(pairs(&fruits.get_prefix("b", LIN).await.unwrap()), "b=2 b2=3");
        assert_eq!(pairs(&fruits.get_range("a".."c", LIN).await.unwrap()), "a=1 b=2 b2=3");
        assert_eq!(pairs(&fruits.get_range("b2"..="c", LIN).await.unwrap()), "b2=3 c=4");
        let last = Scan::all().reverse(true).limit(2).keys_only(true);
        assert_eq!(pairs(&fruits.scan(last).collect().await.unwrap()), "d= count=");
        assert_eq!(fruits.delete_many(["a", "none"]).await, Ok(1));
        assert_eq!(fruits.delete_prefix("b").await, Ok(2));
        assert_eq!(fruits.delete_range("c"..="d").await, Ok(3));
        assert_eq!(pairs(&fruits.get_range::<&str>(.., LIN).await.unwrap()), "");

        // Several operations at once.
        let batch = Batch::new().put("x", "1").increment("x", 1).get("x").put_with_ttl("y", "", Duration::from_secs(9));
        let results = fruits.batch(batch).await.unwrap().results;
        assert_eq!(results[2].entry.as_ref().unwrap().value, "2");
        let txn = Txn::new().when("x", Condition::ValueIs("2".into())).when("z", Condition::Exists(true));
        let reply = fruits.txn(txn.then(Batch::new().delete("x")).otherwise(Batch::new().get("x"))).await.unwrap();
        assert!(!reply.succeeded && reply.results[0].entry.is_some());
        fruits.delete_all().await.unwrap();
        assert!(fruits.get("x", LIN).await.unwrap().is_none());

        // Buckets and the node.
        let listed = db.list_buckets("").await.unwrap();
        assert_eq!(listed.iter().map(|bucket| bucket.name.as_str()).collect::<Vec<_>>(), ["default", "fruits"]);
        assert!(db.drop_bucket("fruits").await.unwrap());
        assert!(matches!(db.describe_bucket("fruits").await, Err(Error::BucketNotFound(_))));
        assert_eq!(db.status().await.unwrap().name, "n1");
        assert!(matches!(db.transfer("nobody").await, Err(Error::NotFound(_))));
        db.close().await.unwrap();
    });
}

#[test]
fn invalid_arguments_are_refused() {
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        let bucket = db.bucket("default");
        for error in [
            bucket.put("", "x").await.unwrap_err(),
            bucket.put("k".repeat(5_000), "x").await.unwrap_err(),
            bucket.put("k", vec![0; 17 << 20]).await.unwrap_err(),
            bucket.put_with_ttl("k", "x", Duration::ZERO).await.unwrap_err(),
            bucket.batch(Batch::new().put("k", "x").delete("")).await.unwrap_err(),
            bucket.txn(Txn::new().when("", Condition::Exists(true))).await.unwrap_err(),
            bucket.get_range("b".."a", LIN).await.unwrap_err(),
            bucket.scan(Scan::prefix("p".repeat(5_000))).collect().await.unwrap_err(),
            db.bucket("a/b").get("k", LIN).await.unwrap_err(),
        ] {
            assert!(matches!(error, Error::InvalidArgument(_)), "{error:?}");
        }
        assert!(bucket.get("k", LIN).await.unwrap().is_none(), "the batch was applied in part");
    });
}

#[test]
fn a_scan_reads_one_view_however_long_it_is() {
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        let bucket = db.bucket("default");
        for thousand in 0..5 {
            let key = |number| format!("{:05}", thousand * 1_000 + number);
            bucket.set_many((0..1_000).map(|number| (key(number), "v"))).await.unwrap();
        }
        let mut entries = bucket.scan(Scan::all());
        assert_eq!(entries.next().await.unwrap().unwrap().key, "00000");
        bucket.delete_all().await.unwrap();
        let mut count = 1;
        while let Some(entry) = entries.next().await {
            assert_eq!(entry.unwrap().key, format!("{count:05}"));
            count += 1;
        }
        assert_eq!(count, 5_000);
        // A step deletes 10,000 keys.
        for part in 0..11 {
            bucket.set_many((0..1_000).map(|number| (format!("{part:02}{number:04}"), ""))).await.unwrap();
        }
        let range = KeyRange::new(Some("0".into()), Some("2".into())).unwrap();
        let options = DeleteRangeOptions { in_steps: true, return_keys: false };
        let first = bucket.delete_range_with(range.clone(), options).await.unwrap();
        let second = bucket.delete_range_with(range, options).await.unwrap();
        assert_eq!((first.deleted, first.more, second.deleted, second.more), (Some(10_000), true, Some(1_000), false));
    });
}

#[test]
fn a_range_with_more_than_the_limit_stays() {
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        let (bucket, value) = (db.bucket("default"), bytes::Bytes::from(vec![7; 16 << 20]));
        for key in 0..8 {
            bucket.put(format!("k{key}"), value.clone()).await.unwrap();
        }
        assert!(matches!(bucket.delete_range("k0".."k8").await, Err(Error::InvalidArgument(_))));
        assert!(bucket.get("k0", LIN).await.unwrap().unwrap().value == value);
        assert_eq!(bucket.delete_range("k0".."k7").await.unwrap(), 7);
    });
}

#[test]
fn any_runtime_can_wait_for_a_node() {
    async fn works() {
        let db = Node::start(Config::in_memory()).await.unwrap();
        db.bucket("default").put("k", "v").await.unwrap();
        db.close().await.unwrap();
    }
    // On several threads, which needs futures that are `Send`, and on one.
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    tokio.block_on(async { tokio::spawn(works()).await.unwrap() });
    let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
    tokio.block_on(works());
    block_on(works());
    #[cfg(target_os = "linux")]
    if drey_node::runtime::RuntimeKind::best() == drey_node::runtime::RuntimeKind::IoUring {
        glommio::LocalExecutorBuilder::default().spawn(works).unwrap().join().unwrap();
    }
}

#[test]
fn a_dropped_node_has_its_data_when_it_is_started_again() {
    let directory = tempfile::tempdir().unwrap();
    for round in 1..=3 {
        let db = Node::start_blocking(Config::new(directory.path())).unwrap();
        assert_eq!(db.address(), None, "it listens, and nobody asked for that");
        assert_eq!(block_on(db.bucket("default").increment("rounds", 1)), Ok(round));
        let bucket = db.bucket("default");
        drop(db);
        assert!(matches!(block_on(bucket.get("rounds", LIN)), Err(Error::NotReady(_))));
    }
}

#[test]
fn writes_are_applied_once_while_leaders_come_and_go() {
    let members: Vec<(String, String)> =
        (1..=3).map(|number| (format!("n{number}"), crate::ports::reserve_address())).collect();
    let start = |(name, address): &(String, String)| {
        let config = Config::in_memory().name(name).listen(address).groups(2).initial_members(members.clone());
        Node::start_blocking(config).unwrap()
    };
    let nodes: Vec<Node> = members.iter().map(start).collect();
    let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writers: Vec<_> = nodes
        .iter()
        .map(|node| {
            let node = node.with_timeout(Duration::from_secs(60));
            let (stop, written) = (Arc::clone(&stop), Arc::clone(&written));
            thread::spawn(move || {
                let mut sums = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    sums.push(block_on(node.bucket("default").increment("sum", 1)).unwrap());
                    written.fetch_add(1, Ordering::Relaxed);
                }
                sums
            })
        })
        .collect();
    for round in 1..=12 {
        // At first there may be no leader to ask.
        let _ = block_on(nodes[round % 3].transfer(&members[round % 3].0));
        while written.load(Ordering::Relaxed) < round as u64 * 20 {
            thread::yield_now();
        }
    }
    stop.store(true, Ordering::Relaxed);
    let sums: Vec<i64> = writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect();
    let last = block_on(nodes[0].bucket("default").get("sum", LIN)).unwrap().unwrap();
    assert_eq!(last.value, sums.len().to_string(), "a write was lost, or applied twice");
    assert_eq!(sums.iter().collect::<BTreeSet<_>>().len(), sums.len(), "two writes have the same answer");
    assert!(last.version > Version(0));
}

#[test]
fn a_watch_returns_every_change_and_says_when_the_bucket_is_gone() {
    let text = |change: Change| match change.kind {
        ChangeKind::Put(entry) => pairs(&[entry]),
        ChangeKind::Delete(key) => format!("-{}", key.escape_ascii()),
        other => format!("{other:?}"),
    };
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        let fruits = db.bucket("fruits");
        assert_eq!(fruits.watch(Watch::all()).await.err(), Some(Error::BucketNotFound("fruits".into())));
        db.create_bucket("fruits").await.unwrap();
        assert!(matches!(fruits.watch(Watch::range("b".."a")).await, Err(Error::InvalidArgument(_))));
        let mut all = fruits.watch(Watch::all()).await.unwrap();
        let mut apple = fruits.watch(Watch::key("apple").with_previous(true)).await.unwrap();
        let first = fruits.put("apple", "red").await.unwrap();
        let second = fruits.set_many([("apple", "green"), ("apple2", "blue")]).await.unwrap();
        fruits.delete("apple2").await.unwrap();

        assert_eq!(text(apple.next().await.unwrap()), "apple=red");
        let change = apple.next().await.unwrap();
        assert_eq!(
            (change.version, pairs(&change.previous.into_iter().collect::<Vec<_>>())),
            (second, "apple=red".into())
        );

        assert_eq!(text(all.next().await.unwrap()), "apple=red");
        assert_eq!(all.version(), first);
        assert_eq!(text(all.next().await.unwrap()), "apple=green");
        assert_eq!(all.version(), first, "only a part of the second version was returned");
        let mut again = fruits.watch(Watch::all().from(Version(all.version().0 + 1))).await.unwrap();
        for changes in [&mut again, &mut all] {
            while text(changes.next().await.unwrap()) != "-apple2" {}
        }
        assert_eq!(all.version(), again.version());

        db.drop_bucket("fruits").await.unwrap();
        assert_eq!(all.next().await.unwrap().kind, ChangeKind::Drop);
        for _ in 0..2 {
            assert_eq!(all.next().await.err(), Some(Error::BucketNotFound("fruits".into())));
        }
        db.close().await.unwrap();
    });
}

#[test]
fn an_endlessly_nested_transaction_is_refused() {
    use drey_node::transaction::{Transaction, TransactionOp};
    let nest = |inner, _| Transaction::new(Vec::new(), vec![TransactionOp::Transaction(inner)], Vec::new());
    let nested = (0..200_000).fold(Transaction::new(Vec::new(), Vec::new(), Vec::new()), nest);
    let db = Node::start_blocking(Config::in_memory()).unwrap();
    let error = block_on(db.bucket("default").transaction(nested)).unwrap_err();
    assert!(error.to_string().contains("nested more than"), "{error}");
}

#[test]
fn a_watch_continues_after_the_version_of_a_scan() {
    block_on(async {
        let db = Node::start(Config::in_memory()).await.unwrap();
        db.create_bucket("flags").await.unwrap();
        let bucket = db.bucket("flags");
        // The scan has several pages.
        bucket.set_many((0..3_000).map(|number| (format!("k{number:04}"), "old"))).await.unwrap();
        for (prefix, count) in [("k", 3_000), ("none", 0)] {
            let last = bucket.put("other", "").await.unwrap();
            let mut scan = bucket.scan(Scan::prefix(prefix));
            assert_eq!(scan.version().await, Ok(last));
            let written = bucket.put(format!("{prefix}z"), "new").await.unwrap();
            let mut found = 0;
            while let Some(entry) = scan.next().await {
                assert_eq!(entry.unwrap().value, "old");
                found += 1;
            }
            assert_eq!((found, scan.version().await), (count, Ok(last)));
            let mut changes = bucket.watch(Watch::prefix(prefix).from(last.next())).await.unwrap();
            assert_eq!(changes.next().await.unwrap().version, written);
        }

        // A scan that fails has no version, and must not look empty after that question.
        let missing = Error::BucketNotFound("none".into());
        let mut scan = db.bucket("none").scan(Scan::all());
        assert_eq!(scan.version().await, Err(missing.clone()));
        assert_eq!(scan.next().await, Some(Err(missing.clone())));
        assert_eq!(scan.next().await, None);
        assert_eq!(scan.version().await, Err(missing));
        db.close().await.unwrap();
    });
}
