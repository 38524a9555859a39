//! Tests which founders a new cluster needs, and what a node answers before it has them.

use std::io::BufReader;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::support::http::{Answer, Client};
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const TIMEOUT: Duration = Duration::from_secs(40);

fn request(cluster: &Cluster, node: usize, line: &str, body: &str) -> Answer {
    cluster.wait_until_listening(node);
    Client::connect_at_once(cluster.address(node).parse().unwrap()).request(line, "", body)
}

fn wait_until(cluster: &Cluster, what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{what}\n{}", cluster.logs());
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn wait_until_ready(cluster: &Cluster, node: usize) {
    wait_until(cluster, "the node is ready", || request(cluster, node, "GET /readyz", "").status == 200);
}

fn redis(cluster: &Cluster, node: usize, line: &str) -> String {
    Redis(BufReader::new(TcpStream::connect(cluster.address(node)).unwrap())).request(line)
}

#[test]
fn a_majority_of_the_founders_serves_everything() {
    let mut cluster = Cluster::start_some(1, &[]);
    // Clients repeat a call after this status.
    for (line, body) in [("POST /v3/kv/put", r#"{"key":"aw=="}"#), ("PUT /v1/buckets/b", r#"{"history_ms":60000}"#)] {
        let answer = request(&cluster, 0, line, body);
        assert_eq!(answer.status, 503, "{line}: {}", answer.text());
    }

    cluster.start_node(1);
    wait_until_ready(&cluster, 0);
    let put = || request(&cluster, 0, "POST /v3/kv/put", r#"{"key":"aw==","value":"dg=="}"#).status;
    wait_until(&cluster, "a put is served", || put() == 200);
    assert_eq!(redis(&cluster, 0, "RPUSH jobs a"), ":1");

    cluster.start_node(2);
    wait_until_ready(&cluster, 2);
    assert_eq!(request(&cluster, 2, "GET /v1/buckets/etcd/keys/k", "").text(), "v");
}

/// A client refuses all nodes that show another id than the first one that it has seen.
#[test]
fn the_id_outlasts_the_first_founder_that_shows_it() {
    let mut cluster = Cluster::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let connect = |node| drey_client::Client::builder([cluster.address(node)]).discover(false).connect().unwrap();
    let clients = [0, 1, 2].map(connect);
    let id_at = |node: usize| runtime.block_on(clients[node].status()).ok()?.unique_id.filter(|id| !id.is_empty());

    let mut first = None;
    wait_until(&cluster, "a founder shows an id", || {
        first = (0..3).find_map(|node| Some((node, id_at(node)?)));
        first.is_some()
    });
    let (killed, id) = first.unwrap();
    cluster.kill(killed);
    for node in (0..3).filter(|node| *node != killed) {
        wait_until(&cluster, "the others show an id", || id_at(node).is_some());
        assert_eq!(id_at(node).unwrap(), id);
    }
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn two_founders_that_lost_their_disks_form_no_cluster() {
    let mut cluster = Cluster::start_with(&["--replace-lost"]);
    (0..3).for_each(|node| wait_until_ready(&cluster, node));
    cluster.command(2, &["set", "precious", "yes"]);
    (0..3).for_each(|node| cluster.kill(node));
    for node in [0, 1] {
        cluster.wipe(node);
        cluster.start_node(node);
    }
    cluster.wait_until_listening(1);
    // A write waits longer than an election takes.
    assert_eq!(request(&cluster, 0, "PUT /v1/buckets/default/keys/later", "yes").status, 503);
    for node in [0, 1] {
        assert_eq!(request(&cluster, node, "GET /readyz", "").status, 503);
        assert_eq!(request(&cluster, node, "GET /livez", "").status, 200);
        assert_eq!(cluster.metric(node, "drey_reachable_members"), 1.0);
    }

    cluster.start_node(2);
    for node in [0, 1] {
        assert_eq!(cluster.wait_for_exit(node, TIMEOUT), Some(5));
        assert!(cluster.log(node).contains("lost its data directory"), "{}", cluster.log(node));
    }
}

/// A node that restarts after a crash learns the cluster's data format again, and must not take it for an old one.
#[test]
fn a_restarted_node_gives_no_final_error_before_it_knows_the_format() {
    const SCRIPT: &str = "EVAL \"redis.call('KEYS', '*') return redis.call('SET', 'k', 1)\" 0";
    let mut cluster = Cluster::start_with(&["--groups", "1"]);
    wait_until(&cluster, "a script is served", || {
        cluster.wait_until_listening(0);
        redis(&cluster, 0, SCRIPT) == "+OK"
    });
    (0..3).for_each(|node| cluster.kill(node));

    cluster.start_node(0);
    let answer = request(&cluster, 0, "PUT /v1/buckets/b", r#"{"history_ms":60000}"#);
    assert_eq!(answer.status, 503, "{}", answer.text());
    cluster.start_node(1);
    wait_until(&cluster, "the script is served again", || {
        let reply = redis(&cluster, 0, SCRIPT);
        assert!(!reply.starts_with("-ERR"), "{reply}");
        reply == "+OK"
    });
}
