//! Tests the OpenAPI description: it is complete, and every described call is served.

use serde_json::Value;

use crate::support::http::Client;
use crate::support::server::Server;

/// Calls `visit` with every nested object.
fn walk(value: &Value, visit: &mut impl FnMut(&serde_json::Map<String, Value>)) {
    match value {
        Value::Object(object) => {
            visit(object);
            object.values().for_each(|value| walk(value, visit));
        }
        Value::Array(values) => values.iter().for_each(|value| walk(value, visit)),
        _ => {}
    }
}

#[test]
fn every_described_call_is_served_and_every_reference_exists() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let description = client.get("/openapi.json").json(200);
    assert_eq!(description["openapi"], "3.1.0");
    walk(&description, &mut |object| {
        if let Some(reference) = object.get("$ref").and_then(Value::as_str) {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(description.pointer(pointer).is_some(), "{reference}");
        }
    });
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.len() >= 20, "{}", paths.len());
    for (path, calls) in paths {
        let path = path.replace("{bucket}", "none").replace("{key}", "none").replace("{name}", "none");
        let allowed = client.request(&format!("OPTIONS {path}"), "", "").headers["allow"].clone();
        for (method, call) in calls.as_object().unwrap() {
            assert!(allowed.contains(&method.to_uppercase()), "{method} {path}: {allowed}");
            assert!(!call["summary"].as_str().unwrap().is_empty() && call["responses"]["400"].is_object());
        }
    }
    let put = &description["paths"]["/v1/buckets/{bucket}/keys/{key}"]["put"];
    let names: Vec<_> = put["parameters"].as_array().unwrap().iter().map(|parameter| &parameter["name"]).collect();
    for name in ["bucket", "key", "ttl", "if-match", "if-none-match", "idempotency-key", "drey-ttl-ms"] {
        assert!(names.iter().any(|found| *found == name), "{name}: {names:?}");
    }
}

#[test]
fn status_and_cluster_match_the_command_line() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let node = client.get("/status").json(200);
    assert_eq!((node["name"].as_str(), node["state"].as_str()), (Some("n1"), Some("serving")));
    assert_eq!(node["address"], server.address().to_string());
    let cluster = client.get("/cluster").json(200);
    assert_eq!(cluster["members"][0]["role"], "voter");
    assert_eq!(client.get("/v1/members").json(200)["members"], cluster["members"]);
    client.request("DELETE /v1/members/none", "", "").error(404, "not_found");
    client.request("POST /v1/members/none/transfer", "", "").error(404, "not_found");
    client.request("POST /v1/members/n1/transfer?group=2", "", "").json(200);
}
