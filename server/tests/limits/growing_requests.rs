//! Tests small requests that stand for gigabytes. The node must refuse each before it takes that
//! memory.
//!
//! Each test has its own node. A node returns freed memory only from time to time, so the peak after several requests
//! would depend on the speed of the machine.

use std::io::{BufReader, Write};
use std::iter::repeat_n;
use std::net::TcpStream;
use std::time::Duration;

use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{AppendOp, BatchRequest, Op, op};
use tonic::transport::{Channel, Endpoint};

use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// A node whose key `large` has a value of 1 MB.
struct Node {
    cluster: Cluster,
    redis: Redis,
    peak_bytes_before: u64,
}

impl Node {
    async fn start(options: &[&str]) -> Node {
        // On a busy machine, these scripts and transactions can take longer than they may by default.
        let cluster = Cluster::start_single_with(&[&["--max-script-time", "1m"], options].concat());
        cluster.wait_until_reachable(0, Duration::from_secs(30)).await;
        let mut redis = Redis(BufReader::new(TcpStream::connect(cluster.address(0)).unwrap()));
        assert_eq!(redis.request("SETRANGE large 999999 x"), ":1000000");
        let (_, peak_bytes_before) = cluster.memory(0);
        Node { cluster, redis, peak_bytes_before }
    }

    /// Runs commands in a transaction, and returns the reply to `EXEC`.
    fn transaction(&mut self, commands: impl Iterator<Item = impl AsRef<str>>) -> String {
        assert_eq!(self.redis.request("MULTI"), "+OK");
        let commands: Vec<_> = commands.map(|command| format!("{}\r\n", command.as_ref())).collect();
        self.redis.0.get_mut().write_all(commands.concat().as_bytes()).unwrap();
        commands.iter().for_each(|_| assert_eq!(self.redis.reply(), "+QUEUED"));
        self.redis.request("EXEC")
    }

    async fn kv(&self) -> KvClient<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.cluster.address(0))).unwrap();
        KvClient::new(endpoint.connect().await.unwrap())
    }

    /// Checks the reply to a request, what it has added to the node's peak memory, and that it has created no key.
    #[track_caller]
    fn check(mut self, reply: &str, expected: &str, growth_mib_max: u64) {
        assert!(reply.contains(expected), "{reply:.200}");
        let growth_mib = self.cluster.memory(0).1.saturating_sub(self.peak_bytes_before) >> 20;
        assert!(growth_mib < growth_mib_max, "the request took {growth_mib} MiB");
        assert_eq!(self.redis.request("DBSIZE"), ":1");
    }
}

#[tokio::test]
async fn a_transaction_stops_when_it_writes_too_much() {
    let mut node = Node::start(&[]).await;
    let reply = node.transaction((0..1_000).map(|key| format!("SETRANGE {key} 999999 x")));
    node.check(&reply, "write too much", 110);
}

#[tokio::test]
async fn a_transaction_stops_when_it_reads_too_much() {
    let mut node = Node::start(&[]).await;
    let reply = node.transaction(repeat_n("GET large", 1_000).chain(["INCRBYFLOAT sum 1"]));
    node.check(&reply, "--max-reply-size", 110);
}

#[tokio::test]
async fn a_transaction_stops_when_its_scripts_return_too_much() {
    let mut node = Node::start(&[]).await;
    let reply = node.transaction(repeat_n("EVAL \"return string.rep('x', 2e6)\" 0", 300));
    node.check(&reply, "--max-reply-size", 128);
}

#[tokio::test]
async fn a_transaction_stops_when_it_describes_too_many_commands() {
    // The commands without keys always have 5 s. An unoptimized node needs half of that to reach the default limit.
    let mut node = Node::start(&["--max-reply-size", "4MiB"]).await;
    let reply = node.transaction(repeat_n("COMMAND DOCS", 4_000));
    node.check(&reply, "--max-reply-size", 16);
}

#[tokio::test]
async fn a_command_is_not_described_thousands_of_times() {
    let mut node = Node::start(&[]).await;
    let reply = node.redis.request(&format!("COMMAND DOCS{}", " SET".repeat(16_000)));
    node.check(&reply, "at most", 16);
}

#[tokio::test]
async fn the_compiler_does_not_join_the_constants_of_a_script() {
    let mut node = Node::start(&[]).await;
    let joins: String = (0..30_000).map(|number| format!("x=s..'{number}' ")).collect();
    // Only the compiler sees the joins. Running them could take longer than a script may.
    let script = format!("local s, x = '{}' if ARGV[1] then {joins} end return #s", "s".repeat(4_000));
    write!(node.redis.0.get_mut(), "*3\r\n$4\r\nEVAL\r\n${}\r\n{script}\r\n$1\r\n0\r\n", script.len()).unwrap();
    let reply = node.redis.reply();
    node.check(&reply, ":4000", 48);
}

#[tokio::test]
async fn a_transaction_keeps_no_copy_of_a_value_for_each_append() {
    let mut node = Node::start(&[]).await;
    let reply = node.transaction(repeat_n("APPEND large x", 400));
    node.check(&reply, ":1000400", 180);
}

#[tokio::test]
async fn a_batch_keeps_no_copy_of_a_value_for_each_append() {
    let node = Node::start(&[]).await;
    let append = op::Op::Append(AppendOp { key: "large".into(), value: "x".into() });
    let appends = BatchRequest { ops: vec![Op { op: Some(append) }; 400], ..BatchRequest::default() };
    let results = node.kv().await.batch(appends).await.unwrap().into_inner().results;
    node.check(&results.len().to_string(), "400", 180);
}

#[tokio::test]
async fn a_batch_of_too_many_empty_operations_is_not_decoded() {
    let node = Node::start(&[]).await;
    let empty = BatchRequest { ops: vec![Op::default(); 2_000_000], ..BatchRequest::default() };
    let error = node.kv().await.batch(empty).await.unwrap_err();
    node.check(&error.to_string(), "other fields", 32);
}
