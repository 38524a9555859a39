//! Tests small requests that stand for gigabytes. The node must refuse each before it takes that
//! memory.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{AppendOp, BatchRequest, Op, op};
use tonic::transport::Endpoint;

use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// The most memory that all these requests may add to the peak of a node.
const GROWTH_BYTES_MAX: u64 = 200 << 20;

/// Runs commands in a transaction, and returns the reply to `EXEC`.
fn transaction(redis: &mut Redis, commands: impl Iterator<Item = String>) -> String {
    assert_eq!(redis.request("MULTI"), "+OK");
    let commands: Vec<_> = commands.map(|command| command + "\r\n").collect();
    redis.0.get_mut().write_all(commands.concat().as_bytes()).unwrap();
    commands.iter().for_each(|_| assert_eq!(redis.reply(), "+QUEUED"));
    redis.request("EXEC")
}

#[tokio::test]
async fn requests_do_not_grow_in_memory() {
    // On a busy machine, compiling the constants below takes longer than a script may run by default.
    let cluster = Cluster::start_single_with(&["--max-script-time", "1m"]);
    cluster.wait_until_reachable(0, Duration::from_secs(30)).await;
    let mut redis = Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap()));
    assert_eq!(redis.request("SETRANGE large 999999 x"), ":1000000");
    let (_, before) = cluster.memory(0);
    let check = |what: &str, reply: String, expected: &str| {
        assert!(reply.contains(expected), "{what}: {reply:.200}");
        let grown = cluster.memory(0).1.saturating_sub(before);
        assert!(grown < GROWTH_BYTES_MAX, "{what} took {} MiB", grown >> 20);
    };

    let writes = (0..1_000).map(|key| format!("SETRANGE {key} 999999 x"));
    check("SETRANGE", transaction(&mut redis, writes), "write too much");
    let reads = (0..1_000).map(|_| "GET large".to_owned()).chain(["INCRBYFLOAT sum 1".to_owned()]);
    check("GET", transaction(&mut redis, reads), "--max-reply-size");
    let scripts = (0..300).map(|_| "EVAL \"return string.rep('x', 2e6)\" 0".to_owned());
    check("EVAL", transaction(&mut redis, scripts), "--max-reply-size");
    let joins: String = (0..30_000).map(|number| format!("x=s..'{number}' ")).collect();
    // Only the compiler sees the joins. Running them could take longer than a script may.
    let constants = format!("local s, x = '{}' if ARGV[1] then {joins} end return #s", "s".repeat(4_000));
    write!(redis.0.get_mut(), "*3\r\n$4\r\nEVAL\r\n${}\r\n{constants}\r\n$1\r\n0\r\n", constants.len()).unwrap();
    check("constants", redis.reply(), ":4000");
    let descriptions = (0..4_000).map(|_| "COMMAND DOCS".to_owned());
    check("COMMAND", transaction(&mut redis, descriptions), "--max-reply-size");
    check("names", redis.request(&format!("COMMAND DOCS{}", " SET".repeat(16_000))), "at most");
    let appends = (0..400).map(|_| "APPEND large x".to_owned());
    check("APPEND", transaction(&mut redis, appends), ":1000400");
    assert_eq!(redis.request("DBSIZE"), ":1", "refused transactions write nothing");

    let channel = Endpoint::from_shared(format!("http://{}", cluster.address(0))).unwrap().connect().await.unwrap();
    let mut kv = KvClient::new(channel);
    let empty = BatchRequest { ops: vec![Op::default(); 2_000_000], ..BatchRequest::default() };
    check("empty operations", kv.batch(empty).await.unwrap_err().to_string(), "other fields");
    let append = op::Op::Append(AppendOp { key: "large".into(), value: "x".into() });
    let appends = BatchRequest { ops: vec![Op { op: Some(append) }; 400], ..BatchRequest::default() };
    check("appends", kv.batch(appends).await.unwrap().into_inner().results.len().to_string(), "400");
}
