//! Tests calls on several keys, buckets, batches and transactions.

use serde_json::{Value, json};

use crate::support::http::Client;
use crate::support::server::Server;

/// Follows `next` until the last page. Returns the keys and the number of pages.
fn read_all(client: &mut Client, target: &str) -> (Vec<String>, usize) {
    let (mut keys, mut pages, mut next) = (Vec::new(), 0, String::new());
    loop {
        let page = client.get(&format!("{target}{next}")).json(200);
        let entries = page["entries"].as_array().unwrap();
        keys.extend(entries.iter().map(|entry| entry["key"].as_str().unwrap().to_owned()));
        pages += 1;
        match page["next"].as_str() {
            Some(cursor) => next = format!("&next={cursor}"),
            None => return (keys, pages),
        }
    }
}

#[test]
fn pages_of_a_range_contain_each_key_once() {
    const COUNT: usize = 2_500;
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/many", "", "").json(201);
    let puts: Vec<Value> = (0..COUNT).map(|n| json!({"put": {"key": format!("k{n:04}"), "value": "v"}})).collect();
    client.request("POST /v1/buckets/many/batch", "", json!({"ops": puts}).to_string()).json(200);

    let all: Vec<String> = (0..COUNT).map(|n| format!("k{n:04}")).collect();
    let (forward, pages) = read_all(&mut client, "/v1/buckets/many/keys?keys_only=true");
    assert_eq!((&forward, pages), (&all, 3));
    let (mut backward, _) = read_all(&mut client, "/v1/buckets/many/keys?reverse=true&limit=700");
    backward.reverse();
    assert_eq!(backward, all);
    let (some, pages) = read_all(&mut client, "/v1/buckets/many/keys?prefix=k00&limit=30");
    assert_eq!((some.as_slice(), pages), (&all[..100], 4));
    let (some, _) = read_all(&mut client, "/v1/buckets/many/keys?start=k0007&end=k0009&");
    assert_eq!(some, ["k0007", "k0008"]);

    // A cursor is only valid for its own range.
    let cursor = client.get("/v1/buckets/many/keys?limit=1").json(200)["next"].clone();
    let next = format!("/v1/buckets/many/keys?start=k0007&end=k0009&next={}", cursor.as_str().unwrap());
    assert_eq!(client.get(&next).json(200)["entries"][0]["key"], "k0007");

    let named = client.get("/v1/buckets/many/keys?key=k0002&key=none&key=k0001").json(200);
    let keys: Vec<_> = named["entries"].as_array().unwrap().iter().map(|entry| &entry["key"]).collect();
    assert_eq!(keys, ["k0002", "k0001"]);

    // A large value fills a page on its own.
    let large = vec![b'v'; 300 << 10];
    for key in ["x1", "x2"] {
        client.request(&format!("PUT /v1/buckets/many/keys/{key}"), "", &large).json(200);
    }
    assert_eq!(read_all(&mut client, "/v1/buckets/many/keys?prefix=x").0, ["x1", "x2"]);
}

#[test]
fn a_range_is_deleted_but_a_whole_bucket_only_with_all() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    for key in ["a1", "a2", "b1"] {
        client.request(&format!("PUT /v1/buckets/default/keys/{key}"), "", "v").json(200);
    }
    for target in ["/v1/buckets/default/keys", "/v1/buckets/default/keys?prefix="] {
        client.request(&format!("DELETE {target}"), "", "").error(400, "invalid_argument");
    }
    let deleted = client.request("DELETE /v1/buckets/default/keys?prefix=a&return_keys=true", "", "").json(200);
    assert_eq!(
        (&deleted["deleted"], &deleted["keys"], &deleted["more"]),
        (&json!(2), &json!(["a1", "a2"]), &json!(false))
    );
    assert_eq!(read_all(&mut client, "/v1/buckets/default/keys?").0, ["b1"]);
    client.request("DELETE /v1/buckets/default/keys?all=true", "", "").json(200);
    assert_eq!(read_all(&mut client, "/v1/buckets/default/keys?").0, [""; 0]);
}

