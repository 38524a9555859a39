//! Tests collections in the whole product. `.ci/acceptance/valkey-comparison` tests each command.

use std::io::Write;

use super::cluster::{connect, start, wait_for};
use super::functions;
use super::server::TIMEOUT;
use crate::support::command_line::{CommandResult, command, finish};
use crate::support::http;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// The list and the sorted set have several parts.
const FILL: [&str; 9] = [
    "HSET hash name Ada empty \"\"",
    "EXPIRE hash 100000",
    "SADD set \"\\xff\\x00\" b",
    "SET plain text",
    "SETBIT bits 100000000 1",
    "EVAL \"for i = 1, 600 do local text = i .. string.rep('.', 500) redis.call('RPUSH', 'list', text) \
     redis.call('ZADD', 'zset', i / 7, text) redis.call('XADD', 'stream', i, 'number', i) end\" 0",
    "XGROUP CREATE stream workers 0",
    "XREADGROUP GROUP workers one COUNT 150 STREAMS stream >",
    "XDEL stream 600",
];
const READS: [&str; 12] = [
    "HGETALL hash",
    "SMEMBERS set",
    "GET plain",
    "BITPOS bits 1",
    "STRLEN bits",
    "LRANGE list 0 -1",
    "ZRANGE zset 0 -1 WITHSCORES",
    "XRANGE stream - +",
    "XINFO STREAM stream",
    "XINFO GROUPS stream",
    "XPENDING stream workers",
    "EVAL \"return redis.call('TTL', 'hash') > 0\" 0",
];

fn run_all(client: &mut Redis, commands: &[&str]) -> Vec<String> {
    commands
        .iter()
        .map(|line| client.request(line))
        .inspect(|reply| assert!(!reply.starts_with('-'), "{reply}"))
        .collect()
}

pub(super) fn drey(cluster: &Cluster, line: &str) -> CommandResult {
    finish(command(cluster.address(0), line.split_whitespace()).spawn().unwrap())
}

pub(super) fn single() -> (Cluster, Redis) {
    let cluster = Cluster::start_single();
    drey(&cluster, "ls").done();
    let client = connect(&cluster, 0);
    (cluster, client)
}

/// Sends a command, and waits until its node counts this many blocked clients.
fn block(cluster: &Cluster, node: usize, line: &str, count: usize) -> Redis {
    let mut client = connect(cluster, node);
    client.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).unwrap();
    wait_for_blocked(cluster, node, count);
    client
}

fn wait_for_blocked(cluster: &Cluster, node: usize, count: usize) {
    let (mut other, began) = (connect(cluster, node), std::time::Instant::now());
    while !other.request("INFO clients").contains(&format!("blocked_clients:{count}\r")) {
        assert!(began.elapsed() < TIMEOUT);
    }
    // This task follows theirs.
    other.request("LLEN none");
}

#[test]
fn every_kind_of_copy_has_all_collections() {
    let ((mut cluster, mut client), files) = (single(), tempfile::tempdir().unwrap());
    let files = files.path().display();
    run_all(&mut client, &FILL);
    let expected = run_all(&mut client, &READS);
    cluster.kill(0);
    let recover = format!("recover --data-dir {} --save {files}/recovered", cluster.data_dir(0).display());
    assert_eq!(finish(command("", recover.split(' ')).env_clear().spawn().unwrap()).code, Some(0));
    let recovered = std::fs::read_to_string(format!("{files}/recovered")).unwrap().repeat(2);
    let mut lines: Vec<_> = recovered.split_inclusive('\n').collect();
    lines.sort_unstable();
    std::fs::write(format!("{files}/recovered"), lines.concat()).unwrap();
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    let commands = format!(
        "create imported; export default {files}/rows; import imported {files}/rows; create copied; \
         import copied redis://{}; backup save {files}/backup; backup restore {files}/backup default=restored; \
         backup restore {files}/recovered default=recovered",
        cluster.address(0)
    );
    commands.split(';').for_each(|line| drop(drey(&cluster, line).done()));
    let mut client = connect(&cluster, 0);
    for bucket in ["default", "imported", "copied", "restored", "recovered"] {
        assert_eq!(client.request(&format!("SELECT {bucket}")), "+OK");
        assert!(run_all(&mut client, &READS) == expected, "{bucket}");
    }
    drey(&cluster, &format!("export default {files}/rows.csv")).failed(5, &["collections"]);
    std::fs::write(format!("{files}/rows.csv"), "earlier").unwrap();
    drey(&cluster, &format!("export default {files}/rows.csv")).failed(5, &["collections"]);
    assert_eq!(std::fs::read_to_string(format!("{files}/rows.csv")).unwrap(), "earlier");
}

