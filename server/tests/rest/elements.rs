//! Tests the edits of collections.

use std::io::BufReader;
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::support::http::Client;
use crate::support::redis::Redis;
use crate::support::server::Server;

const EDIT: &str = "POST /v1/buckets/default/elements";

/// Creates a collection of each type, with the type as its key.
fn prepare(server: &Server) -> (Client, Redis) {
    let client = Client::connect(server);
    let mut redis = Redis(BufReader::new(TcpStream::connect(server.address()).unwrap()));
    for line in ["HSET hash a 1 b 2", "RPUSH list x y x", "SADD set a", "ZADD zset 1e30 a 2 b", "XADD stream 1-1 f v"] {
        redis.request(line);
    }
    (client, redis)
}

fn edit(kind: &str, before: &str, after: &str) -> String {
    let row = |row: &str| if row.is_empty() { Value::Null } else { json!(row.split(' ').collect::<Vec<_>>()) };
    let position = (!before.is_empty()).then_some(2);
    json!({"key": kind, "type": kind, "before": row(before), "after": row(after), "position": position}).to_string()
}

#[test]
fn an_edit_applies_only_to_the_element_that_was_read() {
    let server = Server::start();
    let (mut client, mut redis) = prepare(&server);
    redis.request("HEXPIRE hash 3600 FIELDS 1 a");
    for (kind, before, after, succeeds) in [
        ("hash", "", "a 9", false),
        ("hash", "a 0", "a 9", false),
        ("hash", "a 1", "a 3", true),
        ("hash", "b 0", "", false),
        ("hash", "b 2", "", true),
        ("hash", "b 2", "b 9", false),
        ("hash", "", "c 4", true),
        ("list", "y", "", false),
        ("list", "x", "", true),
        ("list", "", "z", true),
        ("list", "z", "w", true),
        ("set", "", "a", false),
        ("set", "", "b", true),
        ("set", "a", "", true),
        ("zset", "", "a 5", false),
        ("zset", "b 3", "", false),
        ("zset", "a 1e30", "a 0.5", true),
        ("zset", "b 2", "", true),
        ("stream", "", "* g w", true),
        ("stream", "1-1", "", true),
        ("stream", "1-1", "", false),
    ] {
        let answer = client.request(EDIT, "", edit(kind, before, after)).json(200);
        assert_eq!(answer["succeeded"], succeeds, "{kind}: {before} to {after}");
    }
    let mut rows = |key| client.get(&format!("/v1/buckets/default/elements?key={key}")).json(200)["elements"].clone();
    assert_eq!(rows("list"), json!([["x"], ["y"], ["w"]]));
    assert_eq!(rows("set"), json!([["b"]]));
    assert_eq!(rows("zset"), json!([["a", "0.5"]]));
    assert_eq!(rows("stream")[0][1], "g");
    let hash = rows("hash");
    assert_eq!(json!([hash[0][1], hash[1]]), json!(["3", ["c", "4"]]));
    assert!(hash[0][2].is_string(), "the field keeps its time to live: {hash}");
}

#[test]
fn bad_edits_are_refused() {
    let server = Server::start();
    let (mut client, _) = prepare(&server);
    for (body, words) in [
        (edit("hash", "a 1", "b 1"), "only its value"),
        (edit("set", "", ""), "one member"),
        (edit("zset", "b 2", "b many"), "float"),
        (edit("stream", "", "NOMKSTREAM f v"), "`*`"),
        (json!({"key": "list", "type": "list", "after": ["x"], "position": 0}).to_string(), "at the end"),
        (edit("bitmap", "", "0 a"), "cannot be edited"),
        (edit("tree", "", "a"), "one of"),
        (json!({"key": "list", "type": "list", "before": ["x"]}).to_string(), "position"),
    ] {
        assert!(client.request(EDIT, "", &body).error(400, "invalid_argument").contains(words), "{body}");
    }
    for key in ["hash", "none"] {
        let body = json!({"key": key, "type": "set", "after": ["a"]}).to_string();
        assert_eq!(client.request(EDIT, "", body).json(200)["succeeded"], false);
    }
}

#[test]
fn writes_to_other_elements_do_not_hinder_an_edit() {
    let server = Server::start();
    let (mut client, mut redis) = prepare(&server);
    std::thread::scope(|scope| {
        let edits = scope.spawn(move || {
            for number in 1..10 {
                let body = edit("hash", &format!("a {number}"), &format!("a {}", number + 1));
                assert_eq!(client.request(EDIT, "", body).json(200)["succeeded"], true);
            }
        });
        while !edits.is_finished() {
            redis.request("HINCRBY hash b 1");
        }
    });
}
