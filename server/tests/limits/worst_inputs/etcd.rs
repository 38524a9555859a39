//! The worst inputs of etcd's API, in protobuf and in JSON.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use drey_core::limits::{KEY_BYTES_MAX, TRANSACTION_DEPTH_MAX};
use drey_etcd_api::*;
use prost::Message;
use prost::encoding::encode_varint;

use super::grpc::{ALL, LARGE_KEYS, REQUEST_BYTES, SMALL_KEYS, empty_elements, endless, field, filled, nested_groups};
use super::{Cost, Input, MIB, Target, rest, walk};

/// The longest list of a transaction.
const LIST_ITEMS_MAX: usize = 128;
/// The lease of all small keys.
const LEASE: i64 = 1;
/// The cost of a response with all stored data. It is one message, which the node holds twice.
const WHOLE_RESPONSE: Cost = Cost { peak_bytes: 192 * MIB, ..Cost::MAX };

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_call_withstands_its_worst_inputs() {
    walk(|_| drey_etcd::call_names().map(str::to_owned).collect(), store, inputs);
}

pub(super) fn store(target: &Target) {
    let write = |row, request| target.grpc(&path(row), &[request], ALL).expect_served();
    write("Lease/LeaseGrant", LeaseGrantRequest { ttl: 86_400, id: LEASE }.encode_to_vec());
    for number in 0..LARGE_KEYS {
        write("KV/Txn", txn([put(format!("large/{number}"), 1 << 20, 0)]).encode_to_vec());
    }
    store_small(target, "small");
}

fn store_small(target: &Target, name: &str) {
    let puts = |numbers: Range<usize>| nest(txn(numbers.map(|number| put(format!("{name}/{number}"), 1, LEASE))));
    for first in (0..SMALL_KEYS).step_by(1_000) {
        let lists = (first..first + 1_000).step_by(100).map(|first| puts(first..first + 100));
        target.grpc(&path("KV/Txn"), &[txn(lists).encode_to_vec()], ALL).expect_served();
    }
}

fn path(row: &str) -> String {
    match row.split('/').next() {
        Some("Lock") => format!("/v3lockpb.{row}"),
        Some("Election") => format!("/v3electionpb.{row}"),
        _ => format!("/etcdserverpb.{row}"),
    }
}

fn put(key: String, value_bytes: usize, lease: i64) -> RequestOp {
    let request = PutRequest { key: key.into(), value: filled(value_bytes), lease, ..Default::default() };
    RequestOp { request_put: Some(request), ..Default::default() }
}

fn read(request: RangeRequest) -> RequestOp {
    RequestOp { request_range: Some(request), ..Default::default() }
}

fn nest(request: TxnRequest) -> RequestOp {
    RequestOp { request_txn: Some(request), ..Default::default() }
}

fn txn(ops: impl IntoIterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest { success: ops.into_iter().collect(), ..Default::default() }
}

/// Returns the keys below `name/`.
fn range(name: &str) -> RangeRequest {
    RangeRequest { key: format!("{name}/").into(), range_end: format!("{name}0").into(), ..Default::default() }
}

fn everything() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), limit: i64::MAX, ..Default::default() }
}

/// Returns a query that reads all large values, and finds none.
fn fruitless() -> RangeRequest {
    RangeRequest { min_mod_revision: i64::MAX, ..range("large") }
}

fn call(row: &str, what: &str, request: impl Message) -> Input {
    raw(row, what, ALL, vec![request.encode_to_vec()])
}

fn raw(row: &str, what: &str, enough_bytes: usize, messages: Vec<Vec<u8>>) -> Input {
    let path = path(row);
    Input::new(row, what, move |target| target.grpc(&path, &messages, enough_bytes))
}

fn json(row: &str, path: &'static str, what: &str, body: String) -> Input {
    let send = move |target: &Target| target.http(&format!("POST {path}"), "", body.as_bytes());
    Input::new(row, format!("{what} in JSON"), send)
}

pub(super) fn inputs() -> Vec<Input> {
    let own: Vec<Input> =
        [keys(), transactions(), watches(), locks(), others(), leases()].into_iter().flatten().collect();
    let rows: BTreeSet<&str> = own.iter().map(|input| input.row.as_str()).collect();
    let decodes = |row: &&str| !UNIMPLEMENTED.contains(row) && *row != "/version";
    let nested = |row| raw(row, "nested groups", ALL, vec![nested_groups()]).refused("recursion limit");
    let nested: Vec<Input> = rows.into_iter().filter(decodes).map(nested).collect();
    nested.into_iter().chain(own).collect()
}

const UNIMPLEMENTED: [&str; 2] = ["Maintenance/Hash", "Maintenance/Downgrade"];

