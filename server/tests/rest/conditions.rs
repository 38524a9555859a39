//! Tests that each call obeys a condition or refuses it, and that no header makes a node store
//! something other than its sender meant. The calls come from the description of the API, so a new
//! one is tested without a change here.

use std::io::BufReader;
use std::net::TcpStream;
use std::thread;

use crate::support::http::Client;
use crate::support::redis::Redis;
use crate::support::server::Server;

const KEY: &str = "/v1/buckets/fruits/keys/apple";
const LONG_AGO: &str = "Thu, 01 Jan 1970 00:00:00 GMT";

/// Creates everything that [`calls`] names. Returns a client.
fn prepare(server: &Server) -> Client {
    let mut client = Client::connect(server);
    client.request("PUT /v1/buckets/fruits", "", r#"{"history_ms": 60000}"#).json(201);
    client.request(&format!("PUT {KEY}"), "", "red").json(200);
    client.request("PUT /kv/apple", "", r#"{"value": "red"}"#).json(200);
    assert_eq!(Redis(BufReader::new(TcpStream::connect(server.address()).unwrap())).request("SADD basket pear"), ":1");
    client
}

/// Returns the method and a target of each call.
fn calls(client: &mut Client) -> Vec<(String, String)> {
    let description = client.get("/openapi.json").json(200);
    let mut calls = Vec::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        let name = if path.starts_with("/dashboard") { "icon.svg" } else { "n1" };
        let path = path.replace("{bucket}", "fruits").replace("{key}", "apple").replace("{name}", name);
        // A bucket with history has no collections.
        let path = path
            .replace("{id}", "first")
            .replace("{check}", "serializable_read")
            .replace("fruits/elements", "default/elements");
        for (method, call) in methods.as_object().unwrap() {
            let has = |name: &str| call["parameters"].as_array().unwrap().iter().any(|found| found["name"] == name);
            let wanted = [
                ("follow", "?follow=false"),
                ("all", "?all=true"),
                ("ttl", "?ttl=1h"),
                ("to", "?to=now"),
                ("position", "?key=basket"),
                ("before", "?key=apple"),
                ("show_secrets", "?key=apple"),
            ];
            let other = if path.ends_with("/facts") { "?key=apple" } else { "" };
            let query = wanted.into_iter().find(|(name, _)| has(name)).map_or(other, |(_, query)| query);
            calls.push((method.to_uppercase(), format!("{path}{query}")));
        }
    }
    assert!(calls.len() >= 40, "{calls:?}");
    calls
}

#[test]
fn every_read_obeys_its_conditions() {
    let server = Server::start();
    let mut client = prepare(&server);
    for (_, target) in calls(&mut client).into_iter().filter(|(method, _)| method == "GET") {
        let plain = client.request(&format!("HEAD {target}"), "", "");
        assert_eq!(plain.status, 200, "{target}");
        let mut expected = vec![
            ("if-match: *".to_owned(), 200),
            (r#"if-match: "999", "other""#.to_owned(), 412),
            ("if-none-match: *".to_owned(), 304),
            (r#"if-none-match: "999", W/"other""#.to_owned(), 200),
            ("if-none-match: *\r\nif-match: \"999\"".to_owned(), 412),
            // There are neither dates nor ranges.
            (format!("if-unmodified-since: {LONG_AGO}\r\nif-modified-since: Fri, 01 Jan 2100 00:00:00 GMT"), 200),
            ("range: bytes=0-0\r\nif-range: \"999\"".to_owned(), 200),
        ];
        if let Some(tag) = plain.headers.get("etag") {
            expected.extend([
                (format!("if-match: \"999\", {tag}"), 200),
                (format!("if-none-match: \"a,b\",W/{tag}"), 304),
                (format!("if-none-match: \"999\"\r\nif-none-match: {tag}"), 304),
                (format!("if-match: {tag}\r\nif-none-match: {tag}"), 304),
            ]);
        }
        for (headers, status) in expected {
            // The client of the test cannot read a stream.
            let method = if status == 200 { "HEAD" } else { "GET" };
            let answer = client.request(&format!("{method} {target}"), &format!("{headers}\r\n"), "");
            assert_eq!(
                (answer.status, answer.headers.get("etag")),
                (status, plain.headers.get("etag")),
                "{target} {headers}"
            );
        }
    }
    client.request("GET /kv/none", "if-match: *\r\n", "").error(404, "key_not_found");
}

#[test]
fn no_write_happens_against_its_headers() {
    let server = Server::start();
    let mut client = prepare(&server);
    let contents = |client: &mut Client| {
        ["/v1/buckets/fruits/keys", "/v1/buckets/default/keys", "/v1/snapshots"].map(|path| {
            let mut listing = client.get(path).json(200);
            // The version of a listing is that of its group, which also rises with a write that changes nothing.
            listing.as_object_mut().unwrap().remove("version");
            listing
        })
    };
    let before = contents(&mut client);
    let unmet = [
        ("if-match", r#""999""#),
        ("if-match", r#""998", "999""#),
        ("if-none-match", "*"),
        ("if-unmodified-since", LONG_AGO),
        ("content-range", "bytes 2-15/100"),
    ];
    for (method, target) in calls(&mut client).into_iter().filter(|(method, _)| method != "GET") {
        let body = if target.contains("apple") { r#"{"value": "x"}"# } else { "" };
        for (name, value) in unmet {
            let answer = client.request(&format!("{method} {target}"), &format!("{name}: {value}\r\n"), body);
            let text = answer.text().to_lowercase();
            let is_refused = answer.status == 400 && text.contains(name);
            assert!(answer.status == 412 || is_refused, "{method} {target} with {name}: {} {text}", answer.status);
        }
    }
    assert_eq!(contents(&mut client), before);
}

#[test]
fn writes_of_a_key_take_lists_and_both_headers() {
    let server = Server::start();
    let mut client = prepare(&server);
    let cases = [
        (r#"if-match: "999", TAG"#, 200),
        ("if-match: \"other\"\r\nif-match: TAG", 200),
        (r#"if-match: "other""#, 412),
        (r#"if-none-match: "999", "other""#, 200),
        (r#"if-none-match: "999", W/TAG"#, 412),
        ("if-match: *\r\nif-none-match: \"999\"", 200),
        ("if-match: TAG\r\nif-none-match: TAG", 412),
        ("if-match: TAG\r\nif-unmodified-since: Thu, 01 Jan 1970 00:00:00 GMT", 200),
    ];
    let writes = [
        ("PUT", KEY, ""),
        ("PATCH", KEY, "?ttl=1h"),
        ("DELETE", KEY, ""),
        ("PUT", "/kv/a", ""),
        ("DELETE", "/kv/a", ""),
    ];
    for (method, path, query) in writes {
        for (headers, status) in cases {
            let tag = client.request(&format!("PUT {path}"), "", r#"{"value": "x"}"#).headers["etag"].clone();
            let headers = format!("{}\r\n", headers.replace("TAG", &tag));
            client.request(&format!("{method} {path}{query}"), &headers, r#"{"value": "y"}"#).json(status);
            let is_unchanged = client.get(path).headers.get("etag") == Some(&tag);
            assert_eq!(is_unchanged, status == 412, "{method} {path} {headers}");
        }
    }
    client.request("PUT /kv/new", "if-match: \"1\", \"2\"\r\n", r#"{"value": "x"}"#).json(412);
    client.request("PUT /kv/new", "if-none-match: \"1\", \"2\"\r\n", r#"{"value": "x"}"#).json(200);
}

#[test]
fn a_list_lets_one_of_several_writers_win_and_the_winner_can_repeat() {
    let server = Server::start();
    let mut client = prepare(&server);
    for round in 0..10 {
        let tag = client.get(KEY).headers["etag"].clone();
        let write = |writer: usize| {
            let headers = format!("if-match: \"other\", {tag}\r\nidempotency-key: {round}-{writer}\r\n");
            Client::connect(&server).request(&format!("PUT {KEY}"), &headers, "green")
        };
        let answers = thread::scope(|scope| {
            [0, 1, 2, 3].map(|writer| scope.spawn(move || write(writer))).map(|writer| writer.join().unwrap())
        });
        let winners: Vec<usize> = (0..answers.len()).filter(|writer| answers[*writer].status != 412).collect();
        assert_eq!(winners.len(), 1, "{answers:?}");
        assert_eq!(write(winners[0]).json(200), answers[winners[0]].json(200));
    }
}

#[test]
fn the_existence_of_a_bucket_can_be_a_condition() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/b", "if-none-match: *\r\n", "").json(201);
    client.request("PUT /v1/buckets/b", "if-none-match: *\r\n", "").error(412, "condition_failed");
    client.request("DELETE /v1/buckets/b", "if-match: *\r\n", "").json(200);
    client.request("DELETE /v1/buckets/b", "if-match: *\r\n", "").error(412, "condition_failed");
}

#[test]
fn an_encoded_body_is_never_stored() {
    let server = Server::start();
    let mut client = prepare(&server);
    let put = format!("PUT {KEY}");
    for codings in ["gzip", "identity, br", "identity\r\ncontent-encoding: gzip"] {
        let answer = client.request(&put, &format!("content-encoding: {codings}\r\n"), "packed");
        answer.error(415, "invalid_argument");
        assert_eq!(answer.headers["accept-encoding"], "identity");
    }
    client.send(
        format!("{put} HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip, chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n").as_bytes(),
    );
    client.receive(true).error(501, "unimplemented");
    assert_eq!(client.get(KEY).text(), "red");
    client.request(&put, "content-encoding: Identity\r\n", "plain").json(200);
}

#[test]
fn the_simple_form_takes_a_time_to_live_from_its_header() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /kv/a", "drey-ttl-ms: 90000\r\n", r#"{"value": "x"}"#).json(200);
    assert!(client.get("/kv/a").json(200)["ttl_ms"].is_u64());
}
