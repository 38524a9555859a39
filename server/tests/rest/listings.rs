//! Tests that each form of a listing has a version after which a watch continues.

use serde_json::{Value, json};

use super::live::Events;
use crate::support::http::Client;
use crate::support::server::Server;

/// The queries of all forms, for a bucket with the keys `flags/a`, `flags/b` and `other`.
const FORMS: [&str; 14] = [
    "",
    "prefix=flags/",
    "prefix=flags/&limit=1",
    "prefix=flags/&reverse=true&keys_only=true",
    "prefix=flags/&read=local",
    "prefix=none/",
    "start=flags/a&end=flags/a",
    "prefix=flags/&count=true",
    "prefix=none/&count=true",
    "match=f*/a",
    "prefix=flags/&match=none*",
    "key=flags/a&key=flags/new",
    "key=flags/a&read=local",
    "key=none",
];

fn put(client: &mut Client, bucket: &str, key: &str) -> u64 {
    client.request(&format!("PUT /v1/buckets/{bucket}/keys/{key}"), "", "on").json(200)["version"].as_u64().unwrap()
}

/// Returns the versions of the changes that a watch sends after a listing, up to the version `last`.
fn watched_after(server: &Server, bucket: &str, listing: &Value, last: u64) -> Vec<u64> {
    let from = listing["version"].as_u64().unwrap() + 1;
    let mut watch = Events::open(server, &format!("/v1/buckets/{bucket}/watch?from={from}"), "");
    watch.read_until(&format!("\"version\":{last}}}\n"));
    let changes = watch.all().into_iter().filter(|event| event["kind"].is_string());
    changes.map(|change| change["version"].as_u64().unwrap()).collect()
}

#[test]
fn a_watch_continues_after_each_form_of_a_listing() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    for (bucket, options) in [("plain", "{}"), ("past", r#"{"history_ms": 3600000}"#)] {
        client.request(&format!("PUT /v1/buckets/{bucket}"), "", options).json(201);
        put(&mut client, bucket, "flags/a");
        put(&mut client, bucket, "flags/b");
        for form in FORMS {
            let last = put(&mut client, bucket, "other");
            let listing = client.get(&format!("/v1/buckets/{bucket}/keys?{form}")).json(200);
            assert_eq!(listing["version"], last, "{bucket}: {form}");
            let written = put(&mut client, bucket, "flags/b");
            assert_eq!(watched_after(&server, bucket, &listing, written), [written], "{bucket}: {form}");
        }
    }
}

#[test]
fn a_listing_of_the_past_has_the_version_that_it_shows() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/past", "", r#"{"history_ms": 3600000}"#).json(201);
    let first = put(&mut client, "past", "flags/a");
    let later = [put(&mut client, "past", "flags/b"), put(&mut client, "past", "other")];
    for form in FORMS {
        let listing = client.get(&format!("/v1/buckets/past/keys?{form}&at_version={first}")).json(200);
        assert_eq!(listing["version"], first, "{form}");
        assert_eq!(watched_after(&server, "past", &listing, later[1]), later, "{form}");
    }
}

#[test]
fn a_watch_after_the_first_page_has_the_changes_between_pages() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    put(&mut client, "default", "a");
    put(&mut client, "default", "b");
    for form in ["limit=1", "limit=1&match=*", "limit=1&count=true"] {
        let first = client.get(&format!("/v1/buckets/default/keys?{form}")).json(200);
        let between = put(&mut client, "default", "a");
        let next = first["next"].as_str().unwrap();
        let second = client.get(&format!("/v1/buckets/default/keys?{form}&next={next}")).json(200);
        assert_eq!(second["version"], between, "{form}");
        assert_eq!(watched_after(&server, "default", &first, between), [between], "{form}");
    }
}

#[test]
fn the_version_of_named_keys_needs_no_grant_beyond_these_keys() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    put(&mut client, "default", "flags/a");
    let last = put(&mut client, "default", "other");
    let mut create = |headers: &str, identity: Value| {
        let created = client.request("POST /v1/tokens", headers, identity.to_string()).json(200);
        format!("authorization: Bearer {}\r\n", created["token"].as_str().unwrap())
    };
    let as_root = create("", json!({"name": "root", "admin": true}));
    let as_app = create(&as_root, json!({"name": "app", "grants": ["default/flags/a:read"]}));
    assert_eq!(client.request("GET /v1/buckets/default/keys?key=flags/a", &as_app, "").json(200)["version"], last);
    for keys in ["key=other&key=flags/a", "key=flags/a&key=other"] {
        client.request(&format!("GET /v1/buckets/default/keys?{keys}"), &as_app, "").error(403, "permission_denied");
    }
}

#[test]
fn the_description_promises_the_version() {
    let server = Server::start();
    let description = Client::connect(&server).get("/openapi.json").json(200);
    assert_eq!(description["components"]["schemas"]["Entries"]["required"], json!(["entries", "version"]));
}
