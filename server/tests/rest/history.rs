//! Tests the calls on buckets with history.

use serde_json::json;

use crate::support::http::Client;
use crate::support::server::Server;

#[test]
fn the_past_is_read_until_it_is_compacted() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let mut ask =
        |method: &str, rest: &str, body: &str| client.request(&format!("{method} /v1/buckets/h{rest}"), "", body);
    ask("PUT", "", r#"{"history_ms": 5}"#).error(400, "invalid_argument");
    assert_eq!(ask("PUT", "", r#"{"history_ms": 60000}"#).json(201)["history"]["first_version"], 2);
    for (key, value) in [("a", "3"), ("b", "4"), ("a", "5")] {
        assert_eq!(ask("PUT", &format!("/keys/{key}"), value).json(200)["version"].to_string(), value);
    }
    let page = ask("GET", "/keys?at=now&limit=1", "").json(200);
    ask("DELETE", "/keys/b", "").json(200);
    let rest = format!("/keys?at_version={}&next={}", page["at_version"], page["next"].as_str().unwrap());
    assert_eq!(ask("GET", &rest, "").json(200)["entries"], json!([{"key": "b", "value": "4", "version": 4}]));
    assert_eq!(ask("GET", "/keys/a?at_version=4", "").text(), "3");
    assert_eq!(ask("GET", "/keys?key=a&key=b&at=3", "").json(200)["entries"].as_array().unwrap().len(), 1);
    let versions = ask("GET", "/versions?key=b&limit=1", "").json(200);
    assert_eq!(json!([versions["versions"][0]["kind"], versions["more"]]), json!(["delete", true]));

    ask("GET", "/keys/a?at_version=7", "").error(409, "future_version");
    ask("GET", "/keys/a?at=soon", "").error(400, "invalid_argument");
    assert_eq!(ask("POST", "/compact?to=5", "").json(200)["history"]["first_version"], 5);
    for gone in ["/keys/a?at_version=4", "/keys?at=1h+ago", "/watch?from=4"] {
        assert!(ask("GET", gone, "").error(410, "compacted").contains('5'), "{gone}");
    }
    ask("PUT", "/history", r#"{"keep_ms": 90000}"#).json(200);
    assert_eq!(ask("GET", "", "").json(200)["history"]["keep_ms"], 90_000);
    ask("DELETE", "/history", "").json(200);
    ask("GET", "/versions?key=a", "").error(409, "no_history");
}
