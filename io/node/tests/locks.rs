//! The locks and elections of an embedded node, which are also those of the client library.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use drey_node::{Bucket, BucketOptions, Condition, Config, Error, Lock, LockRequest, Node, Read, Watch, block_on};
use futures_lite::future::{poll_once, zip};

const HOUR: Duration = Duration::from_secs(3_600);
const QUEUE: &str = "job\0waiter/";

fn start() -> (Node, Bucket) {
    let node = block_on(Node::start(Config::in_memory())).unwrap();
    let bucket = node.bucket("default");
    (node, bucket)
}

fn take(request: LockRequest) -> Lock {
    block_on(request.acquire()).unwrap().unwrap()
}

async fn await_waiters(bucket: &Bucket, count: usize) {
    let mut changes = bucket.watch(Watch::prefix(QUEUE)).await.unwrap();
    while bucket.get_prefix(QUEUE, Read::Linearizable).await.unwrap().len() != count {
        changes.next().await.unwrap();
    }
}

#[test]
fn waiters_get_the_lock_in_order_and_before_a_holder_that_asks_again() {
    const WAITERS: usize = 20;
    let (_node, bucket) = start();
    let turns = Mutex::new(Vec::new());
    let take_turn = |number| {
        let lock = take(bucket.lock("job"));
        turns.lock().unwrap().push((number, lock.version()));
        assert_eq!(block_on(lock.release()), Ok(true));
    };
    let first = take(bucket.lock("job"));
    thread::scope(|scope| {
        for number in 0..WAITERS {
            scope.spawn(move || take_turn(number));
            block_on(await_waiters(&bucket, number + 1));
        }
        assert_eq!(block_on(first.release()), Ok(true));
        take_turn(WAITERS);
    });
    let (numbers, tokens): (Vec<_>, Vec<_>) = turns.into_inner().unwrap().into_iter().unzip();
    assert_eq!(numbers, Vec::from_iter(0..=WAITERS));
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    assert_eq!(block_on(bucket.get_prefix("", Read::Linearizable)), Ok(Vec::new()));
}

#[test]
fn a_dead_waiter_holds_up_the_others_only_until_its_place_expires() {
    let (_node, bucket) = start();
    let place = format!("{QUEUE}{:020}-{:016x}", 0, 0);
    block_on(bucket.put_with_ttl(&place, "", Duration::from_secs(20))).unwrap();
    assert!(block_on(bucket.lock("job").wait(Duration::ZERO).acquire()).unwrap().is_none());
    let expire = async {
        await_waiters(&bucket, 2).await;
        bucket.expire(&place, Some(Duration::from_millis(1))).await.unwrap();
    };
    assert!(block_on(zip(bucket.lock("job").acquire(), expire)).0.unwrap().is_some());
}

#[test]
fn places_that_a_copy_has_made_permanent_are_removed() {
    let (_node, bucket) = start();
    let place = |ticket: u64| format!("{QUEUE}{ticket:020}-{:016x}", 0);
    block_on(bucket.put(place(1), "")).unwrap();
    block_on(bucket.put_with_ttl(place(2), "", HOUR)).unwrap();
    let _held = take(bucket.lock("job").wait(Duration::ZERO));
    assert_eq!(block_on(bucket.get_prefix(QUEUE, Read::Linearizable)), Ok(Vec::new()));
}

/// The holder could not renew its lock in a full bucket, and an eviction could remove it.
#[test]
fn waiters_do_not_fill_a_nearly_full_bucket() {
    let (node, _) = start();
    let options = BucketOptions { max_bytes: Some(4_096), ..BucketOptions::default() };
    block_on(node.create_bucket_with("jobs", options)).unwrap();
    let bucket = node.bucket("jobs");
    block_on(bucket.put("data", [0; 4_050])).unwrap();
    let mut places = block_on(bucket.watch(Watch::prefix(QUEUE))).unwrap();
    let held = take(bucket.lock("job"));
    assert!(block_on(bucket.lock("job").wait(Duration::from_millis(100)).acquire()).unwrap().is_none());
    assert!(block_on(zip(bucket.lock("job").acquire(), held.release())).0.unwrap().is_some());
    block_on(bucket.delete_all()).unwrap();
    assert_eq!(block_on(places.next()).unwrap().kind, drey_node::ChangeKind::Clear);
}