#[test]
fn a_range_satisfies_all_its_parameters() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let keys = "/v1/buckets/default/keys";
    for number in 1..=9 {
        client.request(&format!("PUT {keys}/user/{number}"), "", "x").json(200);
    }
    let found = client.get(&format!("{keys}?prefix=user/&start=user/3&end=user/5&keys_only=true")).json(200);
    assert_eq!(found["entries"].as_array().unwrap().len(), 2);
    let deleted = client.request(&format!("DELETE {keys}?prefix=user/&start=user/5"), "", "").json(200);
    assert_eq!(deleted["deleted"], 5);
    let everything = r#"{"ops":[{"delete_range":{"range":{}}}]}"#;
    client.request("POST /v1/buckets/default/batch", "", everything).error(400, "invalid_argument");
    client.request(&format!("PUT {keys}/a"), "Idempotency-Key:\r\n", "x").error(400, "invalid_argument");
    assert_eq!(client.get(keys).json(200)["entries"].as_array().unwrap().len(), 4);
}

#[test]
fn buckets_are_created_described_listed_and_dropped() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let options = r#"{"default_ttl_ms": 60000, "max_bytes": 1000000}"#;
    let created = client.request("PUT /v1/buckets/fruits", "", options).json(201);
    assert_eq!((&created["name"], &created["default_ttl_ms"]), (&json!("fruits"), &json!(60_000)));
    client.request("PUT /v1/buckets/fruits", "", "").error(409, "bucket_exists");
    assert_eq!(client.request("PUT /v1/buckets/fruits?if_not_exists=true", "", "").json(200)["max_bytes"], 1_000_000);
    assert_eq!(client.get("/v1/buckets/fruits").json(200), created);
    let listed = client.get("/v1/buckets").json(200);
    let names: Vec<_> = listed["buckets"].as_array().unwrap().iter().map(|bucket| &bucket["name"]).collect();
    assert_eq!(names, ["default", "fruits"]);
    assert_eq!(client.request("DELETE /v1/buckets/fruits", "", "").json(200), json!({"existed": true}));
    client.get("/v1/buckets/fruits").error(404, "bucket_not_found");
    client.get("/v1/buckets/fruits/keys/apple").error(404, "bucket_not_found");
}

#[test]
fn batches_support_every_operation_and_transactions_compare_first() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let ops = json!({"ops": [
        {"put": {"key": "a", "value": {"base64": "/w=="}, "ttl_ms": 60000}},
        {"put": {"key": "a", "value": "1", "keep_ttl": true}},
        {"increment": {"key": "a", "by": 41}},
        {"append": {"key": "b", "value": "x"}},
        {"expire": {"key": "b", "ttl_ms": 60000}},
        {"get": "b"},
        {"delete": {"key": "b"}},
        {"delete_range": {"range": {"prefix": "a"}, "return_keys": true}}
    ]});
    let results = client.request("POST /v1/buckets/default/batch", "", ops.to_string()).json(200)["results"].clone();
    assert_eq!(results[2]["entry"]["value"], "42");
    assert!(results[2]["entry"]["ttl_ms"].is_u64() && results[5]["entry"]["ttl_ms"].is_u64(), "{results}");
    assert_eq!(results[7], json!({"affected": 1, "keys": ["a"]}));

    let txn = json!({
        "compare": [{"key": "lock", "condition": {"exists": false}}],
        "success": [{"put": {"key": "lock", "value": "me"}}],
        "failure": [{"get": "lock"}]
    });
    let mut txn = || client.request("POST /v1/buckets/default/txn", "", txn.to_string()).json(200);
    assert_eq!(txn()["succeeded"], true);
    let second = txn();
    assert_eq!((&second["succeeded"], &second["results"][0]["entry"]["value"]), (&json!(false), &json!("me")));
}
