//! Tests the changes of a bucket as server-sent events.

use serde_json::{Value, json};

use super::live::Events;
use crate::support::http::Client;
use crate::support::server::Server;

#[test]
fn a_watch_sends_each_change_once_and_continues_after_the_last_event() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/fruits", "", "{}").json(201);
    let mut watch = Events::open(&server, "/v1/buckets/fruits/watch?prefix=a&previous=true", "");
    client.request("PUT /v1/buckets/fruits/keys/apple", "", "red").json(200);
    client.request("PUT /v1/buckets/fruits/keys/banana", "", "yellow").json(200);
    let batch =
        r#"{"ops": [{"put": {"key": "apple", "value": "green"}}, {"put": {"key": "avocado", "value": "ripe"}}]}"#;
    let version = client.request("POST /v1/buckets/fruits/batch", "", batch).json(200)["version"].as_u64().unwrap();
    client.request("DELETE /v1/buckets/fruits/keys/apple", "", "").json(200);
    client.request("DELETE /v1/buckets/fruits", "", "").json(200);
    watch.read_until("event: error");
    let changes = watch.all();
    let told = |change: &Value| json!([change["kind"], change["key"], change["value"], change["previous"]["value"]]);
    let expected = [
        json!(["put", "apple", "red", null]),
        json!(["put", "apple", "green", "red"]),
        json!(["put", "avocado", "ripe", null]),
        json!(["delete", "apple", null, "green"]),
        json!(["drop", null, null, null]),
    ];
    // The first event only has the version from which the watch begins.
    assert_eq!(changes[1..6].iter().map(told).collect::<Vec<_>>(), expected);
    assert_eq!(changes[6]["code"], "bucket_not_found");

    // Only the last change of a version has an id, so that none is missing after it.
    assert_eq!(watch.text.matches(&format!("id: {version}\n")).count(), 1);
    let mut next = Events::open(&server, "/v1/buckets/fruits/watch", &format!("last-event-id: {version}\r\n"));
    next.read_until("event: error");
    assert_eq!(next.all()[0]["kind"], "delete");
}

#[test]
fn a_watch_that_cannot_begin_fails_at_once() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.get("/v1/buckets/none/watch").error(404, "bucket_not_found");
    client.get("/v1/buckets/default/watch?start=b&end=a").error(400, "invalid_argument");
    client.get("/v1/buckets/default/watch?from=soon").error(400, "invalid_argument");
}
