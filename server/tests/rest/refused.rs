//! Tests that invalid requests get a JSON error with the right status, and that the connection
//! stays usable.

use std::sync::atomic::Ordering;

use drey_core::limits::VALUE_BYTES_MAX;

use crate::support::http::Client;
use crate::support::instrumented::{FAILS, errors};
use crate::support::server::Server;

#[test]
fn every_error_has_its_status_and_its_code() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let expected = [
        (404, false),
        (409, false),
        (400, false),
        (412, false),
        (503, true),
        (503, true),
        // A read changes nothing, so the client can repeat it.
        (504, true),
        (409, false),
        (429, true),
        (429, true),
        (504, true),
        (410, false),
        (500, false),
    ];
    assert_eq!(expected.len(), errors().len());
    for (number, (error, (status, retry))) in errors().into_iter().zip(expected).enumerate() {
        let answer = client.get(&format!("/v1/buckets/default/keys/{FAILS}{number}"));
        assert_eq!(answer.error(status, error.code()), error.to_string());
        assert_eq!(answer.json(status)["error"]["retry"], retry);
    }
}

#[test]
fn an_invalid_request_gets_a_reason() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let bad = [
        ("GET /kv/", "", "", 400, "the key is empty"),
        ("DELETE /v1/buckets/default/keys/", "", "", 400, "the key is empty"),
        ("GET /kv/%f", "", "", 400, "two hexadecimal digits"),
        ("GET /v1/buckets/no%2Fslash/keys/a", "", "", 400, "invalid bucket name"),
        ("GET /v1/buckets/default/keys/a?raed=local", "", "", 400, "unknown parameter \"raed\": use read"),
        ("GET /v1/buckets/default/keys/a?read=fast", "", "", 400, "read: unknown variant `fast`"),
        ("GET /v1/buckets/default/keys?limit=all", "", "", 400, "limit: \"all\" is not a whole number"),
        ("GET /v1/buckets/default/keys?key=a&prefix=b", "", "", 400, "either key or a range"),
        ("PUT /v1/buckets/default/keys/a?ttl=soon", "", "v", 400, "ttl: write a whole number with a unit"),
        ("PUT /v1/buckets/default/keys/a?ttl=never", "", "v", 400, "leave out the time to live"),
        ("PUT /v1/buckets/default/keys/a", "if-match: new\r\n", "v", 400, "if-match: \"new\" is no version"),
        ("PUT /v1/buckets/default/keys/a", "if-none-match: \"7\r\n", "v", 400, "if-none-match: "),
        ("PUT /v1/buckets/default/keys/a", "content-encoding: gzip\r\n", "v", 415, "without Content-Encoding"),
        ("PATCH /v1/buckets/default/keys/a", "", "", 400, "missing field `ttl`"),
        ("PUT /kv/a", "", "", 400, "the body is empty"),
        ("PUT /kv/a", "", "value", 400, "not the expected JSON"),
        ("PUT /kv/a", "", r#"["v", null]"#, 400, "must be an object"),
        ("PUT /kv/a", "", r#"{"value": 7}"#, 400, "expected text or {\"base64\": \"…\"}"),
        ("PUT /kv/a", "", r#"{"value": "v", "tll": "5m"}"#, 400, "unknown field `tll`"),
        ("POST /v1/buckets/default/batch", "", r#"{"ops": [{"put": {"key": "", "value": ""}}]}"#, 400, "key is empty"),
        ("POST /v1/buckets/default/batch", "", r#"{"ops": [{"shout": "a"}]}"#, 400, "unknown variant `shout`"),
    ];
    for (line, headers, body, status, why) in bad {
        let message = client.request(line, headers, body).error(status, "invalid_argument");
        assert!(message.contains(why), "{line}: {message}");
    }
    let gets = vec![r#"{"get": "a"}"#; 250_001].join(",");
    let many = client.request("POST /v1/buckets/default/batch", "", format!(r#"{{"ops": [{gets}]}}"#));
    assert!(many.error(400, "invalid_argument").contains("the maximum is 250000"));
    assert_eq!(client.get("/livez").status, 200);
}

#[test]
fn unknown_paths_and_methods_have_different_errors() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.get("/v2/keys").error(404, "not_found");
    let method = client.request("POST /kv/a", "", "{}");
    method.error(405, "method_not_allowed");
    assert_eq!(method.headers["allow"], "GET, PUT, DELETE, HEAD, OPTIONS");
}

#[test]
fn a_value_that_is_too_large_is_refused_with_the_limit() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let line = "PUT /v1/buckets/default/keys/large";
    client.request(line, "", vec![7; VALUE_BYTES_MAX]).json(200);
    assert_eq!(client.get("/v1/buckets/default/keys/large").body, vec![7; VALUE_BYTES_MAX]);
    for length in [VALUE_BYTES_MAX + 1, 20 << 20] {
        let message = client.request(line, "", vec![7; length]).error(413, "invalid_argument");
        assert!(message.contains(&VALUE_BYTES_MAX.to_string()), "{message}");
    }
    assert_eq!(client.get("/livez").status, 200);
}

#[test]
fn a_node_without_a_quorum_is_live_but_not_ready() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    for path in ["/health", "/readyz", "/livez"] {
        assert_eq!(client.get(path).json(200)["status"], "ok", "{path}");
    }
    server.controls.has_no_quorum.store(true, Ordering::SeqCst);
    client.get("/health").error(503, "not_ready");
    client.get("/readyz").error(503, "not_ready");
    assert_eq!(client.get("/livez").status, 200);
}

#[test]
fn a_foreign_web_page_cannot_change_data() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let page = "origin: https://page.example\r\n";
    let refused = client.request("PUT /v1/buckets/default/keys/a", page, "v");
    assert!(refused.error(403, "permission_denied").contains("--cors-origin https://page.example"));
    client.request("PUT /v1/buckets/default/keys/a", "origin: http://drey\r\n", "v").json(200);
    let read = client.request("GET /v1/buckets/default/keys/a", page, "");
    assert!(read.status == 200 && !read.headers.contains_key("access-control-allow-origin"));
}
