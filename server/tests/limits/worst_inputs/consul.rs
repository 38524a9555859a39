//! The worst inputs of Consul's API. They use the keyspace of etcd's, with its data.

use drey_consul::{OPERATIONS_MAX, call_names};
use drey_core::limits::KEY_BYTES_MAX;
use serde_json::{Value, json};

use super::grpc::{LARGE_KEYS, REQUEST_BYTES};
use super::{Cost, Input, MIB, Target, etcd, walk};

const SESSIONS: usize = 300;
/// The cost of a response with all stored data, which the node holds also in base64.
const WHOLE_RESPONSE: Cost = Cost { peak_bytes: 224 * MIB, ..Cost::MAX };
/// The cost of the first reads of the large values by key, which fill the node's value cache of 75 MiB.
const FILLED_CACHE: Cost = Cost { peak_bytes: 80 * MIB, ..Cost::MAX };

#[test]
#[ignore = "exhaustive: .ci/run runs it"]
fn each_call_withstands_its_worst_inputs() {
    walk(|_| call_names().map(str::to_owned).collect(), store, inputs);
}

pub(super) fn store(target: &Target) {
    etcd::store(target);
    let session = json!({"Name": "n".repeat(8_000), "Node": "host"}).to_string();
    (0..SESSIONS).for_each(|_| target.http("PUT /v1/session/create", "", session.as_bytes()).expect_served());
}

fn call(row: &'static str, what: &str, rest: &str, body: impl ToString) -> Input {
    let line = format!("{row}{rest}");
    let body = body.to_string();
    Input::new(row, what, move |target| target.http(&line, "", body.as_bytes()))
}

fn txn(what: &str, op: impl Fn(usize) -> Value) -> Input {
    call("PUT /v1/txn", what, "", Value::from_iter((0..OPERATIONS_MAX).map(|number| json!({"KV": op(number)}))))
}

pub(super) fn inputs() -> Vec<Input> {
    let long = "%01".repeat(20_000);
    let parameters = format!("?{}", "stale&".repeat(10_000));
    let endless = "\u{7f}".repeat(REQUEST_BYTES);
    let large = |verb: &str, number: usize| json!({"Verb": verb, "Key": format!("large/{}", number % LARGE_KEYS)});
    let checks = |what| txn(what, |number| large("delete-cas", number)).refused("split it");
    let mut inputs = vec![
        call("GET /v1/kv/", "all keys", "?recurse&pretty", "").within(WHOLE_RESPONSE),
        call("GET /v1/kv/", "all names", "?keys", ""),
        call("GET /v1/kv/", "the folders of all keys", "?keys&separator=/", ""),
        call("GET /v1/kv/", "a long separator", &format!("small/?keys&separator={}", "-".repeat(60_000)), ""),
        call("GET /v1/kv/", "the largest index", &format!("small/?keys&index={}&wait=9999h", u64::MAX), ""),
        call("PUT /v1/kv/", "the largest flags", &format!("flagged?flags={}", u64::MAX), &endless),
        call("PUT /v1/kv/", "a long session", &format!("a?acquire={long}"), "").refused("UUID"),
        call("PUT /v1/txn", "countless operations", "", format!("[{}0]", "0,".repeat(REQUEST_BYTES / 2)))
            .refused("too many"),
        call("PUT /v1/txn", "countless fields", "", format!("[{{{}\"\":0}}]", "\"\":0,".repeat(REQUEST_BYTES / 5)))
            .refused("too many"),
        call("PUT /v1/txn", "nested lists", "", "[".repeat(REQUEST_BYTES)).refused("Failed to parse"),
        call("PUT /v1/txn", "an endless verb", "", json!([{"KV": {"Verb": endless}}])).refused("Verb"),
        call("PUT /v1/txn", "an endless number", "", json!([{"KV": {"Flags": endless}}])).refused("Flags"),
        txn("errors with the longest keys", |_| json!({"Verb": "get", "Key": "\u{7f}".repeat(KEY_BYTES_MAX)}))
            .refused("Errors"),
        checks("the first checks of large values").within(FILLED_CACHE),
        checks("checks of large values"),
        txn("the same tree again and again", |_| json!({"Verb": "get-tree", "Key": "large/"}))
            .refused("MiB")
            .within(WHOLE_RESPONSE),
        call("PUT /v1/session/create", "a long name", "", json!({"Name": "n".repeat(60_000)})).refused("too large"),
        call("PUT /v1/session/create", "an endless name", "", json!({"Name": endless})).refused("too large"),
        call("PUT /v1/session/create", "an endless TTL", "", json!({"TTL": "9".repeat(60_000) + "h"}))
            .refused("Session TTL"),
        call("GET /v1/session/node/", "many large sessions", "host", ""),
    ];
    let keys = ["GET /v1/kv/", "PUT /v1/kv/", "DELETE /v1/kv/"];
    inputs.extend(keys.map(|row| call(row, "a long key", &long, "").refused("key")));
    let sessions = ["PUT /v1/session/destroy/", "PUT /v1/session/renew/", "GET /v1/session/info/"];
    inputs.extend(sessions.map(|row| call(row, "a long id", &long, "").refused("UUID")));
    let lists = ["GET /v1/session/list", "GET /v1/status/leader", "GET /v1/status/peers", "GET /v1/agent/self"];
    inputs.extend(lists.map(|row| call(row, "countless parameters", &parameters, "")));
    inputs.push(call("DELETE /v1/kv/", "many keys", "small/?recurse", ""));
    inputs
}
