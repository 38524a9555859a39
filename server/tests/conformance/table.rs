//! The requests that are sent through every interface, in order. A new operation needs a row here.

use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::{DELETE_STEP_KEYS_MAX, KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::{Key, KeyRange};
use drey_core::operation::{BatchOp, Condition};
use drey_node::BucketOptions;

/// The bucket that exists before the first row.
pub(super) const FRUITS: &str = "fruits";

/// In a condition, the current version of the key, which is only known during a run.
pub(super) const CURRENT: Version = Version(u64::MAX);

/// In a condition, a version that no key has.
const OUTDATED: Version = Version(1);

/// Times to live are compared in whole hours, so that slow tests do not fail.
pub(super) const HOUR_MS: u64 = 3_600_000;

/// A request, independent of any protocol. Keys are not validated.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Get(Bytes),
    GetMany(Vec<Bytes>),
    Scan {
        range: Range,
        limit: u64,
        reverse: bool,
        keys_only: bool,
    },
    Put {
        key: Bytes,
        value: Bytes,
        ttl_ms: Option<u64>,
        condition: Option<Condition>,
        return_previous: bool,
    },
    Delete {
        key: Bytes,
        condition: Option<Condition>,
        return_previous: bool,
    },
    Expire {
        key: Bytes,
        ttl_ms: Option<u64>,
        condition: Option<Condition>,
    },
    DeleteRange {
        range: Range,
        return_keys: bool,
        in_steps: bool,
    },
    Batch(Vec<BatchOp>),
    Txn {
        compare: Vec<(Key, Condition)>,
        success: Vec<BatchOp>,
        failure: Vec<BatchOp>,
    },
    CreateBucket(BucketOptions),
    DropBucket,
    DescribeBucket,
    /// Lists the buckets whose names begin with the bucket name of the row.
    ListBuckets,
}

/// A range of keys, in the forms that protocols offer.
#[derive(Clone, Debug)]
pub(super) enum Range {
    All,
    Prefix(&'static str),
    Between(&'static str, &'static str),
}

impl Range {
    /// Returns the range as two bounds, which may be in the wrong order.
    pub(super) fn bounds(&self) -> KeyRange {
        match *self {
            Range::All => KeyRange::default(),
            Range::Prefix(prefix) => KeyRange::prefix(prefix.into()).unwrap(),
            Range::Between(start, end) => KeyRange { start: Some(start.into()), end: Some(end.into()) },
        }
    }
}

impl Request {
    /// Adds a condition to a write.
    fn when(mut self, wanted: Condition) -> Request {
        match &mut self {
            Request::Put { condition, .. } | Request::Delete { condition, .. } | Request::Expire { condition, .. } => {
                *condition = Some(wanted);
            }
            _ => panic!("{self:?} has no condition"),
        }
        self
    }

    /// Requests the previous entry, or the deleted keys.
    fn returning(mut self) -> Request {
        match &mut self {
            Request::Put { return_previous, .. } | Request::Delete { return_previous, .. } => *return_previous = true,
            Request::DeleteRange { return_keys, .. } => *return_keys = true,
            _ => panic!("{self:?} cannot return previous data"),
        }
        self
    }

