//! Tests the live view of a node: its activity, and streams of events.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::support::http::Client;
use crate::support::server::{Server, TIMEOUT};

/// A streamed response.
pub(super) struct Events {
    stream: TcpStream,
    pub text: String,
}

impl Events {
    /// Sends the request, and waits until the node streams events.
    pub(super) fn open(server: &Server, target: &str, headers: &str) -> Events {
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET {target} HTTP/1.1\r\nhost: drey\r\n{headers}\r\n").unwrap();
        let mut events = Events { stream, text: String::new() };
        events.read_until("\n\n");
        assert!(events.text.contains("x-accel-buffering: no"), "nginx would hold the events back: {}", events.text);
        events
    }

    pub(super) fn read_until(&mut self, text: &str) {
        let mut part = [0; 4_096];
        while !self.text.contains(text) {
            let length = self.stream.read(&mut part).unwrap();
            assert!(length > 0, "the stream has ended: {}", self.text);
            self.text.push_str(std::str::from_utf8(&part[..length]).unwrap());
        }
    }

    pub(super) fn all(&self) -> Vec<Value> {
        let data = self.text.lines().filter_map(|line| line.strip_prefix("data: "));
        data.map(|data| serde_json::from_str(data).unwrap()).collect()
    }
}

#[test]
fn a_watcher_receives_the_selected_calls() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    // A watcher gets the calls of all nodes in this process, so no other test may use this bucket.
    client.request("PUT /v1/buckets/tailed", "", "{}").json(201);
    let mut watcher = Events::open(&server, "/v1/tail?kind=call&bucket=tailed", "");
    assert!(watcher.text.contains("content-type: text/event-stream"), "{}", watcher.text);
    client.request("PUT /v1/buckets/default/keys/other", "", "1").json(200);
    client.request("PUT /v1/buckets/tailed/keys/apple%0A", "", "secret").json(200);
    client.request("GET /v1/buckets/none/keys/x", "", "").error(404, "bucket_not_found");
    client.request("GET /v1/buckets/tailed/keys/pear", "", "").error(404, "key_not_found");
    watcher.read_until("pear");
    let events = watcher.all();
    let told = |event: &Value| {
        ["kind", "operation", "protocol", "bucket", "key", "code"]
            .map(|field| event[field].as_str().unwrap().to_owned())
    };
    assert_eq!(told(&events[0]), ["call", "put", "rest", "tailed", "apple\\n", "ok"]);
    assert_eq!(told(&events[1]), ["call", "get", "rest", "tailed", "pear", "ok"]);
    assert_eq!(events.len(), 2);
    assert!(events[0]["duration_us"].as_u64().unwrap() > 0 && events[0]["at_ms"].as_u64().unwrap() > 0);
    assert!(!watcher.text.contains("secret"), "values must not be shown");
}

#[test]
fn a_range_of_etcd_is_shown_with_its_call_and_its_key() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    // As above, no other test may use this bucket.
    let mut watcher = Events::open(&server, "/v1/tail?kind=call&bucket=tailed-keyspace", "");
    let pods = r#"{"key":"L3BvZHMv","range_end":"L3BvZHMw"}"#;
    client.request("POST /v3/kv/range", "drey-bucket: tailed-keyspace\r\n", pods).json(200);
    watcher.read_until("}\n\n");
    let call = &watcher.all()[0];
    assert_eq!([&call["command"], &call["key"]], ["KV/Range", "/pods/"]);
}

#[test]
fn without_follow_the_stream_ends() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.send(b"GET /v1/tail?follow=false&recent=5 HTTP/1.1\r\nhost: drey\r\nconnection: close\r\n\r\n");
    let answer = client.receive(false);
    assert_eq!((answer.status, answer.headers["transfer-encoding"].as_str()), (200, "chunked"));
    let mut rest = String::new();
    client.read_to_end(&mut rest);
    assert!(rest.ends_with("0\r\n\r\n"), "{rest:?}");
    let mut client = Client::connect(&server);
    client.get("/v1/tail?level=loud").error(400, "invalid_argument");
    client.get("/v1/tail?member=nobody").error(404, "not_found");
}

#[test]
fn activity_has_rates_and_latencies() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let mut since_ms = 0;
    let step = loop {
        client.request("PUT /v1/buckets/default/keys/a", "", "1").json(200);
        client.request("GET /v1/buckets/default/keys/a", "", "");
        let activity = client.get(&format!("/v1/activity?since_ms={since_ms}")).json(200);
        assert_eq!(activity["step_ms"], 1_000);
        let steps = activity["steps"].as_array().unwrap();
        assert!(steps.iter().all(|step| step["at_ms"].as_u64().unwrap() > since_ms), "each step is returned once");
        if let Some(step) = steps.last() {
            since_ms = step["at_ms"].as_u64().unwrap();
            if step["writes"].as_f64().unwrap() > 0.0 {
                break step.clone();
            }
        }
    };
    assert!(step["reads"].as_f64().unwrap() > 0.0, "{step}");
    assert!(step["write_p50_us"].as_u64().unwrap() <= step["write_p99_us"].as_u64().unwrap(), "{step}");
    assert!(step["memory_bytes"].as_u64().unwrap() > 1 << 20 && step["connections"].as_u64().unwrap() > 0, "{step}");
}
