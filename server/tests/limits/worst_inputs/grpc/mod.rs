//! The worst inputs of the calls in `server/proto/`, and the data that they and those of REST meet.

mod cluster;

use std::collections::BTreeSet;
use std::iter::repeat_n;

use bytes::Bytes;
use drey_client::proto::{self, *};
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::small_limits::{BATCH_OPS_MAX, VALUE_BYTES_MAX};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use self::cluster::cluster;
use super::{Cost, Input, MIB, Target, walk};

/// The keys `large/N` have 1 MiB each. Together, they are more than a call may hold.
pub(super) const LARGE_KEYS: usize = 72;
/// The keys `small/N` have one byte each.
pub(super) const SMALL_KEYS: usize = 17_000;
/// The key `large/0` of the bucket with history has so many versions of 1 MiB.
const VERSIONS: usize = 24;
/// Nearly the largest request.
pub(super) const REQUEST_BYTES: usize = 4_000_000;
/// The whole response is read.
pub(super) const ALL: usize = usize::MAX;

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_call_withstands_its_worst_inputs() {
    walk(|_| rows(), store, inputs);
}

/// Returns the calls of all services, as `package.Service/Method`.
fn rows() -> BTreeSet<String> {
    let mut rows = BTreeSet::new();
    let entries = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/proto")).unwrap();
    for file in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        let text = std::fs::read_to_string(file).unwrap();
        let (mut package, mut service) = ("", "");
        for line in text.lines() {
            match line.trim().split([' ', '(', ';']).collect::<Vec<_>>()[..] {
                ["package", name, ..] => package = name,
                ["service", name, ..] => service = name,
                ["rpc", name, ..] => _ = rows.insert(format!("{package}.{service}/{name}")),
                _ => {}
            }
        }
    }
    rows
}

pub(super) fn store(target: &Target) {
    let create = |name, history_ms| {
        let request = CreateBucketRequest { name, history_ms, if_not_exists: true, ..Default::default() };
        write(target, "Buckets/Create", request);
    };
    create(target.bucket.clone(), None);
    create(target.history_bucket(), Some(3_600_000));
    store_large(target, "large");
    store_small(target, "small");
    write(target, "Kv/Batch", batch(target, [put("growing".to_owned(), filled(900_000))]));
    for _ in 0..VERSIONS {
        let request = batch(target, [put("large/0".to_owned(), filled(1 << 20))]);
        write(target, "Kv/Batch", BatchRequest { bucket: target.history_bucket(), ..request });
    }
    write(target, "Kv/Load", load(target, "list", "list", vec![Element { strings: vec![filled(100)] }; 4_000]));
}

pub(super) fn store_large(target: &Target, name: &str) {
    for number in 0..LARGE_KEYS {
        write(target, "Kv/Batch", batch(target, [put(format!("{name}/{number}"), filled(1 << 20))]));
    }
}

pub(super) fn store_small(target: &Target, name: &str) {
    let puts = (0..SMALL_KEYS).map(|number| put(format!("{name}/{number}"), filled(1)));
    write(target, "Kv/Batch", batch(target, puts));
}

fn write(target: &Target, method: &str, request: impl Message) {
    target.grpc(&format!("/drey.v1.{method}"), &[request.encode_to_vec()], ALL).expect_served();
}

pub(super) fn filled(bytes: usize) -> Bytes {
    vec![b'x'; bytes].into()
}

/// Returns a text that fills a request, and grows if it is escaped.
pub(super) fn endless() -> String {
    "\u{1}".repeat(REQUEST_BYTES)
}

/// Encodes a field with bytes or a message.
pub(super) fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut encoded);
    encode_varint(content.len() as u64, &mut encoded);
    encoded.extend_from_slice(content);
    encoded
}

/// Returns as many empty elements of a list as fit into a request.
pub(super) fn empty_elements(number: u32) -> Vec<u8> {
    field(number, b"").repeat(REQUEST_BYTES / 2)
}

/// Returns groups inside each other, which any message can have as an unknown field.
pub(super) fn nested_groups() -> Vec<u8> {
    let mut start = Vec::new();
    encode_key(1_000, WireType::StartGroup, &mut start);
    start.repeat(2_000)
}

fn put(key: String, value: Bytes) -> op::Op {
    op::Op::Put(PutOp { key: key.into(), value, ..Default::default() })
}

fn ops(ops: impl IntoIterator<Item = op::Op>) -> Vec<Op> {
    ops.into_iter().map(|op| Op { op: Some(op) }).collect()
}

fn batch(target: &Target, list: impl IntoIterator<Item = op::Op>) -> BatchRequest {
    BatchRequest { bucket: target.bucket.clone(), ops: ops(list), id: None }
}

