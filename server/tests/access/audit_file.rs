//! Tests the audit log as evidence: in its own file, with reads, and beside a busy program.

use std::path::Path;

use serde_json::Value;

use crate::support::command_line::Home;
use crate::support::site::{Site, until};

fn lines(path: &Path, identity: &str, message: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let all = complete.map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.filter(|line| line["identity"] == identity && line["message"] == format!("audit: {message}")).collect()
}

#[test]
fn a_busy_program_is_counted_and_silences_nobody() {
    let directory = Home::new();
    let file = directory.path("audit.log");
    let mut site =
        Site::start(&["--audit-log", file.to_str().unwrap(), "--log-level", "error", "--audit-writes", "default"]);
    let web = site.token("token create web --grant default/web:*:write");
    let alice = site.token("token create alice --grant *:write");
    for _ in 0..150 {
        let mut redis = site.redis(&web);
        assert!(redis.request("GET other").starts_with("-NOPERM"));
        assert_eq!(redis.request("SET web:k v"), "+OK");
    }
    let mut redis = site.redis(&alice);
    for _ in 0..3 {
        assert_eq!([redis.request("SET k v"), redis.request("FLUSHDB")], ["+OK", "+OK"]);
    }
    site.cluster.stop(0);
    for message in ["logged in", "denied"] {
        let repeats: Vec<_> = lines(&file, "web", message).iter().map(|line| line["repeats"].as_u64()).collect();
        assert_eq!((repeats[0], repeats.iter().map(|count| count.unwrap_or(1)).sum::<u64>()), (None, 150));
        assert!(repeats.len() < 10, "{repeats:?}");
    }
    assert_eq!(lines(&file, "web", "wrote").len(), 150);
    assert_eq!([lines(&file, "alice", "logged in").len(), lines(&file, "alice", "deleted").len()], [1, 3]);
    assert!(!site.cluster.log(0).contains("audit:"));
}

#[test]
fn reads_of_every_protocol_are_logged_across_a_rotation() {
    let directory = Home::new();
    let file = directory.path("audit.log");
    let site = Site::start(&["--audit-log", file.to_str().unwrap(), "--audit-reads", "secrets,default"]);
    let token = site.token("token create app --grant secrets:write --grant default:write --grant other:admin");
    site.consul_put(&token, "k", "v");
    site.run(&token, "create other").done();
    site.run(&token, "get other unlogged");
    site.run(&token, "get secrets by-grpc");
    site.etcd_get(&token, "by-etcd");
    let has =
        |path: &Path, key: &str| lines(path, "app", "read").iter().any(|line| line["keys"].to_string().contains(key));
    until("the first reads are logged", || has(&file, "by-grpc") && has(&file, "by-etcd"));

    let rotated = directory.path("audit.log.1");
    std::fs::rename(&file, &rotated).unwrap();
    site.consul_get(&token, "by-consul");
    site.http(&token, "GET /v1/buckets/secrets/keys/by-rest", "");
    let mut redis = site.redis(&token);
    for command in ["SET written v", "GET by-get", "HGETALL by-hgetall", "LPOP by-lpop", "GETDEL by-getdel"] {
        redis.request(command);
    }
    let keys = ["by-consul", "by-rest", "by-get", "by-hgetall", "by-lpop", "by-getdel"];
    until("the later reads are in a new file", || keys.iter().all(|key| has(&file, key)));
    assert!(!has(&rotated, "unlogged") && !has(&rotated, "by-consul") && !has(&file, "written"));
}