#[test]
fn a_backup_and_a_restart_keep_functions_and_the_times_of_fields() {
    let ((mut cluster, mut client), files) = (single(), tempfile::tempdir().unwrap());
    let load = format!("FUNCTION LOAD {}", functions::library("counter", functions::COUNTER));
    run_all(&mut client, &[&load, "HSET h stays 1 long 2", "HEXPIRE h 1000 FIELDS 1 long"]);
    cluster.kill(0);
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    let commands = format!(
        "backup save {files}/backup; backup restore {files}/backup default=restored; create imported; \
         export default {files}/rows; import imported {files}/rows; create copied; import copied redis://{}",
        cluster.address(0),
        files = files.path().display()
    );
    commands.split(';').for_each(|line| drop(drey(&cluster, line).done()));
    let mut client = connect(&cluster, 0);
    for (bucket, called) in [("default", ":5"), ("restored", ":5"), ("imported", "-ERR"), ("copied", ":5")] {
        assert_eq!(client.request(&format!("SELECT {bucket}")), "+OK");
        assert!(client.request("FCALL add 1 a 5").starts_with(called), "{bucket}");
        assert_eq!(client.request("HEXPIRE h 1001 GT FIELDS 2 stays long"), ":0 :1", "{bucket}");
    }
}

#[test]
fn the_keys_of_a_large_bucket_are_counted() {
    let (cluster, mut client) = single();
    for part in 0..6 {
        let fill = format!("for i = 1, 2000 do redis.call('SET', '{part}:' .. i, 'v', 'EX', 1000 * {part} + 1000) end");
        run_all(&mut client, &[&format!("EVAL \"{fill}\" 0")]);
    }
    run_all(&mut client, &["SET stays 1"]);
    assert_eq!(client.request("DBSIZE"), ":12001");
    let began = std::time::Instant::now();
    // Until the node's scan has ended, it says that it has a lower bound.
    let info = loop {
        match client.request("INFO keyspace") {
            info if info.contains("lower_bounds:db0") => assert!(began.elapsed() < TIMEOUT),
            info => break info,
        }
    };
    assert!(info.contains("db0:keys=12001,expires=12000,avg_ttl=3"), "{info}");
    assert!(drey(&cluster, "ls").done().text().contains("\"keys_estimate\":12001,"));
    run_all(&mut client, &["FLUSHDB", "SET one 1"]);
    assert!(client.request("INFO keyspace").contains("db0:keys=1,expires=0,avg_ttl=0"));
}

#[test]
fn a_transaction_counts_the_bits_that_it_sets_and_not_their_chunks() {
    // On a busy machine, this script takes longer than it may by default.
    let cluster = Cluster::start_single_with(&["--max-script-time", "1m"]);
    drey(&cluster, "ls").done();
    let mut client = connect(&cluster, 0);
    let script = "for i = 1, 3500 do redis.call('SETBIT', 'filter', i * 104729 % 958506, 1) end";
    run_all(&mut client, &[&format!("EVAL \"{script}\" 0")]);
    assert_eq!(client.request("BITCOUNT filter"), ":3500");
}

