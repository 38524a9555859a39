//! Moves data between buckets in the formats of Redis and etcd. The scripts `redis-files`, `redis-move` and
//! `etcd-files` of `.ci/acceptance` have real servers.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::redis::server::Server;
use crate::support::command_line::{CommandResult, command, finish};
use crate::support::http::Client;

fn drey(server: &Server, directory: &Path, line: &str) -> CommandResult {
    finish(command(&server.address().to_string(), line.split(' ')).current_dir(directory).spawn().unwrap())
}

#[test]
fn all_types_return_from_an_rdb_file_and_a_comparison_names_each_change() {
    let (server, directory) = (Server::start(), tempfile::tempdir().unwrap());
    let (mut redis, run) = (server.connect(), |line| drey(&server, directory.path(), line));
    redis.check(
        "SET text a EX 900\r\nRPUSH list a b\r\nSADD set a\r\nZADD zset 0.1 a\r\nHSET hash a b",
        "+OK :2 :1 :1 :1",
    );
    redis.check(
        "HEXPIRE hash 900 FIELDS 1 a\r\nSETBIT bits 900000 1\r\nXGROUP CREATE stream g 0 MKSTREAM",
        "*1 :1 :0 +OK",
    );
    assert_eq!(run("export all.rdb.gz").done().json()["rows"], 7);
    run("create copy").done();
    assert_eq!(run("import copy all.rdb.gz").done().json()["expiring"], 1);
    let url = format!("compare copy redis://{}", server.address());
    assert_eq!(run(&url).done().json()["keys"], 7);

    redis.check(
        "PERSIST text\r\nLMOVE list list LEFT RIGHT\r\nDEL set\r\nSET zset a\r\nSET new a",
        ":1 $1 a :1 +OK +OK",
    );
    let compared = run(&url);
    let lines = compared.text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut named: Vec<_> = lines.filter_map(|line| Some(line["key"].as_str()?.to_owned())).collect();
    named.sort();
    assert_eq!((compared.code, named.join(" ").as_str()), (Some(3), "list new set text zset"));
}

#[test]
fn restore_takes_the_payload_of_dump() {
    let server = Server::start();
    let mut redis = server.connect();
    let copy = |arguments| {
        format!("EVAL \"return redis.call('RESTORE', {arguments}, redis.call('DUMP', 'a'), unpack(ARGV))\" 0")
    };
    redis.check("RPUSH a x y\r\nDUMP none", ":2 $-1");
    redis.check(&format!("{}\r\nLRANGE b 0 -1\r\nPERSIST b", copy("'b', 900000")), "+OK *2 $1 x $1 y :1");
    assert!(redis.request(&copy("'b', 0")).contains("BUSYKEY"));
    redis.check(&format!("{} REPLACE ABSTTL\r\nEXISTS b", copy("'b', 1")), "+OK :0");
    redis.check("RESTORE c 0 abcdefghijklm", "-ERR~DUMP~payload~version~or~checksum~are~wrong");
}

fn etcd_snapshot(server: &Server) -> Vec<u8> {
    let blob = |line| {
        STANDARD.decode(serde_json::from_str::<Value>(line).unwrap()["result"]["blob"].as_str().unwrap()).unwrap()
    };
    // In this version of HTTP, the body comes without chunks.
    let mut stream = Client::connect_to(server.address());
    let mut response = String::new();
    stream.send(b"POST /v3/maintenance/snapshot HTTP/1.0\r\ncontent-length: 2\r\n\r\n{}");
    stream.read_to_end(&mut response);
    response.split_once("\r\n\r\n").unwrap().1.lines().flat_map(blob).collect()
}

#[test]
fn a_snapshot_for_etcd_gives_a_lease_to_each_key_with_a_ttl() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let run = |line| drey(&server, directory.path(), line);
    Client::connect_to(server.address()).request("POST /v3/kv/put", "", r#"{"key":"YQ=="}"#).json(200);
    run("set etcd brief v --ttl 1000s").done();
    std::fs::write(directory.path().join("file"), etcd_snapshot(&server)).unwrap();
    run("import copy file").noted(&["a token whose grants name `copy`"]);
    let ttl_ms = |read| run(read).done().json()["ttl_ms"].as_u64();
    assert_eq!(ttl_ms("get copy a --output json"), None);
    assert!((600_000..=1_032_000).contains(&ttl_ms("get copy brief --output json").unwrap()));
}