fn keys() -> Vec<Input> {
    let by_value = RangeRequest { sort_target: SortTarget::Value.into(), limit: 1, keys_only: true, ..everything() };
    let delete = |name| {
        let RangeRequest { key, range_end, .. } = range(name);
        DeleteRangeRequest { key, range_end, prev_kv: true }
    };
    vec![
        call("KV/Range", "everything", everything()).within(WHOLE_RESPONSE),
        call("KV/Range", "the least of all values", by_value),
        call("KV/Range", "a filter that admits nothing", fruitless()),
        call("KV/Range", "an endless key", RangeRequest { key: endless().into(), ..Default::default() }),
        json("KV/Range", "/v3/kv/range", "nested lists", rest::nested("unknown")).refused("too many operations"),
        json("KV/Range", "/v3/kv/range", "fewer nested lists", rest::nested("key")[..15_000].to_owned())
            .refused("JSON"),
        call("KV/RangeStream", "everything", everything()),
        call(
            "KV/Put",
            "an endless value",
            PutRequest { key: "new".into(), value: endless().into(), ..Default::default() },
        )
        .refused("too large"),
        call("KV/DeleteRange", "many keys", delete("gone")).after(|target| store_small(target, "gone")),
        call("KV/DeleteRange", "large values", delete("large")).refused("too large").within(Cost::LARGEST_REPLY),
        call("KV/Compact", "the last revision", RevisionRequest { revision: i64::MAX }).refused("future revision"),
    ]
}

fn transactions() -> Vec<Input> {
    let list = |op: RequestOp| vec![op; LIST_ITEMS_MAX - 1];
    let after_put = |ops: Vec<RequestOp>| txn([put("new".to_owned(), 1, 0)].into_iter().chain(ops));
    let RangeRequest { key, range_end, .. } = range("large");
    let compare = Compare { result: CompareResult::NotEqual.into(), key, range_end, ..Default::default() };
    let deepest = (1..TRANSACTION_DEPTH_MAX).fold(txn([put("new".to_owned(), 1, 0)]), |inner, _| txn([nest(inner)]));
    let nested_json = |depth| r#"{"success":[{"request_txn":"#.repeat(depth) + "{}" + &"}]}".repeat(depth);
    let few_large = RangeRequest { key: "large/10".into(), range_end: "large/19".into(), ..fruitless() };
    vec![
        call("KV/Txn", "ranges that admit nothing", txn(list(read(fruitless()))))
            .refused("too much")
            // One range is free, and the others may read 16 pages.
            .within(Cost { read_bytes: 768 * MIB, ..Cost::MAX }),
        call("KV/Txn", "shorter ranges that admit nothing", txn(list(read(few_large))))
            .refused("too much")
            .within(Cost { read_bytes: 768 * MIB, ..Cost::MAX }),
        call("KV/Txn", "counts", txn(list(read(RangeRequest { count_only: true, ..range("small") })))),
        call("KV/Txn", "everything again and again", txn(list(read(everything()))))
            .refused("use a limit")
            .within(WHOLE_RESPONSE),
        call("KV/Txn", "a put before large ranges", after_put(list(read(fruitless())))).refused("too large"),
        call("KV/Txn", "comparisons of large ranges", TxnRequest { compare: vec![compare; LIST_ITEMS_MAX], ..txn([]) })
            .refused("too large"),
        call("KV/Txn", "the deepest nesting", deepest),
        raw("KV/Txn", "endless nesting", ALL, vec![nested_transactions()]).refused("too many operations"),
        raw("KV/Txn", "empty operations", ALL, vec![empty_elements(2)]).refused("too many operations"),
        json("KV/Txn", "/v3/kv/txn", "deep nesting", nested_json(41)).refused("too many operations"),
        json("KV/Txn", "/v3/kv/txn", "endless nesting", nested_json(2_000)).refused("recursion limit"),
    ]
}

/// Returns as many transactions inside each other as fit into a request. No encoder could write them.
fn nested_transactions() -> Vec<u8> {
    const KEYS_OF_TXN_AND_SUCCESS: [u8; 2] = [4 << 3 | 2, 2 << 3 | 2];
    let mut reversed = Vec::new();
    while reversed.len() < REQUEST_BYTES {
        for key in KEYS_OF_TXN_AND_SUCCESS {
            let mut head = vec![key];
            encode_varint(reversed.len() as u64, &mut head);
            reversed.extend(head.into_iter().rev());
        }
    }
    reversed.into_iter().rev().collect()
}

fn watches() -> Vec<Input> {
    let RangeRequest { key, range_end, .. } = everything();
    let create = WatchCreateRequest { key, range_end, start_revision: 1, prev_kv: true, ..Default::default() };
    let create = WatchRequest { create_request: Some(create), ..Default::default() }.encode_to_vec();
    let filters = field(1, &field(5, &[0; 30_000]));
    vec![
        raw("Watch/Watch", "many watchers of all changes", 32 << 20, vec![create; 1_000])
            // Each watcher reads a large value before it waits for memory.
            .within(Cost { read_bytes: 1_400 * MIB, ..Cost::MAX }),
        raw("Watch/Watch", "many filters", 1, vec![filters]),
    ]
}

