//! Tests that large deletes leave a line in the audit log, whose version undoes them.

use std::io::BufReader;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// Waits for the line of an action.
fn line(cluster: &Cluster, action: &str) -> String {
    let until = Instant::now() + Duration::from_secs(20);
    loop {
        let log = cluster.log(0);
        if let Some(line) = log.lines().find(|line| line.contains("audit: deleted") && line.contains(action)) {
            return line.to_owned();
        }
        assert!(Instant::now() < until, "no {action:?} in {log}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn emptying_and_large_deletes_are_logged_with_their_caller() {
    let cluster = Cluster::start_single();
    let root = cluster.command(0, &["token", "create", "root", "--admin"]);
    let as_root = format!("authorization: Bearer {}\r\n", root["token"].as_str().unwrap());
    let mut http = Client::connect_to(cluster.address(0).parse().unwrap());
    let mut call = |line: &str, body: Value| {
        let answer = http.request(line, &as_root, if body.is_null() { String::new() } else { body.to_string() });
        assert!(answer.status < 300, "{line}: {}", answer.text());
    };
    for (bucket, keys) in [("small", 999), ("large", 1_000), ("batch", 1_000)] {
        call(&format!("PUT /v1/buckets/{bucket}"), json!({}));
        let puts: Vec<_> = (0..keys).map(|key| json!({"put": {"key": format!("a{key}"), "value": "v"}})).collect();
        call(&format!("POST /v1/buckets/{bucket}/batch"), json!({"ops": puts}));
    }
    call("DELETE /v1/buckets/small/keys?prefix=a", Value::Null);
    call("DELETE /v1/buckets/large/keys?prefix=a", Value::Null);
    call("POST /v1/buckets/batch/batch", json!({"ops": [{"delete_range": {"range": {"prefix": "a"}}}]}));
    call("POST /v3/kv/put", json!({"key": "YQ==", "value": "dg=="}));
    call("POST /v3/kv/deleterange", json!({"key": "AA==", "range_end": "AA=="}));
    for (action, keys) in [("delete large/[a..b)", 1_000), ("delete batch/[a..b)", 1_000), ("empty bucket etcd", 1)] {
        let line = line(&cluster, action);
        assert!(line.contains("root") && line.contains(&format!("keys={keys} ")), "{line}");
    }
    assert!(!cluster.log(0).contains("delete small/"));
}

#[test]
fn the_logged_version_undoes_an_emptying() {
    let cluster = Cluster::start_single();
    cluster.command(0, &["create", "config", "--history", "1h"]);
    cluster.command(0, &["set", "config", "k", "v"]);
    cluster.command(0, &["delete", "config", "--all"]);
    let line = line(&cluster, "empty bucket config");
    let version = line.split("version_before=").nth(1).unwrap().trim();
    assert_eq!(cluster.command(0, &["get", "config", "k", "--at", version])["value"], "v");
    cluster.command(0, &["drop", "config"]);
    assert!(self::line(&cluster, "drop bucket config").contains("restore_to=20"));
}

#[test]
fn a_flush_of_redis_is_logged_for_each_bucket_with_its_caller() {
    let cluster = Cluster::start_single();
    let created = cluster.command(0, &["token", "create", "janitor", "--admin"]);
    let mut redis = Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap()));
    let login = format!("AUTH {}", created["token"].as_str().unwrap());
    for command in [&login, "SET k v", "SELECT 1", "SET k v", "FLUSHALL"] {
        assert_eq!(redis.request(command), "+OK", "{command}");
    }
    for bucket in ["default", "db1"] {
        let line = line(&cluster, &format!("empty bucket {bucket}"));
        assert!(line.contains("janitor"), "{line}");
    }
}
