//! Tests how clients find a node, and leave one. `.ci/acceptance/redis-failover` uses real clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use super::cluster::{connect, start, wait_for};
use super::server::TIMEOUT;
use crate::support::command_line::Home;
use crate::support::http::Client;
use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME jobs";

fn connect_to(address: &str) -> Redis {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    Redis(BufReader::new(stream))
}

fn expect_end(mut client: Redis) {
    assert_eq!(client.0.read(&mut [0]).unwrap(), 0);
}

/// Returns nothing if the node closes the connection, as one does that is not ready.
fn ask(cluster: &Cluster, node: usize, request: &str) -> String {
    let mut client = connect(cluster, node);
    client.0.get_mut().write_all(format!("{request}\r\n").as_bytes()).unwrap();
    if client.0.fill_buf().unwrap().is_empty() { String::new() } else { client.reply() }
}

/// Waits until all nodes name the same one, and know each other.
fn named(cluster: &Cluster) -> usize {
    let deadline = std::time::Instant::now() + TIMEOUT;
    loop {
        let knows_all = |node| ask(cluster, node, "SENTINEL CKQUORUM jobs") == "+OK 3 usable Sentinels";
        let names = [0, 1, 2].map(|node| ask(cluster, node, ASK).replace(' ', ":"));
        let found = (0..3).find(|node| names.iter().all(|name| name == cluster.address(*node)));
        match found {
            Some(node) if (0..3).all(knows_all) => return node,
            _ => assert!(std::time::Instant::now() < deadline, "{names:?}"),
        }
    }
}

#[tokio::test]
async fn subscribers_learn_the_successor_of_a_node_that_stops_or_dies() {
    let mut cluster = start().await;
    for end in [Cluster::stop, Cluster::kill] {
        let first = named(&cluster);
        let other = (first + 1) % 3;
        let mut subscriber = connect(&cluster, other);
        assert_eq!(subscriber.request("PSUBSCRIBE +switch*"), "psubscribe +switch* :1");
        let refusal = connect(&cluster, other).request("PUBLISH +switch-master elsewhere");
        assert_eq!(refusal, "-ERR only the nodes publish on +switch-master");
        end(&mut cluster, first);
        let message = subscriber.reply();
        let (old, new) = (cluster.address(first).replace(':', " "), connect(&cluster, other).request(ASK));
        assert_ne!(old, new);
        assert_eq!(message, format!("pmessage +switch* +switch-master mymaster {old} {new}"));
        assert_eq!(subscriber.reply(), format!("pmessage +switch* +switch-master jobs {old} {new}"));
        cluster.start_node(first);
        cluster.wait_until_listening(first);
        assert_eq!(cluster.address(named(&cluster)).replace(':', " "), new);
    }
}

#[tokio::test]
async fn a_node_without_a_majority_sends_its_clients_away() {
    let mut cluster = start().await;
    let (mut idle, mut subscriber) = (connect(&cluster, 0), connect(&cluster, 0));
    assert_eq!(idle.request("WAIT 2 0"), ":1");
    assert_eq!(idle.request("WAITAOF 1 2 0"), ":1 :1");
    assert_eq!(subscriber.request("SUBSCRIBE news"), "subscribe news :1");
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    [idle, subscriber].into_iter().for_each(expect_end);
    let mut client = connect(&cluster, 0);
    assert!(client.request("INFO server").contains("drey_node:n1"));
    assert!(client.request("SET a 2").starts_with("-CLUSTERDOWN"));
    expect_end(client);
    let mut asker = connect(&cluster, 0);
    asker.0.get_mut().write_all(format!("{ASK}\r\n").as_bytes()).unwrap();
    expect_end(asker);
}

