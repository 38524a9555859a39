//! Tests the types of keys, and the fields of objects of Kubernetes.

use serde_json::json;

use crate::support::http::Client;
use crate::support::server::Server;

/// Returns a Secret in protobuf. The password has three bytes.
fn secret(password: &str) -> Vec<u8> {
    [b"k8s\0\x0a\x0c\x0a\x02v1\x12\x06Secret\x12\x11\x0a\x04\x0a\x02db\x12\x09\x0a\x02pw\x12\x03", password.as_bytes()]
        .concat()
}

#[test]
fn keys_have_types_and_sizes() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    for (key, value) in [("a", &b"[1"[..]), ("b", b"[1]"), ("c", b"\xff"), ("d", &secret("one"))] {
        client.request(&format!("PUT /v1/buckets/default/keys/{key}"), "", value).json(200);
    }
    let found = client.get("/v1/buckets/default/types?key=a&key=none&key=b&key=c&key=d").json(200);
    let types = found["types"].as_array().unwrap().iter().map(|it| json!([it["type"], it["kind"], it["bytes"]]));
    let expected = json!([
        ["text", null, 2],
        [null, null, null],
        ["json", null, 3],
        ["binary", null, 1],
        ["object", "Secret", 37]
    ]);
    assert_eq!(json!(types.collect::<Vec<_>>()), expected);
}

#[test]
fn each_version_of_a_secret_is_hidden_until_it_is_asked_for() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/h", "", r#"{"history_ms": 60000}"#).json(201);
    let first = client.request("PUT /v1/buckets/h/keys/s", "", secret("old")).json(200)["version"].clone();
    let plain = client.request("PUT /v1/buckets/h/keys/plain", "", "text").json(200)["version"].clone();
    client.request("PUT /v1/buckets/h/keys/s", "", secret("new")).json(200);
    let mut get = |query: &str| client.get(&format!("/v1/buckets/h/object?{query}"));
    for (query, password) in [("key=s".to_owned(), "new"), (format!("key=s&version={first}"), "old")] {
        let hidden = get(&query).json(200);
        assert_eq!(hidden["object"]["title"], "Secret db");
        assert!(!hidden.to_string().contains(password), "{hidden}");
        let shown = get(&format!("{query}&show_secrets=true")).json(200);
        assert_eq!(shown["object"]["fields"][3], json!({"line": format!("data.pw: {password}")}));
    }
    assert_eq!(get("key=plain").json(200), json!({}));
    get("key=none").error(404, "not_found");
    get(&format!("key=s&version={plain}")).error(404, "not_found");
}