    /// Returns all conditions with their keys.
    pub(super) fn conditions_mut(&mut self) -> Vec<(Bytes, &mut Condition)> {
        match self {
            Request::Put { key, condition, .. }
            | Request::Delete { key, condition, .. }
            | Request::Expire { key, condition, .. } => {
                condition.iter_mut().map(|condition| (key.clone(), condition)).collect()
            }
            Request::Txn { compare, .. } => {
                compare.iter_mut().map(|(key, condition)| (key.as_bytes().clone(), condition)).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn get(key: impl Into<Bytes>) -> Request {
    Request::Get(key.into())
}

fn get_many<const N: usize>(keys: [&'static str; N]) -> Request {
    Request::GetMany(keys.map(Bytes::from).to_vec())
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Request {
    Request::Put { key: key.into(), value: value.into(), ttl_ms: None, condition: None, return_previous: false }
}

fn put_for(ttl_ms: u64, key: &'static str, value: &'static str) -> Request {
    let (key, value) = (key.into(), value.into());
    Request::Put { key, value, ttl_ms: Some(ttl_ms), condition: None, return_previous: false }
}

fn delete(key: impl Into<Bytes>) -> Request {
    Request::Delete { key: key.into(), condition: None, return_previous: false }
}

fn expire(key: &'static str, ttl_ms: Option<u64>) -> Request {
    Request::Expire { key: key.into(), ttl_ms, condition: None }
}

fn delete_range(range: Range) -> Request {
    Request::DeleteRange { range, return_keys: false, in_steps: false }
}

fn delete_in_steps(range: Range) -> Request {
    Request::DeleteRange { range, return_keys: false, in_steps: true }
}

fn scan(range: Range) -> Request {
    Request::Scan { range, limit: 0, reverse: false, keys_only: false }
}

fn scan_keys(range: Range) -> Request {
    Request::Scan { range, limit: 0, reverse: false, keys_only: true }
}

fn scan_some(range: Range, limit: u64, reverse: bool) -> Request {
    Request::Scan { range, limit, reverse, keys_only: false }
}

fn create() -> Request {
    Request::CreateBucket(BucketOptions::default())
}

/// Constructors for the operations of a batch.
mod op {
    use super::{BatchOp, Bytes, Key, Range};

    fn key(key: impl Into<Bytes>) -> Key {
        Key::new(key).unwrap()
    }

    pub(super) fn put(name: impl Into<Bytes>, value: &'static str) -> BatchOp {
        BatchOp::Put { key: key(name), value: value.into(), ttl_ms: None }
    }

    pub(super) fn put_for(ttl_ms: u64, name: &'static str, value: &'static str) -> BatchOp {
        BatchOp::Put { key: key(name), value: value.into(), ttl_ms: Some(ttl_ms) }
    }

    pub(super) fn replace(name: &'static str, value: &'static str) -> BatchOp {
        BatchOp::Replace { key: key(name), value: value.into() }
    }

    pub(super) fn delete(name: &'static str) -> BatchOp {
        BatchOp::Delete { key: key(name) }
    }

    pub(super) fn get(name: &'static str) -> BatchOp {
        BatchOp::Get { key: key(name) }
    }

    pub(super) fn increment(name: &'static str, by: i64) -> BatchOp {
        BatchOp::Increment { key: key(name), by }
    }

    pub(super) fn append(name: &'static str, value: impl Into<Bytes>) -> BatchOp {
        BatchOp::Append { key: key(name), value: value.into() }
    }

    pub(super) fn expire(name: &'static str, ttl_ms: Option<u64>) -> BatchOp {
        BatchOp::Expire { key: key(name), ttl_ms }
    }

    pub(super) fn delete_range(range: &Range, return_keys: bool) -> BatchOp {
        BatchOp::DeleteRange { range: range.bounds(), return_keys }
    }
}

/// Writes `apple` if the first condition holds for `apple` and the second one for `pear`.
fn txn(apple: Condition, pear: Condition) -> Request {
    let key = |name: &'static str| Key::new(name).unwrap();
    Request::Txn {
        compare: vec![(key("apple"), apple), (key("pear"), pear)],
        success: vec![op::get("apple"), op::put("apple", "compared"), op::increment("successes", 1)],
        failure: vec![op::get("pear"), op::delete("none")],
    }
}

/// Writes more keys than one step of a range deletion deletes.
fn put_many() -> (&'static str, Request) {
    (FRUITS, Request::Batch((0..=DELETE_STEP_KEYS_MAX).map(|key| op::put(format!("many{key:05}"), "")).collect()))
}

/// Returns all rows: a bucket, and a request for it. Every run adds its own prefix to the buckets.
pub(super) fn rows() -> Vec<(&'static str, Request)> {
    use Condition::{Exists, ValueIs, VersionIs};
    use Range::{All, Between, Prefix};

    let one_key = [
        (FRUITS, get("apple")),
        (FRUITS, put("apple", "red")),
        (FRUITS, get("apple")),
        (FRUITS, put("apple", "green").returning()),
        (FRUITS, put("new", "").returning()),
        (FRUITS, get("new")),
        (FRUITS, put(&b"a/ %\xff\0"[..], &b"\xff\r\n\0"[..])),
        (FRUITS, get(&b"a/ %\xff\0"[..])),
        (FRUITS, delete("new").returning()),
        (FRUITS, delete("new").returning()),
        (FRUITS, delete(&b"a/ %\xff\0"[..])),
        (FRUITS, delete("none")),
    ];
    let conditions = [
        (FRUITS, put("apple", "no").when(Exists(false))),
        (FRUITS, put("apple", "yes").when(Exists(true))),
        (FRUITS, put("pear", "no").when(Exists(true))),
        (FRUITS, put("pear", "yes").when(Exists(false))),
        (FRUITS, put("apple", "no").when(VersionIs(OUTDATED))),
        (FRUITS, put("apple", "newer").when(VersionIs(CURRENT))),
        (FRUITS, put("apple", "no").when(VersionIs(Version(0)))),
        (FRUITS, put("apple", "no").when(ValueIs("other".into())).returning()),
        (FRUITS, put("apple", "newest").when(ValueIs("newer".into())).returning()),
        (FRUITS, expire("apple", Some(HOUR_MS)).when(VersionIs(OUTDATED))),
        (FRUITS, expire("apple", Some(HOUR_MS)).when(VersionIs(CURRENT))),
        (FRUITS, expire("none", Some(HOUR_MS)).when(Exists(true))),
        (FRUITS, get("apple")),
        (FRUITS, delete("apple").when(VersionIs(OUTDATED))),
        (FRUITS, delete("apple").when(ValueIs("newer".into())).returning()),
        (FRUITS, delete("none").when(Exists(true))),
        (FRUITS, delete("apple").when(VersionIs(CURRENT))),
        (FRUITS, get_many(["pear", "apple", "pear"])),
    ];
    let times_to_live = [
        (FRUITS, put_for(HOUR_MS, "session", "1")),
        (FRUITS, get("session")),
        (FRUITS, expire("session", Some(3 * HOUR_MS))),
        (FRUITS, get("session")),
        (FRUITS, expire("session", None)),
        (FRUITS, get("session")),
        (FRUITS, expire("none", Some(HOUR_MS))),
        (FRUITS, expire("none", None)),
        (FRUITS, put_for(TTL_MS_MAX, "session", "2")),
        (FRUITS, put("session", "without")),
        (FRUITS, get("session")),
    ];
    let batches = [
        (FRUITS, Request::Batch(vec![op::increment("count", 41)])),
        (FRUITS, Request::Batch(vec![op::increment("count", -83)])),
        (FRUITS, Request::Batch(vec![op::append("session", "!")])),
        (FRUITS, Request::Batch(vec![op::append("log", "line")])),
        (
            FRUITS,
            Request::Batch(vec![op::put_for(2 * HOUR_MS, "kept", "1"), op::replace("kept", "2"), op::get("kept")]),
        ),
        (FRUITS, Request::Batch(vec![op::increment("kept", 1), op::append("kept", "0"), op::get("kept")])),
        (FRUITS, Request::Batch(vec![op::expire("kept", Some(HOUR_MS)), op::expire("none", Some(HOUR_MS))])),
        (FRUITS, Request::Batch(vec![op::delete("log"), op::delete("log"), op::get("log")])),
        (FRUITS, Request::Batch(vec![op::expire("kept", None), op::delete_range(&Prefix("k"), true)])),
        (FRUITS, Request::Batch(vec![op::delete_range(&Between("a", "b"), false), op::put("apple", "red")])),
        // The batch fails, and none of its operations is applied.
        (FRUITS, Request::Batch(vec![op::put("apple", "lost"), op::increment("apple", 1)])),
        (FRUITS, get_many(["apple", "count", "kept", "log", "session"])),
    ];
    let transactions = [
        (FRUITS, txn(Exists(true), ValueIs("yes".into()))),
        (FRUITS, txn(Exists(true), ValueIs("no".into()))),
        (FRUITS, txn(VersionIs(CURRENT), VersionIs(CURRENT))),
        (FRUITS, txn(VersionIs(CURRENT), VersionIs(OUTDATED))),
        (FRUITS, get_many(["apple", "successes"])),
    ];
    let scans = [
        (FRUITS, scan(All)),
        (FRUITS, scan(Prefix("s"))),
        (FRUITS, scan(Between("b", "q"))),
        (FRUITS, scan(Between("b", "b"))),
        (FRUITS, scan_keys(All)),
        (FRUITS, scan_some(All, 2, false)),
        (FRUITS, scan_some(All, 3, true)),
        (FRUITS, scan_some(Prefix("s"), 2, true)),
        (FRUITS, scan_some(All, 0, true)),
    ];
    let ranges = [
        (FRUITS, delete_range(Between("apple", "count")).returning()),
        (FRUITS, delete_range(Prefix("none"))),
        (FRUITS, scan_keys(All)),
    ];
    let large_ranges = [
        put_many(),
        (FRUITS, scan_keys(Prefix("many"))),
        (FRUITS, delete_range(Prefix("many"))),
        put_many(),
        (FRUITS, delete_in_steps(Prefix("many"))),
        (FRUITS, delete_in_steps(Prefix("many"))),
        (FRUITS, delete_range(All).returning()),
        (FRUITS, put("last", "one")),
        (FRUITS, delete_range(All)),
        (FRUITS, delete_range(All)),
        (FRUITS, scan(All)),
        (FRUITS, put("first", "one")),
        (FRUITS, Request::DescribeBucket),
    ];
    let buckets = [
        (FRUITS, create()),
        (FRUITS, Request::CreateBucket(BucketOptions { if_not_exists: true, ..BucketOptions::default() })),
        ("short", Request::CreateBucket(BucketOptions { default_ttl_ms: Some(HOUR_MS), ..BucketOptions::default() })),
        ("short", put("a", "expires")),
        ("short", put_for(2 * HOUR_MS, "b", "later")),
        ("short", Request::Batch(vec![op::increment("c", 1)])),
        ("short", expire("a", None)),
        ("short", scan(All)),
        ("small", Request::CreateBucket(BucketOptions { max_bytes: Some(22), ..BucketOptions::default() })),
        ("small", put("key", "larger")),
        ("small", put("key", "larger than allowed, as it never fits")),
        ("small", put("key", "as large as allowed")),
        ("small", put("key", "quota exceeded")),
        ("small", delete("key")),
        ("small", Request::DescribeBucket),
        ("s", Request::ListBuckets),
        ("", Request::ListBuckets),
        ("small", Request::DropBucket),
        ("small", Request::DropBucket),
        ("small", create()),
        ("small", scan(All)),
        ("small", Request::DropBucket),
        ("short", Request::DropBucket),
        ("none", Request::ListBuckets),
    ];
    let missing_buckets = [
        ("missing", get("a")),
        ("missing", get_many(["a", "b"])),
        ("missing", put("a", "b")),
        ("missing", delete("a")),
        ("missing", expire("a", Some(HOUR_MS))),
        ("missing", delete_range(Prefix("a"))),
        ("missing", delete_range(All)),
        ("missing", Request::Batch(vec![op::put("a", "b")])),
        ("missing", txn(Exists(true), Exists(true))),
        ("missing", scan_keys(All)),
        ("missing", Request::DescribeBucket),
        ("missing", Request::DropBucket),
    ];
    let (too_long, too_large) = ("k".repeat(KEY_BYTES_MAX + 1), "v".repeat(VALUE_BYTES_MAX + 1));
    let refused = [
        (FRUITS, get("")),
        (FRUITS, put("", "no key")),
        (FRUITS, delete("")),
        (FRUITS, get_many(["a", ""])),
        (FRUITS, get(too_long.clone())),
        (FRUITS, put(too_long.clone(), "no")),
        (FRUITS, delete(too_long)),
        (FRUITS, put("large", too_large.clone())),
        (FRUITS, put("large", too_large[1..].to_owned())),
        (FRUITS, Request::Batch(vec![op::append("large", "v")])),
        (FRUITS, delete("large")),
        (FRUITS, put_for(0, "a", "no time")),
        (FRUITS, put_for(TTL_MS_MAX + 1, "a", "too much time")),
        (FRUITS, scan(Between("b", "a"))),
        (FRUITS, delete_range(Between("b", "a"))),
        (FRUITS, put("text", "four")),
        (FRUITS, Request::Batch(vec![op::increment("text", 1)])),
        (FRUITS, put("max", i64::MAX.to_string())),
        (FRUITS, Request::Batch(vec![op::increment("max", 1)])),
        (FRUITS, get_many(["text", "max"])),
        ("bad name", get("a")),
        ("bad name", put("a", "b")),
        ("bad name", create()),
        ("bad name", Request::DescribeBucket),
        ("bad name", Request::DropBucket),
    ];
    let rows = one_key.into_iter().chain(conditions).chain(times_to_live).chain(batches).chain(transactions);
    let rows = rows.chain(scans).chain(ranges).chain(large_ranges);
    rows.chain(buckets).chain(missing_buckets).chain(refused).collect()
}