#[test]
fn a_snapshot_for_etcd_returns_with_its_revisions_and_leases() {
    let (server, directory) = (Server::start(), tempfile::tempdir().unwrap());
    let (mut http, run) = (Client::connect_to(server.address()), |line| drey(&server, directory.path(), line));
    http.request("POST /v3/lease/grant", "", r#"{"TTL":900,"ID":5}"#).json(200);
    for put in [r#"{"key":"Yg==","lease":5}"#, r#"{"key":"YQ=="}"#, r#"{"key":"YQ==","value":"YQ=="}"#] {
        http.request("POST /v3/kv/put", "", put).json(200);
    }
    let file = etcd_snapshot(&server);
    std::fs::write(directory.path().join("cut"), &file[..file.len() - 1]).unwrap();
    std::fs::write(directory.path().join("whole"), file).unwrap();
    assert!(run("import copy cut").err.contains("cut off"));
    assert_eq!(run("import copy whole").noted(&["a token whose grants name `copy`"]).json()["revision"], 4);
    let mut keys = |headers| {
        http.request("POST /v3/kv/range", headers, r#"{"key":"AA==","range_end":"AA=="}"#).json(200)["kvs"].clone()
    };
    assert_eq!(keys("drey-bucket: copy\r\n"), keys(""));
    assert_eq!(run("compare copy whole").done().json()["keys"], 2);
    for read in ["get copy b --output json", "scan copy --prefix b"] {
        let ttl_ms = run(read).done().json()["ttl_ms"].as_u64().unwrap();
        assert!((600_000..=900_000).contains(&ttl_ms), "{read}: {ttl_ms}");
    }
    run("export copy rows.jsonl").done();
    let rows = std::fs::read_to_string(directory.path().join("rows.jsonl")).unwrap();
    assert_eq!(Vec::from_iter(rows.lines().map(|row| row.contains("ttl_ms"))), [false, true], "{rows}");
}

#[test]
fn variables_without_an_effect_get_a_warning() {
    let mistyped =
        finish(command("", ["secret"]).env("DREY_SREVER", "a:1").env("DREY_PORT", "tcp://a:1").spawn().unwrap());
    assert_eq!(mistyped.err, "warning: the variable DREY_SREVER has no effect: did you mean DREY_SERVER?\n");
    let mut start = command("", ["start", "--admin-token-file", "/nowhere"]);
    let refused = finish(start.env("ETCD_DATA_DIR", "d").env("ETCD_SERVICE_HOST", "a").spawn().unwrap());
    assert!(refused.err.contains("drey does not read ETCD_DATA_DIR: use DREY_DATA_DIR"), "{refused:?}");
    assert!(!refused.err.contains("ETCD_SERVICE_HOST"), "{refused:?}");
}

#[test]
fn an_empty_snapshot_for_etcd_is_refused_while_another_keyspace_has_keys() {
    let server = Server::start();
    let snapshot = || {
        let mut stream = Client::connect_to(server.address());
        let mut response = String::new();
        stream.send(b"POST /v3/maintenance/snapshot HTTP/1.0\r\ncontent-length: 2\r\n\r\n{}");
        stream.read_to_end(&mut response);
        response
    };
    assert!(snapshot().contains("blob"));
    Client::connect_to(server.address())
        .request("POST /v3/kv/put", "drey-bucket: patroni\r\n", r#"{"key":"YQ=="}"#)
        .json(200);
    let refusal = snapshot();
    assert!(
        refusal.contains("has no keys, but other buckets have (patroni)") && !refusal.contains("blob"),
        "{refusal}"
    );
}

#[test]
fn sync_gives_a_dump_that_an_import_reads_from_a_pipe() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    server.connect().check("SET text a\r\nHSET hash a b\r\nHEXPIRE hash 900 FIELDS 1 a", "+OK :1 *1 :1");
    let mut stream = BufReader::new(TcpStream::connect(server.address()).unwrap());
    stream.get_mut().write_all(b"REPLCONF rdb-only 1\r\nSYNC\r\n").unwrap();
    let head: Vec<String> =
        stream.by_ref().lines().map(Result::unwrap).filter(|line| !line.is_empty()).take(2).collect();
    let mut dump = Vec::new();
    stream.read_to_end(&mut dump).unwrap();
    assert_eq!(head, ["+OK".to_owned(), format!("${}", dump.len())]);

    drey(&server, directory.path(), "create copy").done();
    let mut import =
        command(&server.address().to_string(), ["import", "copy", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    // `redis-cli --rdb -` leaves such a mark at the end.
    import.stdin.take().unwrap().write_all(&[&dump[..], &[b'a'; 40]].concat()).unwrap();
    finish(import).done();
    let compared = drey(&server, directory.path(), &format!("compare copy redis://{}", server.address()));
    assert_eq!(compared.done().json()["keys"], 2);

    std::fs::write(directory.path().join("failed.rdb"), "").unwrap();
    assert_eq!(drey(&server, directory.path(), "import failed.rdb").code, Some(2));
}

/// drey forbids replication, so an import that follows it scans.
#[test]
fn a_bucket_refuses_other_writers_until_its_import_is_aborted() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let run = |line| drey(&server, directory.path(), line);
    let mut redis = server.connect();
    redis.check("RPUSH jobs old", ":1");
    run("create copy").done();
    let url = format!("redis://{}", server.address());
    let mut import = command(&server.address().to_string(), ["import", "--follow", "copy", &url]).spawn().unwrap();
    assert!(BufReader::new(import.stderr.take().unwrap()).lines().any(|line| line.unwrap().starts_with("caught up")));
    import.kill().unwrap();
    import.wait().unwrap();

    redis.check("SELECT copy\r\nLLEN jobs", "+OK :1");
    for write in ["RPUSH jobs new", "SET key 1", "FLUSHDB"] {
        assert!(redis.request(write).starts_with("-READONLY"), "{write}");
    }
    let listed = String::from_utf8(run("ls").done().out).unwrap();
    assert!(listed.contains(&format!(r#""importing":{{"source":"Redis at {}""#, server.address())), "{listed}");
    assert_eq!(run("import --abort copy").done().json()["has_copy"], true);
    redis.check("RPUSH jobs new", ":2");
}

#[test]
fn several_urls_in_a_flag_of_etcd_are_refused_with_their_own_reason() {
    let directory = tempfile::tempdir().unwrap();
    let mut start = command("", ["start", "--listen-client-urls", "http://127.0.0.1:1,http://127.0.0.2:1"]);
    finish(start.current_dir(&directory).spawn().unwrap()).failed(2, &["name one URL"]);
}