#[test]
fn an_import_needs_all_parts_of_a_collection() {
    let ((cluster, mut client), file) = (single(), tempfile::NamedTempFile::new().unwrap());
    let import = |positions: &[u64]| {
        let line = |position: &u64| {
            let part =
                serde_json::json!({"type": "list", "position": position, "more": *position < 2, "elements": [["new"]]});
            format!("{}\n", serde_json::json!({"key": "jobs", "collection": part}))
        };
        std::fs::write(&file, positions.iter().map(line).collect::<String>()).unwrap();
        drey(&cluster, &format!("import {}", file.path().display()))
    };
    run_all(&mut client, &["RPUSH jobs old"]);
    for (positions, missing) in [([1, 2], "position 0"), ([0, 2], "position 1"), ([0, 1], "position 2")] {
        import(&positions).failed(2, &["jobs", missing]);
    }
    assert_eq!(client.request("LRANGE jobs 0 -1"), "old");
    assert!(String::from_utf8_lossy(&import(&[0, 1, 0, 1, 2]).done().out).contains(r#""rows":1,"#));
    assert_eq!(client.request("LRANGE jobs 0 -1"), "new new new");
}

#[test]
fn other_interfaces_show_a_collection_and_replace_it() {
    let (cluster, mut client) = single();
    run_all(&mut client, &["HSET user name \"A\\x1bda\" age 36"]);
    assert_eq!(drey(&cluster, "get user").done().text(), "age\t36\nname\tA\\u{1b}da\n");
    assert_eq!(drey(&cluster, "scan").done().json()["collection"]["size"], 2);
    let mut http = http::Client::connect_to(cluster.address(0).parse().unwrap());
    assert!(http.get("/v1/buckets/default/keys/user").error(400, "invalid_argument").contains("hash"));
    assert_eq!(http.get("/v1/buckets/default/elements?key=user&position=1").json(200)["elements"][0][0], "name");
    http.request("PUT /v1/buckets/default/history", "", r#"{"keep_ms":1000}"#).error(409, "refused");
    drey(&cluster, "set user plain").done();
    assert!(client.request("HLEN user").starts_with("-WRONGTYPE"));
    drey(&cluster, "create past --history 1h").done();
    run_all(&mut client, &["SELECT past"]);
    assert!(client.request("LPUSH jobs one").contains("history"));
}

#[test]
fn a_full_queue_drains() {
    let (cluster, mut client) = single();
    drey(&cluster, "create small --max-bytes 10000").done();
    run_all(&mut client, &["SELECT small"]);
    let push = format!("LPUSH jobs {}", "x".repeat(900));
    assert!((0..50).any(|_| client.request(&push).starts_with("-OOM")));
    run_all(&mut client, &["RPOPLPUSH jobs active", "RPOP active", "LTRIM jobs 0 1"]);
    wait_for(&mut client, &push, ":3");
}

#[tokio::test]
async fn blocked_clients_are_served_in_order_and_outlast_their_leader() {
    let mut cluster = start().await;
    let leader = cluster.leader_of(1, TIMEOUT).await;
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let gone = block(&cluster, one, "BLPOP jobs 0", 1);
    let mut first = block(&cluster, other, "BLPOP none jobs 0\r\nPING", 1);
    let mut second = block(&cluster, one, "BLMOVE jobs active LEFT LEFT 0", 2);
    let mut reader = block(&cluster, other, "XREAD BLOCK 0 STREAMS events $", 2);
    drop(gone);
    wait_for_blocked(&cluster, one, 1);
    let mut client = connect(&cluster, one);
    assert_eq!(client.request("BLPOP jobs 0.01"), "*-1");
    assert_eq!([client.request("RPUSH jobs a"), first.reply(), first.reply()], [":1", "jobs a", "+PONG"]);
    cluster.kill(leader);
    run_all(&mut client, &["RPUSH jobs b", "XADD events 1 kind done"]);
    assert_eq!([second.reply(), reader.reply()], ["b", "events 1-0 kind done"]);
    assert_eq!(run_all(&mut client, &["LLEN jobs", "LLEN active"]), [":0", ":1"]);
    // Without a majority, the client is sent away.
    cluster.kill(other);
    client.0.get_mut().write_all(b"BLPOP jobs 1\r\n").unwrap();
    assert_eq!(std::io::read_to_string(client.0).unwrap(), "");
}

#[test]
fn a_transaction_removes_more_members_than_its_write_could_name() {
    let (_cluster, mut client) = single();
    let members = |part: usize| (0..100).map(|number| format!(" {part:032}{number:032}")).collect::<String>();
    for part in 0..170 {
        assert_eq!(client.request(&format!("ZADD set{}", members(part).replace(' ', " 1 "))), ":100");
    }
    client.request("MULTI");
    for part in 1..170 {
        client.request(&format!("ZREM set{}", members(part)));
    }
    assert_eq!(run_all(&mut client, &["EXEC", "ZCARD set"])[1], ":100");
}

#[test]
fn the_payload_of_an_empty_collection_is_refused_and_replaces_nothing() {
    let cluster = Cluster::start_single();
    let mut client = connect(&cluster, 0);
    wait_for(&mut client, "SET key kept", "+OK");
    // A list, a set, a hash and a sorted set.
    for payload in [
        r"\x12\x00\x0a\x00\x69\xf6\x84\x5b\x6a\x1b\xbf\x57",
        r"\x02\x00\x0a\x00\x3a\xce\x39\x00\x9b\x89\x39\xe8",
        r"\x04\x00\x0a\x00\x93\x31\x96\xc0\x27\x92\x95\xbf",
        r"\x05\x00\x0a\x00\x95\x52\xef\x4c\x44\xfa\x74\x33",
    ] {
        assert_eq!(client.request(&format!("RESTORE key 0 \"{payload}\" REPLACE")), "-ERR Bad data format");
    }
    assert_eq!(client.request("GET key"), "kept");
}

#[test]
#[ignore = "it stores 300,000 points"]
fn the_nearest_points_are_found_among_more_than_a_reply_may_have() {
    let cluster = Cluster::start_single();
    let mut client = connect(&cluster, 0);
    for row in 0..600 {
        let points: Vec<_> = (0..500).map(|column| format!("0.{column:03} 0.{row:03} {column}-{row}")).collect();
        wait_for(&mut client, &format!("GEOADD points {}", points.join(" ")), ":500");
    }
    let search = "GEOSEARCH points FROMLONLAT 0.1004 0.2002 BYRADIUS 500 km COUNT";
    assert_eq!(client.request(&format!("{search} 3")), "100-200 101-200 100-201");
    assert_eq!(client.request(&format!("{search} 1 DESC")), "499-599");
}
