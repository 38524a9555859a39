//! Checks that the cost of a call does not grow with data or clients that it has no use for.

use std::io::{BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::measured_node::MeasuredNode;
use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;
use crate::support::server::TIMEOUT;

const LIMITS: &str = "--memory 768MiB";

fn connect(node: &MeasuredNode) -> Client {
    Client::connect_to(node.address.parse().unwrap())
}

#[test]
fn the_count_of_an_intersection_stops_at_its_limit() {
    let mut node = MeasuredNode::start(LIMITS);
    drop(connect(&node));
    let mut redis = Redis(BufReader::new(TcpStream::connect(&node.address).unwrap()));
    let fill = "for i = 1, 2000 do local member = string.rep('m', 500) .. i \
                redis.call('SADD', 'set', member) redis.call('SADD', 'twin', member) \
                redis.call('ZADD', 'zset', 1, member) end";
    assert_eq!(redis.request(&format!("EVAL \"{fill}\" 0")), "$-1");
    for command in ["SINTERCARD 2 set twin", "ZINTERCARD 2 zset set"] {
        let (all, whole) = node.measure(command, || redis.request(command));
        // Other work of the node only adds to a sample.
        let samples = (0..5).map(|_| {
            let (first, limited) = node.measure(command, || redis.request(&format!("{command} LIMIT 1")));
            assert_eq!([&all, &first], [":2000", ":1"]);
            limited.read_bytes
        });
        let least_bytes = samples.min().unwrap();
        assert!(4 * least_bytes < whole.read_bytes, "{command}: {least_bytes} bytes, and {whole:?} without a limit");
    }
}

#[test]
fn work_on_keys_reads_no_values() {
    const KEYS: usize = 200;
    const VALUE_BYTES: usize = 100_000;
    let mut node = MeasuredNode::start("--memory 128MiB");
    let mut client = connect(&node);
    client.request("PUT /v1/buckets/past", "", r#"{"history_ms":3600000}"#).json(201);
    let mut redis = Redis(BufReader::new(TcpStream::connect(&node.address).unwrap()));
    assert_eq!(redis.request("SADD a-set member"), ":1");
    // The first writes let the store record its format, and the last ones push the others out of its write buffer.
    for (bucket, prefix, keys) in [
        ("default", "x", 50),
        ("past", "k", KEYS),
        ("default", "s", KEYS / 2),
        ("default", "k", KEYS),
        ("default", "x", 50),
    ] {
        for number in 0..keys {
            let path = format!("PUT /v1/buckets/{bucket}/keys/{prefix}{number}");
            client.request(&path, "", "v".repeat(VALUE_BYTES)).json(200);
        }
    }
    let keys: String = (0..KEYS / 2).map(|number| format!(" k{number}")).collect();
    let lengths = (0..KEYS).map(|number| format!("STRLEN k{number}")).collect::<Vec<_>>().join("\r\n");
    let reads =
        ["DBSIZE".to_owned(), "KEYS *".to_owned(), "INFO keyspace".to_owned(), format!("EXISTS{keys}"), lengths];
    let mut check = |lines: &str| {
        let (replies, cost) = node.measure(lines, || {
            let first = redis.request(lines);
            lines.lines().skip(1).map(|_| redis.reply()).chain([first]).collect::<Vec<_>>()
        });
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{lines:.20}: {replies:?}");
        assert!(!lines.starts_with("STRLEN") || replies.iter().all(|reply| *reply == format!(":{VALUE_BYTES}")));
        assert!((cost.read_bytes as usize) < KEYS * VALUE_BYTES / 3, "{lines:.20}: {cost:?}");
    };
    for bucket in ["past", "default"] {
        check(&format!("SELECT {bucket}"));
        reads.iter().for_each(|lines| check(lines));
    }
    let calls = ["TYPE", "TTL", "STRLEN", "EXISTS", "PERSIST"].map(|command| format!("'{command}', key"));
    for call in calls.into_iter().chain(["'EXPIRE', key, 9, 'XX'", "'DEL', key"].map(String::from)) {
        check(&format!("EVAL \"for n = 0, {} do local key = 's' .. n redis.call({call}) end\" 0", KEYS / 2 - 1));
    }
    check(&format!("DEL{keys}"));
    check("FLUSHDB");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn scans_end_when_their_callers_have_left() {
    const CALLERS: u64 = 200;
    const KEYS_PER_WRITE: u64 = 5_000;
    /// The scans of all callers then take many times the three seconds for which a closed connection may still want its reply.
    const SCAN_TIME_MIN: Duration = Duration::from_millis(300);
    let mut node = MeasuredNode::start(LIMITS);
    let mut client = connect(&node);
    client.request("POST /v3/kv/put", "", r#"{"key":"aw=="}"#).json(200);
    let mut redis = Redis(BufReader::new(TcpStream::connect(&node.address).unwrap()));
    assert_eq!(redis.request("SELECT etcd"), "+OK");
    let mut keys = 0;
    loop {
        let pairs: String = (keys..keys + KEYS_PER_WRITE).map(|number| format!(" {number} v")).collect();
        assert_eq!(redis.request(&format!("MSET{pairs}")), "+OK");
        keys += KEYS_PER_WRITE;
        let scan_time = |_| {
            let began = Instant::now();
            redis.request("KEYS *none");
            began.elapsed()
        };
        if (0..2).map(scan_time).min().unwrap() > SCAN_TIME_MIN {
            break;
        }
    }
    let node_address = node.address.clone();
    let range = json!({"key": "AA==", "range_end": "AA==", "keys_only": true, "min_mod_revision": 1 << 30}).to_string();
    let of_etcd = format!("POST /v3/kv/range HTTP/1.1\r\nhost: drey\r\ncontent-length: {}\r\n\r\n{range}", range.len());
    // A range of etcd ends at once.
    for (request, scans_max) in [("SELECT etcd\r\nKEYS *none\r\n", CALLERS / 3), (&of_etcd, CALLERS / 20)] {
        let pause = || std::thread::sleep(Duration::from_secs(1));
        let (callers, cost) = node.measure(request, || {
            let call = |_| {
                let mut caller = TcpStream::connect(&node_address).unwrap();
                caller.write_all(request.as_bytes()).unwrap();
                caller
            };
            let callers: Vec<_> = (0..CALLERS).map(call).collect();
            pause();
            callers
        });
        assert!(cost.read_records > keys / 2, "{request:.20}: the scans have not begun");
        drop(callers);
        let later_records = std::iter::repeat_with(|| node.measure(request, pause).1.read_records);
        let records: u64 = later_records.take_while(|records| *records > keys / 10).sum();
        assert!(records < scans_max * keys, "{request:.20}: {records} records were read for {keys} keys");
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn scripts_that_wait_end_when_their_callers_have_left() {
    const CALLERS: usize = 60;
    let cluster = Cluster::start_with(&["--max-script-time", "200ms"]);
    let connect = |node| Redis(BufReader::new(TcpStream::connect(cluster.address(node)).unwrap()));
    for node in 0..3 {
        cluster.command(node, &["set", "k", "v"]);
    }
    // Together, the scripts would take longer than their deadline. Two of the nodes must ask their leader to withdraw them.
    let mut callers: Vec<Redis> = (0..3 * CALLERS).map(|number| connect(number % 3)).collect();
    for caller in &mut callers {
        caller.0.get_mut().write_all(b"EVAL \"while true do end\" 0\r\n").unwrap();
        caller.0.get_mut().shutdown(Shutdown::Write).unwrap();
    }
    for reply in callers.iter_mut().map(Redis::reply) {
        assert!(reply.contains("was stopped") || reply.contains("has closed the connection"), "{reply}");
    }
    assert_eq!(connect(0).request("EVAL \"return 7\" 0"), ":7");
}

#[test]
fn a_put_copies_nothing_of_the_other_histories_in_its_group() {
    const HISTORIES: usize = 300;
    let mut node = MeasuredNode::start(LIMITS);
    let mut client = connect(&node);
    let mut created = 0;
    let [alone_bytes, crowded_bytes] = [1, HISTORIES].map(|histories| {
        for number in created..histories {
            client.request(&format!("PUT /v1/buckets/b{number}"), "", r#"{"history_ms":3600000}"#).json(201);
        }
        created = histories;
        let mut put = || client.request("PUT /v1/buckets/b0/keys/k", "", "v").json(200);
        (0..20).map(|_| node.measure("a put", &mut put).1.allocated_bytes).min().unwrap()
    });
    assert!(crowded_bytes < 2 * alone_bytes, "{alone_bytes} bytes alone, and {crowded_bytes} beside others");
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn waiters_for_a_lock_that_does_not_move_read_only_their_neighbors() {
    const WAITERS: u64 = 100;
    /// A waiter checks its place every ten seconds, so each has done that at least once in this time.
    const OBSERVED: Duration = Duration::from_secs(12);
    let mut node = MeasuredNode::start(LIMITS);
    let mut client = connect(&node);
    let mut post =
        |path: &str, body: Value| client.request(&format!("POST /v3/{path}"), "", body.to_string()).json(200);
    let mut waiters = Vec::new();
    for lease in 1..=WAITERS {
        post("lease/grant", json!({"TTL": 900, "ID": lease}));
        let body = json!({"name": "bA==", "lease": lease}).to_string();
        let head = format!("POST /v3/lock/lock HTTP/1.1\r\nhost: drey\r\ncontent-length: {}\r\n\r\n", body.len());
        let mut waiter = connect(&node);
        waiter.send((head + &body).as_bytes());
        waiters.push(waiter);
        let deadline = Instant::now() + TIMEOUT;
        let queue = json!({"key": "bC8=", "range_end": "bDA=", "count_only": true});
        let count = lease.to_string();
        while post("kv/range", queue.clone())["count"] != count {
            assert!(Instant::now() < deadline, "waiter {lease} does not enter the queue");
        }
    }
    let ((), cost) = node.measure("the wait", || std::thread::sleep(OBSERVED));
    assert!((WAITERS..WAITERS * WAITERS / 4).contains(&cost.read_records), "{cost:?}");
}
