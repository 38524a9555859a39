//! Tests calls on single keys, in the full and in the simple form.

use serde_json::json;

use crate::support::http::Client;
use crate::support::server::Server;

const KEYS: &str = "/v1/buckets/default/keys";

#[test]
fn the_simple_form_supports_put_get_and_delete() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    // The content type that `curl -d` sends.
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    let written = client.request("PUT /kv/user:john", form, r#"{"value": "John Doe"}"#).json(200);
    let version = written["version"].as_u64().unwrap();
    let expected = json!({"key": "user:john", "value": "John Doe", "message": "written", "version": version});
    assert_eq!(written, expected);
    let read = client.get("/kv/user:john").json(200);
    assert_eq!(read, json!({"key": "user:john", "value": "John Doe", "version": version}));
    let deleted = client.request("DELETE /kv/user:john", "", "").json(200);
    assert_eq!(deleted, json!({"key": "user:john", "deleted": true, "message": "deleted"}));
    assert_eq!(client.request("DELETE /kv/user:john", "", "").json(200)["deleted"], false);
    client.get("/kv/user:john").error(404, "key_not_found");

    client.request("PUT /kv/session", "", r#"{"value": {"base64": "/w=="}, "ttl": "5m"}"#).json(200);
    let session = client.get("/kv/session").json(200);
    assert_eq!(session["value"], json!({"base64": "/w=="}));
    assert!((1..=300_000).contains(&session["ttl_ms"].as_u64().unwrap()), "{session}");
}

#[test]
fn keys_and_values_may_be_arbitrary_bytes() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let value: Vec<u8> = (0..=255).collect();
    let written = client.request(&format!("PUT {KEYS}/a/b%2F%FF%00+"), "", &value);
    let read = client.get(&format!("{KEYS}/a%2Fb/%ff%00%2B"));
    assert_eq!((read.status, &read.body, &read.headers["etag"]), (200, &value, &written.headers["etag"]));
    assert_eq!(read.headers["content-type"], "application/octet-stream");
    let listed = client.get(KEYS).json(200);
    assert_eq!(listed["entries"][0]["key"], json!({"base64": "YS9iL/8AKw=="}));

    let head = client.request(&format!("HEAD {KEYS}/a/b/%FF%00+"), "", "");
    assert_eq!((head.status, head.headers["content-length"].as_str()), (200, "256"));
    assert_eq!(client.request(&format!("HEAD {KEYS}/none"), "", "").status, 404);
}

#[test]
fn a_version_can_be_a_condition() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let key = format!("{KEYS}/lock");
    let put = format!("PUT {key}");
    let first = client.request(&put, "if-none-match: *\r\n", "a").headers["etag"].clone();
    let taken = client.request(&put, "if-none-match: *\r\n", "b");
    taken.error(412, "condition_failed");
    assert_eq!(taken.headers["etag"], first);

    let is_first = format!("if-match: {first}\r\n");
    let second = client.request(&put, &is_first, "b").headers["etag"].clone();
    client.request(&put, &is_first, "c").error(412, "condition_failed");
    client.request(&format!("DELETE {key}"), &is_first, "").error(412, "condition_failed");
    client.request(&format!("PATCH {key}?ttl=1h"), &is_first, "").error(412, "condition_failed");
    client.request(&format!("GET {key}"), &is_first, "").error(412, "condition_failed");

    let known = client.request(&format!("GET {key}"), &format!("if-none-match: {second}\r\n"), "");
    assert_eq!((known.status, known.body.len()), (304, 0));
    assert_eq!(client.request(&format!("GET {key}"), &format!("if-none-match: {first}\r\n"), "").text(), "b");
    client.request(&format!("DELETE {key}"), &format!("if-match: W/{second}\r\n"), "").json(200);
    client.request(&put, "if-match: *\r\n", "c").error(412, "condition_failed");
}

#[test]
fn a_time_to_live_is_set_changed_and_removed() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let key = format!("{KEYS}/session");
    let mut left_ms = |request: Option<(&str, &str)>| {
        if let Some((line, headers)) = request {
            client.request(line, headers, if line.starts_with("PUT") { "42" } else { "" }).json(200);
        }
        let ttl_ms = client.get(&key).headers.get("drey-ttl-ms").cloned();
        ttl_ms.map(|ttl_ms| ttl_ms.parse::<u64>().unwrap())
    };
    assert_eq!(left_ms(Some((&format!("PUT {key}"), ""))), None);
    assert!(left_ms(Some((&format!("PUT {key}?ttl=300"), ""))).is_some_and(|ms| (200_000..=300_000).contains(&ms)));
    assert!(left_ms(Some((&format!("PATCH {key}?ttl=2h"), ""))).is_some_and(|ms| ms > 7_000_000));
    assert_eq!(left_ms(Some((&format!("PATCH {key}?ttl=never"), ""))), None);
    let header = "drey-ttl-ms: 90000\r\n";
    assert!(left_ms(Some((&format!("PUT {key}"), header))).is_some_and(|ms| (50_000..=90_000).contains(&ms)));
    client.request(&format!("PUT {key}?ttl=5m"), header, "42").error(400, "invalid_argument");
    client.request(&format!("PATCH {KEYS}/none?ttl=5m"), "", "").error(404, "key_not_found");
}

#[test]
fn a_write_with_an_idempotency_key_is_applied_once() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let increment = |by: i32| format!(r#"{{"ops": [{{"increment": {{"key": "orders", "by": {by}}}}}]}}"#);
    let name = "idempotency-key: order-7\r\n";
    let first = client.request("POST /v1/buckets/default/batch", name, increment(1)).json(200);
    let again = client.request("POST /v1/buckets/default/batch", name, increment(1)).json(200);
    assert_eq!((&first, first["results"][0]["entry"]["value"].as_str()), (&again, Some("1")));
    assert_eq!(client.get(&format!("{KEYS}/orders")).text(), "1");
    let other = client.request("POST /v1/buckets/default/batch", name, increment(2));
    assert!(other.error(400, "invalid_argument").contains("used for another request"));
    client.request("POST /v1/buckets/default/batch", "", increment(1)).json(200);
    assert_eq!(client.get(&format!("{KEYS}/orders")).text(), "2");
}
