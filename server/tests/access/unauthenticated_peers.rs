//! Tests outsiders that speak the peer protocol to nodes without a cluster secret. They must
//! neither stop a node nor pass for a member.

#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use drey_client::Client;
use drey_core::format::{FORMAT, FORMAT_OLDEST};
use drey_core::wire::handshake::{FIXED_BYTES, Hello, Refusal, RefusalDuration};
use drey_core::{ClusterId, Incarnation, NodeId};

use crate::support::processes::Cluster;
use crate::support::site::{Site, until};

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(test);
}

fn hello(cluster: u128, from: u64, to: u64) -> Hello {
    Hello {
        format: FORMAT,
        oldest: FORMAT_OLDEST,
        cluster: ClusterId(cluster),
        epoch: 0,
        from: NodeId(from),
        incarnation: Incarnation(666),
        to: NodeId(to),
        shard: 0,
        shards: 1,
        link: 1,
        members: 1 << 40,
        process: 667,
        address: "127.0.0.1:1".into(),
        refused: None,
    }
}

/// Sends the handshake of a peer. Returns the reply, if there is one.
fn say(address: &str, hello: &Hello) -> Option<Hello> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&hello.encode()).unwrap();
    read_hello(&mut stream)
}

fn read_hello(stream: &mut TcpStream) -> Option<Hello> {
    let mut bytes = vec![0; FIXED_BYTES];
    stream.read_exact(&mut bytes).ok()?;
    bytes.resize(Hello::length(bytes.first_chunk().unwrap()).ok()?, 0);
    stream.read_exact(&mut bytes[FIXED_BYTES..]).ok()?;
    Some(Hello::decode(&bytes).unwrap())
}

async fn cluster_id(cluster: &Cluster, node: usize) -> u128 {
    let client = Client::builder([cluster.address(node)]).timeout(TIMEOUT).connect().unwrap();
    u128::from_str_radix(&client.status().await.unwrap().cluster, 16).unwrap()
}

#[test]
fn an_outsider_cannot_stop_a_node() {
    run(async {
        let cluster = Cluster::start_single();
        let address = cluster.address(0);
        cluster.wait_until_settled(0, 1, TIMEOUT).await;
        let client = Client::builder([address]).timeout(TIMEOUT).connect().unwrap();
        client.bucket("default").put("k", "v").await.unwrap();
        let own = cluster_id(&cluster, 0).await;
        for id in [own, 7] {
            say(address, &hello(id, 2, 1));
            for duration in [RefusalDuration::Temporary, RefusalDuration::UntilDialed, RefusalDuration::Permanent] {
                let refusal = Refusal { reason: "bye\u{1b}[2J\nbye".into(), duration };
                say(address, &Hello { refused: Some(refusal), ..hello(id, 2, 1) });
            }
        }
        // Replies are in order, so a handshake would have stopped the node by now.
        assert_eq!(client.bucket("default").get("k").await.unwrap().unwrap().value, "v");
        assert_eq!(cluster.running(), [0]);
        assert!(!cluster.log(0).contains("\u{1b}[2J"), "{}", cluster.log(0));
    });
}

#[test]
fn outsiders_get_no_information_and_are_not_remembered() {
    run(async {
        let cluster = Cluster::start_single();
        let address = cluster.address(0);
        cluster.wait_until_settled(0, 1, TIMEOUT).await;
        let id = cluster_id(&cluster, 0).await;
        let identity = std::fs::read(cluster.data_dir(0).join("identity.json")).unwrap();
        // A checksum follows the JSON object.
        let mut identity = serde_json::Deserializer::from_slice(&identity).into_iter::<serde_json::Value>();
        let incarnation = Incarnation(identity.next().unwrap().unwrap()["incarnation"].as_u64().unwrap());
        for stranger in 2..100 {
            let answer = say(address, &hello(id, stranger, 1)).expect("the node gives a reason");
            assert!(answer.refused.is_some(), "{answer:?}");
            assert!(answer.incarnation != incarnation && answer.process == 0, "{answer:?}");
        }
        let known = std::fs::read_to_string(cluster.data_dir(0).join("peers.json")).unwrap_or_default();
        assert!(!known.contains("666"), "{known}");
    });
}

