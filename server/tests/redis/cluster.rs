//! Tests scripts and published messages on nodes in processes of their own.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use super::server::TIMEOUT;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

pub(super) fn connect(cluster: &Cluster, node: usize) -> Redis {
    let stream = TcpStream::connect(cluster.address(node)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    Redis(BufReader::new(stream))
}

/// Repeats a command until it has this reply.
pub(super) fn wait_for(client: &mut Redis, command: &str, reply: &str) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while client.request(command) != reply {
        assert!(std::time::Instant::now() < deadline, "{command}: {}", client.request(command));
    }
}

/// Starts three nodes with one group, and waits until each reaches the executor at its leader.
pub(super) async fn start() -> Cluster {
    let cluster = Cluster::start_with(&["--groups", "1", "--shards", "2"]);
    cluster.wait_until_reachable(0, TIMEOUT).await;
    for node in 0..3 {
        wait_for(
            &mut connect(&cluster, node),
            "EVAL \"redis.call('KEYS', '*') return redis.call('SET', 'a', 1)\" 0",
            "+OK",
        );
    }
    cluster
}

#[tokio::test]
async fn each_command_counts_once_although_the_leader_is_killed() {
    const EACH: usize = 40;
    const COMMANDS: [&str; 3] = ["INCR sum", "INCRBYFLOAT sum 1", "EVAL \"return redis.call('INCR', 'sum')\" 0"];
    let mut cluster = start().await;
    let leader = cluster.leader_of(1, TIMEOUT).await;
    let clients: Vec<_> = (0..6).map(|number| connect(&cluster, (leader + 1 + number % 2) % 3)).collect();
    let (done, (halfway, is_halfway)) = (AtomicUsize::new(0), std::sync::mpsc::channel());
    let count = |mut client: Redis, command| {
        let add = |_| {
            if done.fetch_add(1, Ordering::Relaxed) == 2 * EACH {
                halfway.send(()).unwrap();
            }
            let reply = client.request(command);
            reply.trim_start_matches(':').parse::<usize>().expect(&reply)
        };
        (0..EACH).map(add).collect::<Vec<_>>()
    };
    let mut sums: Vec<usize> = thread::scope(|scope| {
        let start = |(client, command)| scope.spawn(move || count(client, command));
        let threads: Vec<_> = clients.into_iter().zip(COMMANDS.repeat(2)).map(start).collect();
        is_halfway.recv_timeout(TIMEOUT).unwrap();
        cluster.kill(leader);
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    sums.sort_unstable();
    assert_eq!(sums, (1..=6 * EACH).collect::<Vec<_>>());
}

#[tokio::test]
async fn messages_and_kills_reach_all_nodes() {
    let cluster = start().await;
    let [mut publisher, mut by_name, mut by_pattern] = [0, 1, 2].map(|node| connect(&cluster, node));
    assert_eq!(by_name.request("SUBSCRIBE news"), "subscribe news :1");
    assert_eq!(by_pattern.request("PSUBSCRIBE n*"), "psubscribe n* :1");
    wait_for(&mut publisher, "PUBSUB NUMSUB news other", "news :1 other :0");
    wait_for(&mut publisher, "PUBSUB CHANNELS n*", "news");
    wait_for(&mut publisher, "PUBSUB NUMPAT", ":1");
    for command in [
        "PUBLISH news 1",
        "EVAL \"redis.call('PUBLISH', 'news', 'never') return string.rep('x', 1e9)\" 0",
        "MULTI",
        "PUBLISH news 2",
        "EVAL \"redis.call('INCR', 'a') redis.call('PUBLISH', 'news', 3)\" 0",
        "PUBLISH news 4",
        "EXEC",
    ] {
        publisher.request(command);
    }
    for number in 1..=4 {
        assert_eq!(by_name.reply(), format!("message news {number}"));
        assert_eq!(by_pattern.reply(), format!("pmessage n* news {number}"));
    }
    drop(by_name);
    wait_for(&mut publisher, "PUBLISH news 5", ":1");

    // A script can reach its time limit before a kill arrives.
    let endless = "EVAL \"redis.call('DEL', 'a') while true do end\" 0";
    let looping =
        thread::spawn(move || wait_for(&mut publisher, endless, "-ERR Script killed by user with SCRIPT KILL."));
    let mut killer = connect(&cluster, 1);
    while !looping.is_finished() {
        killer.request("SCRIPT KILL");
    }
    looping.join().unwrap();
    assert_eq!(killer.request("GET a"), "2");
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_is_disconnected() {
    let cluster = Cluster::start_single();
    cluster.wait_until_settled(0, 1, TIMEOUT).await;
    let [mut publisher, mut subscriber] = [0; 2].map(|node| connect(&cluster, node));
    assert_eq!(subscriber.request("SUBSCRIBE news"), "subscribe news :1");
    let command = format!("*3\r\n$7\r\nPUBLISH\r\n$4\r\nnews\r\n$1000000\r\n{}\r\n", "x".repeat(1_000_000));
    let delivered = (0..200).take_while(|_| {
        publisher.0.get_mut().write_all(command.as_bytes()).unwrap();
        publisher.reply() == ":1"
    });
    assert!((32..200).contains(&delivered.count()));
    subscriber.0.read_to_end(&mut Vec::new()).unwrap();
}

#[tokio::test]
async fn nothing_follows_a_transaction_or_selection_that_a_starting_node_refuses() {
    let mut cluster = start().await;
    cluster.command(0, &["token", "create", "root", "--admin"]);
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !connect(&cluster, 0).request("PING").starts_with("-NOAUTH") {
        assert!(std::time::Instant::now() < deadline);
    }
    // Alone, the node never learns whether its tokens are current.
    (0..3).for_each(|node| cluster.stop(node));
    cluster.start_node(0);
    cluster.wait_until_listening(0);
    for first in ["MULTI", "SELECT 1", "WATCH a"] {
        let (mut client, mut replies) = (connect(&cluster, 0), String::new());
        assert!(client.request("PING").starts_with("-CLUSTERDOWN"));
        client.0.get_mut().write_all(format!("{first}\r\nINCR a\r\n").as_bytes()).unwrap();
        client.0.read_to_string(&mut replies).unwrap();
        assert!(replies.starts_with("-CLUSTERDOWN") && replies.lines().count() == 1, "{replies}");
    }
}

/// The readers of a shard share their views, and each node looks up the elements of collections itself.
#[tokio::test]
async fn concurrent_readers_on_all_nodes_see_each_acknowledged_write() {
    const WRITES: usize = 60;
    const READS: [&str; 4] = ["GET text", "HGET hash field", "ZSCORE scores member", "LINDEX list 0"];
    let cluster = start().await;
    let mut writer = connect(&cluster, 0);
    let mut write = |number| {
        let commands = [
            format!("SET text {number}"),
            format!("HSET hash field {number}"),
            format!("ZADD scores {number} member"),
            format!("LPUSH list {number}"),
        ];
        commands.iter().for_each(|command| assert!(!writer.request(command).starts_with('-'), "{command}"));
    };
    write(0);
    let acknowledged = AtomicUsize::new(0);
    let read = |mut reader: Redis, command: &str| loop {
        let least = acknowledged.load(Ordering::SeqCst);
        let first = reader.request(&[command; 4].join("\r\n"));
        for reply in [first, reader.reply(), reader.reply(), reader.reply()] {
            assert!(reply.parse::<usize>().is_ok_and(|number| number >= least), "{command}: {reply} after {least}");
        }
        if least == WRITES {
            break;
        }
    };
    thread::scope(|scope| {
        for (node, command) in (0..3).flat_map(|node| READS.map(|command| (node, command))) {
            let reader = connect(&cluster, node);
            scope.spawn(move || read(reader, command));
        }
        for number in 1..=WRITES {
            write(number);
            acknowledged.store(number, Ordering::SeqCst);
        }
    });
}