fn locks() -> Vec<Input> {
    let named = |name: Bytes| QueueRequest { name, lease: LEASE, value: Bytes::new() };
    let leader = Some(LeaderKey { key: "large/0".into(), rev: 2, ..Default::default() });
    let endless_leader = Some(LeaderKey { key: endless().into(), ..Default::default() });
    vec![
        call("Lock/Lock", "the longest name", named(filled(KEY_BYTES_MAX - 2))),
        call("Lock/Lock", "an endless name", named(endless().into())).refused("too large"),
        call("Lock/Unlock", "an endless key", UnlockRequest { key: endless().into() }),
        call("Election/Campaign", "an endless value", QueueRequest { value: endless().into(), ..named("x".into()) })
            .refused("too large"),
        call("Election/Proclaim", "an endless value", LeaderRequest { leader, value: endless().into() })
            .refused("too large"),
        call("Election/Leader", "large candidates", named("large".into())),
        raw("Election/Observe", "many candidates", 1, vec![named("small".into()).encode_to_vec()]),
        call("Election/Resign", "an endless key", LeaderRequest { leader: endless_leader, value: Bytes::new() })
            .refused("too large"),
    ]
}

fn others() -> Vec<Input> {
    let unknown_fields = |row| raw(row, "unknown fields", ALL, vec![field(9, b"").repeat(100_000)]);
    let login = AuthenticateRequest { name: String::new(), password: endless() };
    let named = |row, why| raw(row, "an endless name", ALL, vec![field(1, endless().as_bytes())]).refused(why);
    let mut inputs = vec![
        json("/version", "/version", "a long text", format!("{{\"a\":\"{}\"}}", "x".repeat(REQUEST_BYTES))),
        unknown_fields("Auth/AuthStatus"),
        call("Auth/Authenticate", "an endless password", login).refused("authentication"),
        unknown_fields("Auth/AuthEnable").refused("root user"),
        unknown_fields("Auth/AuthDisable"),
        unknown_fields("Auth/UserList"),
        unknown_fields("Auth/RoleList"),
        named("Auth/UserAdd", "invalid name"),
        named("Auth/RoleAdd", "invalid name"),
        named("Auth/RoleGrantPermission", "not given"),
        named("Auth/UserGet", "not found"),
        named("Auth/UserDelete", "not found"),
        named("Auth/UserChangePassword", "not found"),
        named("Auth/UserGrantRole", "not found"),
        named("Auth/UserRevokeRole", "not found"),
        named("Auth/RoleGet", "not found"),
        named("Auth/RoleDelete", "not found"),
        named("Auth/RoleRevokePermission", "not found"),
        unknown_fields("Cluster/MemberList"),
        unknown_fields("Maintenance/Status"),
        unknown_fields("Maintenance/Alarm"),
        unknown_fields("Maintenance/Defragment"),
        call("Maintenance/HashKV", "everything", RevisionRequest::default()),
        call("Maintenance/Snapshot", "everything", EmptyRequest {})
            // It reads and encodes all keys twice.
            .within(Cost {
                read_bytes: 2 * Cost::MAX.read_bytes,
                allocated_bytes: 2 * Cost::MAX.allocated_bytes,
                ..Cost::MAX
            }),
        call("Maintenance/MoveLeader", "the last id", MoveLeaderRequest { target_id: u64::MAX }).refused("transferee"),
    ];
    inputs.extend(UNIMPLEMENTED.map(|row| raw(row, "nested groups", ALL, vec![nested_groups()]).refused("drey")));
    inputs
}

fn leases() -> Vec<Input> {
    let lease = LeaseRequest { id: LEASE, keys: true };
    let grant = |target: &Target, id| {
        let request = LeaseGrantRequest { ttl: 86_400, id }.encode_to_vec();
        drop(target.grpc(&path("Lease/LeaseGrant"), &[request], ALL));
    };
    let attach_keys = move |target: &Target| {
        grant(target, LEASE + 1);
        let puts = |list| nest(txn((0..100).map(|number| put(format!("leased/{list}/{number}"), 1, LEASE + 1))));
        drop(target.grpc(&path("KV/Txn"), &[txn((0..20).map(puts)).encode_to_vec()], ALL));
    };
    vec![
        call("Lease/LeaseGrant", "an endless time", LeaseGrantRequest { ttl: i64::MAX, id: 0 }).refused("too large"),
        raw("Lease/LeaseKeepAlive", "one lease again and again", ALL, vec![lease.encode_to_vec(); 10_000]),
        call("Lease/LeaseTimeToLive", "many keys", lease),
        call("Lease/LeaseLeases", "a lease with many keys", EmptyRequest {}),
        call("Lease/LeaseRevoke", "many keys", LeaseRequest { id: LEASE + 1, keys: false }).after(attach_keys),
    ]
}