#[test]
fn outsiders_cannot_take_the_places_of_founders_before_they_start() {
    run(async {
        let mut cluster = Cluster::start_with(&[]);
        let first = cluster.address(0).to_owned();
        let id = cluster_id(&cluster, 0).await;
        for node in [1, 2] {
            cluster.kill(node);
            cluster.wipe(node);
        }
        // Resets the first node as well, so that it has never met the others.
        cluster.kill(0);
        cluster.wipe(0);
        cluster.start_node(0);
        assert_eq!(cluster_id(&cluster, 0).await, id);
        for outsider in [2, 3, 2, 3] {
            say(&first, &hello(id, outsider, 1));
        }
        cluster.start_node(1);
        cluster.start_node(2);
        cluster.wait_until_settled(0, 3, TIMEOUT).await;
        assert_eq!(cluster.running(), [0, 1, 2]);
    });
}

/// Starts three members with a token, and stops the third once the others have pinned its key.
fn cluster_with_stopped_member() -> Site {
    let mut site = Site::of(Cluster::start());
    until("all members are linked", || site.run(&site.root, "cluster --check").code == Some(0));
    until("the pins are enforced and saved", || {
        (0..3).all(|node| {
            let keys =
                std::fs::read_to_string(site.cluster.data_dir(node).join("member-keys.json")).unwrap_or_default();
            ["\"is_enforced\": true", "\"1\":", "\"2\":", "\"3\":"].iter().all(|part| keys.contains(part))
        })
    });
    site.cluster.stop(2);
    site
}

#[test]
fn a_program_on_the_port_of_a_stopped_member_neither_links_nor_stops_a_node() {
    let mut site = cluster_with_stopped_member();
    let identity = std::fs::read(site.cluster.data_dir(2).join("identity.json")).unwrap();
    let identity = serde_json::Deserializer::from_slice(&identity).into_iter::<serde_json::Value>().next();
    // Whoever has listened on the port of another stopped member knows this.
    let incarnation = Incarnation(identity.unwrap().unwrap()["incarnation"].as_u64().unwrap());
    let listener = TcpListener::bind(site.cluster.address(2)).unwrap();
    let goodbye = Refusal { reason: "you were removed".into(), duration: RefusalDuration::Permanent };
    for refused in [None, Some(goodbye.clone()), None, Some(goodbye)] {
        let (mut stream, heard) = listener
            .incoming()
            .map(Result::unwrap)
            .find_map(|mut stream| read_hello(&mut stream).map(|heard| (stream, heard)))
            .unwrap();
        let posing = Hello { from: heard.to, to: heard.from, incarnation, ..heard.clone() };
        let answer = say(&heard.address, &posing).unwrap();
        assert!(answer.refused.unwrap().reason.contains("must prove its member key"));
        stream.write_all(&Hello { refused, ..posing }.encode()).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(stream.read(&mut [0; 64]).unwrap_or(0), 0, "the node sends it no message");
    }
    drop(listener);
    site.cluster.start_node(2);
    until("the member is back", || site.run(&site.root, "cluster --check").code == Some(0));
    assert_eq!(site.cluster.running(), [0, 1, 2]);
}

#[test]
fn a_node_with_the_identity_of_a_member_but_another_key_gets_no_link() {
    let mut site = cluster_with_stopped_member();
    std::fs::remove_file(site.cluster.data_dir(2).join("member-keys.json")).unwrap();
    site.cluster.start_node(2);
    site.admin("set k v");
    until("both directions are refused", || {
        let log = site.cluster.log(0);
        log.contains("it has another key than the member") && log.contains("lacks the key of that member")
    });
    assert_ne!(site.run(&site.root, "cluster --check").code, Some(0));
}