#[tokio::test]
async fn a_scan_continues_on_any_node() {
    let mut cluster = start().await;
    connect(&cluster, 0).request("MSET b 1 c 1 d 1 e 1");
    let step = |cluster: &Cluster, node, cursor: &str| {
        let reply = connect(cluster, node).request(&format!("SCAN {cursor} COUNT 2"));
        reply.split_once(' ').map(|(cursor, keys)| (cursor.to_owned(), keys.to_owned())).unwrap()
    };
    let (first, keys) = step(&cluster, 0, "0");
    assert_eq!(keys, "a b");
    let (second, keys) = step(&cluster, 1, &first);
    assert_eq!(keys, "c d");
    assert_eq!(step(&cluster, 2, &second), ("0".to_owned(), "e".to_owned()));
    cluster.kill(0);
    wait_for(&mut connect(&cluster, 2), "GET e", "1");
    assert_eq!(step(&cluster, 2, &first).1, "a b", "the scan repeats keys, and skips none");
}

#[test]
fn further_ports_have_their_own_modes_and_addresses() {
    let [sentinel, sharded] = [(); 2].map(|()| reserve_address());
    let port = |address: &str| address.rsplit_once(':').unwrap().1.to_owned();
    let options = format!(
        "--redis-advertise [2001:db8::1]:6379 --sentinel-names one,two --sentinel-port {} --redis-cluster-port {} \
         --redis-cluster-advertise db.example:7000",
        port(&sentinel),
        port(&sharded)
    );
    let cluster = Cluster::start_single_with(&options.split(' ').collect::<Vec<_>>());
    let mut main = connect(&cluster, 0);
    while ask(&cluster, 0, ASK).is_empty() {}
    assert_eq!(main.request(ASK), "2001:db8::1 6379");
    assert_eq!(main.request("CLUSTER SLOTS"), "-ERR This instance has cluster support disabled");
    assert_eq!(main.request("ROLE"), "master :0 ");

    // A firewall may open these ports to others, who must not add members or create tokens.
    for address in [&sentinel, &sharded] {
        assert_eq!(Client::connect_at_once(address.parse().unwrap()).request("GET /status", "", "").status, 403);
        let refused = Home::new().drey(&format!("set a 1 --timeout 2s --server {address}"));
        assert!(refused.err.contains("this port serves only clients of Redis"), "{refused:?}");
    }
    assert_eq!(main.request("EXISTS a"), ":0");

    let mut sentinel = connect_to(&sentinel);
    assert!(sentinel.request("INFO").contains("redis_mode:sentinel"));
    assert_eq!(sentinel.request("ROLE"), "sentinel one two");
    assert!(sentinel.request("SET a 1").starts_with("-ERR this port is a Sentinel's"));

    let (mut sharded, id) = (connect_to(&sharded), format!("{:040}", 1));
    assert_eq!(sharded.request("CLUSTER SLOTS"), format!(":0 :16383 db.example :7000 {id} "));
    assert_eq!(
        sharded.request("CLUSTER NODES"),
        format!("{id} db.example:7000@0 myself,master - 0 0 1 connected 0-16383\n")
    );
    assert_eq!(sharded.request("CLUSTER KEYSLOT {user1000}.following"), ":3443");
    assert!(sharded.request("INFO cluster").contains("cluster_enabled:1"));
    assert_eq!(sharded.request("MSET a 1 b 2"), "+OK");
}

#[test]
fn a_client_without_a_token_learns_only_addresses() {
    let cluster = Cluster::start_single();
    wait_for(&mut connect(&cluster, 0), "SET a 1", "+OK");
    cluster.command(0, &["token", "create", "root", "--admin"]);
    let mut stranger = connect(&cluster, 0);
    for command in ["GET a", "PING", "INFO", "CLIENT LIST", "PSUBSCRIBE *", "SUBSCRIBE news", "SSUBSCRIBE +news"] {
        assert!(stranger.request(command).starts_with("-NOAUTH"), "{command}");
    }
    assert_eq!(stranger.request("CLIENT SETINFO LIB-NAME app"), "+OK");
    assert_eq!(stranger.request(ASK).replace(' ', ":"), cluster.address(0));
    assert_eq!(stranger.request("PING"), "+PONG");
    assert!(stranger.request("GET a").starts_with("-NOAUTH"));
    assert_eq!(connect(&cluster, 0).request("SUBSCRIBE +switch-master"), "subscribe +switch-master :1");
}
