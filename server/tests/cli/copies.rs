//! Tests `drey copy`, and a backup to a pipe, with a real node.

use std::io::Read;

use serde_json::json;

use crate::redis::server::Server;
use crate::support::command_line::{CommandResult, command, finish};

fn drey(server: &Server, line: &str) -> CommandResult {
    finish(command(&server.address().to_string(), line.split(' ')).spawn().unwrap())
}

#[test]
fn a_copy_adds_what_is_missing_and_replaces_only_on_request() {
    let server = Server::start();
    let mut redis = server.connect();
    for line in ["SET a/kept old", "SET a/lost v EX 1000", "RPUSH a/jobs 1 2", "RPUSH a/queue old", "SET b v"] {
        assert!(!redis.request(line).starts_with('-'));
    }
    drey(&server, "create live --ttl 1h").done();
    redis.check("SELECT live", "+OK");
    redis.check("SET a/kept new", "+OK");
    redis.check("RPUSH a/queue new", ":1");

    let copied = drey(&server, "copy default live --prefix a/").done();
    assert_eq!(copied.json(), json!({"copied": 2, "kept": 2, "failed": 0}));
    redis.check("MGET a/kept a/lost", "*2 $3 new $1 v");
    redis.check("LINDEX a/queue 0", "$3 new");
    redis.check("LRANGE a/jobs 0 -1", "*2 $1 1 $1 2");
    redis.check("TTL a/jobs", ":-1");
    redis.check("EXISTS b", ":0");
    let ttl: u64 = redis.request("TTL a/lost")[1..].trim().parse().unwrap();
    assert!((900..=1_000).contains(&ttl), "{ttl}");

    assert_eq!(drey(&server, "copy default live --replace").done().json()["copied"], 5);
    redis.check("GET a/kept", "$3 old");
    redis.check("LRANGE a/queue 0 -1", "*1 $3 old");
    drey(&server, "copy default live none").failed(1, &["no such key"]);
    drey(&server, "copy default default").failed(2, &["the same"]);
}

#[test]
fn a_collection_that_cannot_be_copied_is_named_and_the_other_keys_are_copied() {
    let server = Server::start();
    let mut redis = server.connect();
    redis.check("RPUSH jobs 1", ":1");
    redis.check("SET k v", "+OK");
    for (bucket, options) in [("past", " --history 1h"), ("3", "")] {
        drey(&server, &format!("create {bucket}{options}")).done();
        let result = drey(&server, &format!("copy default {bucket}"));
        assert_eq!(result.json(), json!({"copied": 1, "kept": 0, "failed": 1}));
        assert!(result.code == Some(5) && result.err.contains("`jobs`"), "{result:?}");
    }
}

#[test]
fn a_backup_fails_if_its_reader_closes_the_pipe() {
    let server = Server::start();
    // It cannot be compressed, and is far more than a pipe holds.
    let mut redis = server.connect();
    for key in 0..200 {
        let value: String =
            (0..500u64).map(|at| format!("{:016x}", (key * 500 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect();
        redis.check(&format!("SET {key} {value}"), "+OK");
    }
    let mut child = command(&server.address().to_string(), ["backup", "save", "-"]).spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut [0; 1_000]).unwrap();
    let result = finish(child);
    assert!(result.code == Some(5) && result.err.contains("the whole archive"), "{result:?}");
}