#[test]
fn a_waiter_that_gives_up_leaves_the_queue() {
    let (_node, bucket) = start();
    let _held = take(bucket.lock("job"));
    let is_empty = || block_on(bucket.get_prefix(QUEUE, Read::Linearizable)).unwrap().is_empty();

    assert!(block_on(bucket.lock("job").wait(Duration::from_millis(50)).acquire()).unwrap().is_none());
    assert!(is_empty());
    assert!(block_on(bucket.lock("job").acquire_until(await_waiters(&bucket, 1))).unwrap().is_none());
    assert!(is_empty());

    let mut changes = block_on(bucket.watch(Watch::prefix(QUEUE))).unwrap();
    let mut dropped = Box::pin(bucket.lock("job").acquire());
    assert!(block_on(poll_once(&mut dropped)).is_none());
    block_on(await_waiters(&bucket, 1));
    drop(dropped);
    let mut kinds = std::iter::repeat_with(|| block_on(changes.next()).unwrap().kind);
    let removal = kinds.find(|kind| !matches!(kind, drey_node::ChangeKind::Put(_))).unwrap();
    assert!(matches!(removal, drey_node::ChangeKind::Delete(_)), "{removal:?}");
}

#[test]
fn a_waiter_whose_place_was_lost_gets_the_same_one_again() {
    let (_node, bucket) = start();
    let held = take(bucket.lock("job"));
    let lose_place = async {
        let place = async || bucket.get_prefix(QUEUE, Read::Linearizable).await.unwrap().remove(0).key;
        await_waiters(&bucket, 1).await;
        let before = place().await;
        bucket.delete(&before).await.unwrap();
        await_waiters(&bucket, 1).await;
        assert_eq!(place().await, before);
        held.release().await.unwrap();
    };
    let waiter = bucket.lock("job").time_to_live(Duration::from_secs(3)).acquire();
    assert!(block_on(zip(waiter, lose_place)).0.unwrap().is_some());
}

/// Clients of earlier releases only create and delete the key.
#[test]
fn a_client_that_ignores_the_queue_is_excluded_and_excludes() {
    let (_node, bucket) = start();
    let create = || bucket.put_if("job", "earlier", Condition::Exists(false));
    let earlier = block_on(create()).unwrap();
    let release = async {
        await_waiters(&bucket, 1).await;
        assert!(bucket.delete_if("job", Condition::VersionIs(earlier.version)).await.unwrap().applied);
    };
    let lock = block_on(zip(bucket.lock("job").acquire(), release)).0.unwrap().unwrap();
    assert!(lock.version() > earlier.version);
    assert!(!block_on(create()).unwrap().applied);
}

#[test]
fn a_key_that_is_too_long_for_a_queue_is_still_a_lock() {
    let (_node, bucket) = start();
    for length in [4_051, 4_052, 4_053, 4_096] {
        let key = "k".repeat(length);
        let expiring = block_on(bucket.put_with_ttl(&key, "", Duration::from_millis(300))).unwrap();
        assert!(take(bucket.lock(&key)).version() > expiring);
    }
    assert!(matches!(block_on(bucket.lock("k".repeat(4_097)).acquire()), Err(Error::InvalidArgument(_))));
}

#[test]
fn a_waiter_learns_that_its_bucket_was_dropped() {
    let (node, _) = start();
    block_on(node.create_bucket_with("jobs", BucketOptions::default())).unwrap();
    let bucket = node.bucket("jobs");
    let _held = take(bucket.lock("job"));
    let drop_bucket = async {
        await_waiters(&bucket, 1).await;
        node.drop_bucket("jobs").await.unwrap();
    };
    let result = block_on(zip(bucket.lock("job").acquire(), drop_bucket)).0;
    assert_eq!(result.unwrap_err(), Error::BucketNotFound("jobs".into()));
}

#[test]
fn a_lock_is_lost_when_its_key_changes_or_its_node_stops() {
    let (node, bucket) = start();
    let [changed, stopped] = ["a", "b"].map(|key| take(bucket.lock(key).time_to_live(Duration::from_secs(3))));
    block_on(bucket.put("a", "taken")).unwrap();
    block_on(changed.lost());
    assert_eq!(block_on(changed.release()), Ok(false));
    assert_eq!(block_on(bucket.get("a", Read::Linearizable)).unwrap().unwrap().value, "taken");
    block_on(node.close()).unwrap();
    block_on(stopped.lost());
    assert!(!stopped.is_held());
}

#[test]
fn an_observer_sees_each_leader_once() {
    let (_node, bucket) = start();
    let election = bucket.election("job").time_to_live(HOUR);
    let mut leaders = election.observe();
    block_on(async {
        assert_eq!(leaders.next().await, Ok(None));
        let first = election.campaign("first").await.unwrap();
        assert_eq!(election.observe().next().await, Ok(Some("first".into())));
        first.release().await.unwrap();
        let _second = election.campaign("second").await.unwrap();
        // A renewal writes the same value again.
        bucket.put("job", "second").await.unwrap();
        bucket.delete_all().await.unwrap();
        for expected in [Some("first"), None, Some("second"), None] {
            assert_eq!(leaders.next().await, Ok(expected.map(Into::into)));
        }
    });
}