fn load(target: &Target, key: &'static str, kind: &str, elements: Vec<Element>) -> LoadRequest {
    let collection = proto::Collection { r#type: kind.to_owned(), size: elements.len() as u64, ..Default::default() };
    let entry = Entry { key: key.into(), collection: Some(collection), ..Default::default() };
    let part = CollectionPart { entry: Some(entry), elements, ..Default::default() };
    LoadRequest { bucket: target.bucket.clone(), parts: vec![part], id: None }
}

fn prefix(prefix: &'static str) -> Option<KeyRange> {
    Some(KeyRange { prefix: Some(prefix.into()), ..Default::default() })
}

/// Returns the longest list of keys, in which all large ones come again and again.
fn large_keys() -> impl Iterator<Item = Bytes> {
    (0..BATCH_OPS_MAX).map(|number| format!("large/{}", number % LARGE_KEYS).into())
}

/// An input of drey's own services, with one message.
fn call<Q: Message>(method: &str, what: &str, request: impl Fn(&Target) -> Q + Sync + 'static) -> Input {
    raw(&format!("drey.v1.{method}"), what, ALL, move |target| vec![request(target).encode_to_vec()])
}

fn raw(
    row: &str,
    what: &str,
    enough_bytes: usize,
    messages: impl Fn(&Target) -> Vec<Vec<u8>> + Sync + 'static,
) -> Input {
    let path = format!("/{row}");
    Input::new(row, what, move |target| target.grpc(&path, &messages(target), enough_bytes))
}

pub(super) fn inputs() -> Vec<Input> {
    let own: Vec<Input> =
        [reads(), writes(), batches(), cluster(), others(), buckets()].into_iter().flatten().collect();
    let rows: BTreeSet<String> = own.iter().map(|input| input.row.clone()).collect();
    let nested = |row: &String| raw(row, "nested groups", ALL, |_| vec![nested_groups()]).refused("recursion limit");
    rows.iter().map(nested).chain(own).collect()
}

fn reads() -> Vec<Input> {
    let scan = |target: &Target| ScanRequest { bucket: target.bucket.clone(), limit: u64::MAX, ..Default::default() };
    let get_many = |bucket, keys| GetManyRequest { bucket, keys, ..Default::default() };
    vec![
        call("Kv/Get", "a large value", |target| GetRequest {
            bucket: target.bucket.clone(),
            key: "large/0".into(),
            ..Default::default()
        }),
        call("Kv/Get", "an endless bucket", |_| GetRequest { bucket: endless(), ..Default::default() })
            .refused("bucket"),
        call("Kv/GetMany", "large values", move |target| get_many(target.bucket.clone(), large_keys().collect()))
            .refused("ask for fewer keys")
            .within(Cost::LARGEST_REPLY),
        call("Kv/GetMany", "one large value in the past", move |target| GetManyRequest {
            at_version: Some(current_version(target)),
            ..get_many(target.history_bucket(), vec!["large/0".into(); BATCH_OPS_MAX])
        })
        .refused("ask for fewer keys")
        .within(Cost::LARGEST_REPLY),
        raw("drey.v1.Kv/GetMany", "empty keys", ALL, |_| vec![empty_elements(2)]).refused("other fields"),
        call("Kv/Scan", "everything", scan),
        call("Kv/Scan", "all elements", move |target| ScanRequest { elements: true, limit: 0, ..scan(target) }),
        call("Kv/Scan", "a count", move |target| ScanRequest { count_only: true, reverse: true, ..scan(target) }),
        call("Kv/Scan", "a pattern of stars", move |target| ScanRequest {
            glob: Some("*?".repeat(KEY_BYTES_MAX / 2).into()),
            ..scan(target)
        }),
        call("Kv/Scan", "an endless pattern", move |target| ScanRequest {
            glob: Some("[".repeat(REQUEST_BYTES).into()),
            ..scan(target)
        })
        .refused("pattern"),
        raw("drey.v1.Kv/Watch", "all large changes", VERSIONS << 20, |target| {
            let from_version = current_version(target) + 1 - VERSIONS as u64;
            let request =
                WatchRequest { bucket: target.history_bucket(), range: None, from_version, return_previous: true };
            vec![request.encode_to_vec()]
        }),
        call("Kv/KeyHistory", "all large versions", |target| KeyHistoryRequest {
            bucket: target.history_bucket(),
            key: "large/0".into(),
            limit: u64::MAX,
            ..Default::default()
        }),
        call("Kv/DescribeKey", "a large value", |target| drey_client::proto::DescribeKeyRequest {
            bucket: target.bucket.clone(),
            key: "large/0".into(),
            ..Default::default()
        }),
        call("Kv/FindVersion", "the earliest time", |target| FindVersionRequest {
            bucket: target.history_bucket(),
            at: Some(Moment { at: Some(moment::At::AgoMs(u64::MAX)) }),
            ..Default::default()
        })
        .refused("history"),
        raw("drey.v1.Kv/Pipeline", "many large values", ALL, |target| {
            let get = |key| GetRequest { bucket: target.bucket.clone(), key, ..Default::default() };
            let call =
                |key| PipelineRequest { call: Some(pipeline_request::Call::Get(get(key))), ..Default::default() };
            large_keys().take(LARGE_KEYS).map(|key| call(key).encode_to_vec()).collect()
        })
        // The replies that wait for the client may fill its own budget.
        .within(Cost { peak_bytes: 160 * MIB, ..Cost::MAX }),
        raw("drey.v1.Kv/Pipeline", "empty operations", ALL, |_| vec![field(6, &field(2, b"").repeat(8_000)); 100]),
    ]
}

/// Returns the version of the last change in the bucket with history.
pub(super) fn current_version(target: &Target) -> u64 {
    let found = target.fetch(&format!("GET /v1/buckets/{}/keys?keys_only=true", target.history_bucket()));
    let found: serde_json::Value = serde_json::from_str(&found).unwrap_or_default();
    found["entries"][0]["version"].as_u64().unwrap_or(VERSIONS as u64)
}

fn writes() -> Vec<Input> {
    let largest = |target: &Target| PutRequest {
        bucket: target.bucket.clone(),
        key: filled(KEY_BYTES_MAX),
        value: filled(VALUE_BYTES_MAX),
        return_previous: true,
        ..Default::default()
    };
    let delete_range = |range| {
        move |target: &Target| DeleteRangeRequest {
            bucket: target.bucket.clone(),
            range: prefix(range),
            return_keys: true,
            ..Default::default()
        }
    };
    vec![
        call("Kv/Put", "the largest key and value", largest),
        call("Kv/Put", "an endless value", move |target| PutRequest { value: filled(5 << 20), ..largest(target) })
            .refused("maximum"),
        call("Kv/Expire", "an endless time", |target| ExpireRequest {
            bucket: target.bucket.clone(),
            key: "large/0".into(),
            ttl_ms: Some(u64::MAX),
            ..Default::default()
        })
        .refused("time to live"),
        call("Kv/Delete", "the largest key and value", |target| DeleteRequest {
            bucket: target.bucket.clone(),
            key: filled(KEY_BYTES_MAX),
            condition: Some(Condition::value_is(filled(VALUE_BYTES_MAX))),
            return_previous: true,
            id: None,
        }),
        call("Kv/DeleteRange", "many keys", delete_range("gone/")).after(|target| store_small(target, "gone")),
        call("Kv/DeleteRange", "large values", delete_range("gone/")).after(|target| store_large(target, "gone")),
        call("Kv/OpenSession", "an endless bucket", |_| OpenSessionRequest { bucket: endless() }).refused("bucket"),
        raw("drey.v1.Kv/Load", "empty elements", ALL, |_| vec![field(2, &empty_elements(3))])
            .refused("elements and strings"),
        raw("drey.v1.Kv/Load", "empty strings", ALL, |_| vec![field(2, &field(3, &empty_elements(1)))])
            .refused("elements and strings"),
        call("Kv/Load", "one member again and again", |target| {
            load(target, "new", "set", vec![Element { strings: vec![Bytes::new()] }; 60_000])
        }),
    ]
}

fn batches() -> Vec<Input> {
    let expire = |key| op::Op::Expire(ExpireOp { key, ttl_ms: Some(1 << 40) });
    let append = op::Op::Append(AppendOp { key: "growing".into(), value: "x".into() });
    let range = |range| op::Op::DeleteRange(RangeOp { range: prefix(range), return_keys: true });
    let compare = |key| Compare { key, condition: Some(Condition::version_is(0)) };
    let txn = |target: &Target| TxnRequest { bucket: target.bucket.clone(), ..Default::default() };
    vec![
        call("Kv/Batch", "reads of large values", |target| batch(target, large_keys().map(op::Op::Get)))
            .refused("split it")
            .within(Cost::LARGEST_REPLY),
        call("Kv/Batch", "times to live of large values", move |target| batch(target, large_keys().map(expire)))
            .refused("stores more than"),
        call("Kv/Batch", "times to live of one large value", move |target| {
            batch(target, repeat_n(expire("large/0".into()), BATCH_OPS_MAX))
        })
        .refused("stores more than"),
        call("Kv/Batch", "appends to a large value", move |target| {
            batch(target, repeat_n(append.clone(), BATCH_OPS_MAX))
        })
        .refused("stores more than"),
        call("Kv/Batch", "many ranges", move |target| batch(target, repeat_n(range("small/1"), BATCH_OPS_MAX)))
            .refused("ranges"),
        raw("drey.v1.Kv/Batch", "empty operations", ALL, |_| vec![empty_elements(2)]).refused("other fields"),
        call("Kv/Txn", "comparisons of large values", move |target| TxnRequest {
            compare: large_keys().map(|key| Compare { key, condition: Some(Condition::exists(true)) }).collect(),
            ..txn(target)
        })
        .refused("compared keys"),
        call("Kv/Txn", "a put before large reads", move |target| TxnRequest {
            compare: vec![compare("large/0".into())],
            failure: ops([put("new".to_owned(), filled(1))].into_iter().chain(large_keys().take(99).map(op::Op::Get))),
            ..txn(target)
        })
        .refused("split it")
        .within(Cost::LARGEST_REPLY),
    ]
}

fn buckets() -> Vec<Input> {
    let import = |target: &Target| ImportRequest { bucket: format!("{}-import", target.bucket), ..Default::default() };
    vec![
        call("Buckets/Create", "an endless name", |_| CreateBucketRequest { name: endless(), ..Default::default() })
            .refused("bucket"),
        call("Buckets/Drop", "an endless name", |_| DropBucketRequest { name: endless(), ..Default::default() })
            .refused("bucket"),
        call("Buckets/List", "large buckets", |_| ListBucketsRequest::default()),
        call("Buckets/List", "an endless prefix", |_| ListBucketsRequest { prefix: endless() }),
        call("Buckets/Describe", "a large bucket", |target| DescribeBucketRequest { name: target.bucket.clone() }),
        call("Buckets/Update", "an endless name", |_| UpdateBucketRequest { name: endless(), ..Default::default() })
            .refused("name"),
        call("Buckets/Protect", "an endless name", |_| ProtectRequest { bucket: endless(), lift: false })
            .refused("name"),
        call("Buckets/LargestKeys", "a large bucket", |target| LargestKeysRequest {
            bucket: target.bucket.clone(),
            start: Bytes::new(),
            limit: u32::MAX,
        }),
        call("Buckets/SetHistory", "an endless time", |target| SetHistoryRequest {
            bucket: target.bucket.clone(),
            keep_ms: Some(u64::MAX),
            ..Default::default()
        })
        .refused("history"),
        call("Buckets/Compact", "the last version", |target| CompactRequest {
            bucket: target.history_bucket(),
            to: Some(Moment { at: Some(moment::At::Version(u64::MAX)) }),
            id: None,
        })
        .refused("version"),
        call("Buckets/Import", "empty keys", move |target| ImportRequest {
            step: import_request::Step::Keys.into(),
            keys: vec![Default::default(); 4 * BATCH_OPS_MAX - 9],
            ..import(target)
        })
        .refused("key"),
        raw("drey.v1.Buckets/Import", "empty leases", ALL, |_| vec![empty_elements(6)]).refused("other fields"),
        raw("drey.v1.Buckets/Replicate", "empty words", ALL, |_| vec![empty_elements(4)]).refused("other fields"),
        call("Buckets/Replicate", "empty commands", |target| drey_client::proto::ReplicateRequest {
            bucket: target.bucket.clone(),
            step: drey_client::proto::replicate_request::Step::Commands.into(),
            word_counts: vec![0; 900_000],
            ..Default::default()
        })
        .refused("commands"),
        raw("drey.v1.Buckets/PutWithFlags", "empty entries", ALL, |_| vec![empty_elements(2)]).refused("other fields"),
        call("Buckets/PutWithFlags", "too many keys", |target| PutWithFlagsRequest {
            bucket: target.history_bucket(),
            entries: vec![Default::default(); BATCH_OPS_MAX + 1],
        })
        .refused("at most"),
        call("Buckets/ScanFlags", "a large bucket", |target| ScanFlagsRequest {
            bucket: target.history_bucket(),
            ..Default::default()
        }),
        // The node then counts the bucket in the background, which would be charged to a later row.
        call("Buckets/Update", "a quota for a large bucket", |target| UpdateBucketRequest {
            name: target.bucket.clone(),
            max_bytes: Some(1 << 40),
            ..Default::default()
        }),
    ]
}

fn others() -> Vec<Input> {
    const REFLECTION: &str = "grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let endless_service = |_: &Target| vec![field(1, endless().as_bytes())];
    vec![
        raw("grpc.health.v1.Health/Check", "an endless service", ALL, endless_service).refused("service"),
        raw("grpc.health.v1.Health/Watch", "an endless service", 1, endless_service),
        raw(REFLECTION, "the largest file again and again", ALL, |_| vec![field(4, b"drey.v1.Kv"); 2_000]),
        raw(REFLECTION, "an endless symbol", ALL, |_| vec![field(4, endless().as_bytes())]).refused("maximum"),
    ]
}
