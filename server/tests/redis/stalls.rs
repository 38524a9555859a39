//! Tests that a stall runs no command of a client that has left, and that undelivered pops are undone.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::cluster::{connect, start, wait_for};
use super::server::TIMEOUT;
use crate::support::processes::Cluster;
use crate::support::redis::Redis;

/// This is longer than the shortest stall.
const STALL: Duration = Duration::from_millis(1_300);
const PUT_BACK: &str = "put back the elements of undelivered pops";

fn send(client: &mut Redis, lines: &str) {
    client.0.get_mut().write_all(format!("{lines}\r\n").as_bytes()).unwrap();
}

/// Returns what a client gets until its node ends the connection.
fn rest_of(mut client: Redis) -> String {
    let mut rest = String::new();
    if let Err(error) = client.0.read_to_string(&mut rest) {
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    rest
}

/// Sends commands as `nc -N` does.
fn send_and_close(mut client: Redis, lines: &str) -> Redis {
    send(&mut client, lines);
    client.0.get_ref().shutdown(Shutdown::Write).unwrap();
    client
}

fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > limit {
            return false;
        }
        sleep(Duration::from_millis(20));
    }
    true
}

/// Starts a node with a value that is larger than the buffers of a socket.
fn start_with_ballast() -> (Cluster, Redis) {
    let cluster = Cluster::start_single();
    let mut observer = connect(&cluster, 0);
    wait_for(&mut observer, "SETRANGE ballast 7999999 x", ":8000000");
    (cluster, observer)
}

/// Returns a client whose commands have run, and whose node cannot send their replies.
fn run_unanswered(cluster: &Cluster, observer: &mut Redis, lines: &str) -> Redis {
    let mut client = connect(cluster, 0);
    send(&mut client, &format!("GET ballast\r\nPING\r\n{lines}\r\nSELECT 0\r\nSET done 1"));
    wait_for(observer, "GETDEL done", "1");
    client
}

#[test]
fn a_thawed_node_runs_only_the_commands_of_clients_that_have_stayed() {
    for runtime in ["auto", "epoll"] {
        let cluster = Cluster::start_single_with(&["--runtime", runtime]);
        let [mut staying, mut leaving] = [0, 0].map(|node| connect(&cluster, node));
        wait_for(&mut staying, "RPUSH jobs a b c", ":3");
        assert_eq!(leaving.request("PING"), "+PONG");
        cluster.freeze(0);
        let left = send_and_close(leaving, "SET stale 1\r\nBLMOVE jobs taken LEFT LEFT 0");
        send(&mut staying, "LPOP jobs");
        sleep(STALL);
        cluster.thaw(0);
        assert_eq!(rest_of(left), "");
        assert_eq!(staying.reply(), "a");
        assert_eq!(staying.request("EXISTS stale taken"), ":0");

        let is_served = || rest_of(send_and_close(connect(&cluster, 0), "SET fresh 1")) == "+OK\r\n";
        assert!(holds_within(TIMEOUT, is_served), "after the stall, a client may close its side early");
    }
}

#[test]
fn each_kind_of_pop_is_undone_in_both_protocols() {
    const POPS: &str = "LPOP LEFT\nRPOP LEFT\nLPOP LEFT 2\nRPOP LEFT 2\nBLPOP none LEFT 0\nBRPOP none LEFT 0\n\
        LMPOP 2 none LEFT RIGHT COUNT 2\nBLMPOP 0 1 LEFT left COUNT 2\nSPOP set\nSPOP set 5\nLPOP none\nLPOP zset\n\
        ZPOPMIN zset\nZPOPMAX zset 2\nBZPOPMIN none zset 0\nBZPOPMAX zset 0\nZMPOP 1 zset MIN\n\
        BZMPOP 0 1 zset MAX COUNT 2\nRPOP long 2500";
    const READS: [&str; 4] = ["LRANGE LEFT 0 -1", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES", "LRANGE long 0 -1"];
    let (cluster, mut observer) = start_with_ballast();
    assert_eq!(observer.request(r#"RPUSH LEFT a "" "\r\n$1" d e f g h i j k l a"#), ":13");
    assert_eq!(observer.request("SADD set a b c"), ":3");
    assert_eq!(observer.request("EXPIRE set 9999"), ":1");
    assert_eq!(observer.request("ZADD zset -inf a 0.1 b 0.30000000000000004 c 4 d 5 e 6 f 1e300 g inf h"), ":8");
    let numbers: Vec<String> = (0..2_500).map(|number| number.to_string()).collect();
    assert_eq!(observer.request(&format!("RPUSH long {}", numbers.join(" "))), ":2500");
    let before = READS.map(|read| observer.request(read));
    for protocol in [2, 3] {
        let client = run_unanswered(&cluster, &mut observer, &format!("HELLO {protocol}\n{POPS}"));
        assert_eq!(READS.map(|read| observer.request(read)), ["g", "", "", ""]);
        drop(client);
        // The first pop is undone last.
        wait_for(&mut observer, "LLEN LEFT", ":13");
        assert_eq!(READS.map(|read| observer.request(read)), before);
        assert!(observer.request("TTL set").starts_with(":9"));
    }
}

#[test]
fn only_plain_undelivered_pops_of_undeleted_keys_are_undone() {
    let (cluster, mut observer) = start_with_ballast();
    let mut other = connect(&cluster, 0);
    for key in ["witness", "emptied", "emptied2", "moved", "scripted", "queued", "muted"] {
        assert_eq!(observer.request(&format!("DEL {key}")), ":0");
        assert_eq!(observer.request(&format!("RPUSH {key} a")), ":1");
    }
    assert_eq!(observer.request("RPUSH deleted a b"), ":2");
    assert_eq!(observer.request("ZADD rescored 1 a"), ":1");
    let pops = "LPOP witness\nLPOP emptied\nLPOP emptied2\nLPOP deleted\nZPOPMIN rescored\nRPOPLPUSH moved target\n\
        EVAL \"return redis.call('LPOP', 'scripted')\" 0\nMULTI\nLPOP queued\nEXEC\nCLIENT REPLY SKIP\nLPOP muted\n\
        SELECT 1\nRPUSH flushed a b\nLPOP flushed\nSELECT 2\nRPUSH flushed a\nLPOP flushed";
    let client = run_unanswered(&cluster, &mut observer, pops);
    assert_eq!(observer.request("DEL emptied deleted"), ":1");
    assert_eq!(observer.request("EVAL \"return redis.call('UNLINK', 'emptied2')\" 0"), ":0");
    assert_eq!(observer.request("RPUSH deleted new"), ":1");
    assert_eq!(observer.request("ZADD rescored 2 a"), ":1");
    for command in ["SELECT 1", "FLUSHDB", "SELECT 2", "FLUSHDB"] {
        assert_eq!(other.request(command), "+OK");
    }
    drop(client);
    wait_for(&mut observer, "LRANGE witness 0 -1", "a");
    assert_eq!(observer.request("EXISTS emptied emptied2 moved scripted queued muted"), ":0");
    assert_eq!(observer.request("LRANGE deleted 0 -1"), "new");
    assert_eq!(observer.request("ZSCORE rescored a"), "2");
    for database in [1, 2] {
        let is_of_database = |line: &str| line.contains(PUT_BACK) && line.contains(&format!("{database} restored"));
        assert!(holds_within(TIMEOUT, || cluster.log(0).lines().any(is_of_database)), "{}", cluster.log(0));
        assert_eq!(other.request(&format!("SELECT {database}")), "+OK");
        assert_eq!(other.request("EXISTS flushed"), ":0");
    }
}

#[test]
fn a_deletion_that_was_rolled_back_or_came_first_does_not_drop_a_pop() {
    let (cluster, mut observer) = start_with_ballast();
    for key in ["aborted", "refilled", "purged"] {
        assert_eq!(observer.request(&format!("RPUSH {key} a b")), ":2");
    }
    let pops = "LPOP aborted\nDEL refilled\nRPUSH refilled c d\nLPOP refilled\nLPOP purged\nDEL purged";
    let client = run_unanswered(&cluster, &mut observer, pops);
    assert!(observer.request("EVAL \"redis.call('DEL', 'aborted') redis.missing()\" 0").starts_with("-ERR"));
    assert_eq!(observer.request("LRANGE aborted 0 -1"), "b");
    drop(client);
    wait_for(&mut observer, "LRANGE aborted 0 -1", "a b");
    wait_for(&mut observer, "LRANGE refilled 0 -1", "c d");
    assert_eq!(observer.request("EXISTS purged"), ":0");
}

#[test]
fn the_deletion_of_a_round_without_effects_does_not_drop_a_later_pop() {
    let (cluster, mut observer) = start_with_ballast();
    let script = "for _ = 1, 9 do redis.call('INCR', 'n') redis.call('DEL', 'n') end return redis.call('DEL', 'jobs')";
    assert_eq!(observer.request(&format!("EVAL \"{script}\" 0")), ":0");
    drop(run_unanswered(&cluster, &mut observer, "RPUSH jobs a\nLPOP jobs"));
    wait_for(&mut observer, "LRANGE jobs 0 -1", "a");
}

#[test]
fn the_pops_of_logged_rounds_are_undone_in_their_order() {
    let (cluster, mut observer) = start_with_ballast();
    let numbers = (0..60).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    assert_eq!(observer.request(&format!("RPUSH jobs {numbers}")), ":60");
    assert_eq!(observer.request("EXPIRE jobs 9999"), ":1");
    assert_eq!(observer.request("RPUSH deleted a b"), ":2");
    // Each `PING` ends a task, and all but the first tasks are logged.
    let pops = "LPOP jobs\nLPOP none\nRPOP jobs\nLPOP jobs\nPING\n".repeat(20) + "LPOP deleted";
    let client = run_unanswered(&cluster, &mut observer, &pops);
    assert_eq!(observer.request("DEL deleted"), ":1");
    drop(client);
    wait_for(&mut observer, "LRANGE jobs 0 -1", &numbers);
    assert!(observer.request("TTL jobs").starts_with(":9"));
    assert_eq!(observer.request("EXISTS deleted"), ":0");
}

#[test]
fn a_pop_whose_reply_has_begun_is_not_undone() {
    let (cluster, mut observer) = start_with_ballast();
    let fill = "EVAL \"return redis.call('RPUSH', 'jobs', 'sent', redis.call('GET', 'ballast'), 'unsent')\" 0";
    assert_eq!(observer.request(fill), ":3");
    let mut client = connect(&cluster, 0);
    assert_eq!(client.request("LPOP jobs\nLPOP jobs\nLPOP jobs"), "sent");
    client.0.read_exact(&mut [0]).unwrap();
    wait_for(&mut observer, "LLEN jobs", ":0");
    drop(client);
    assert!(holds_within(TIMEOUT, || cluster.log(0).contains(PUT_BACK)));
    assert_eq!(observer.request("LLEN jobs"), ":1");
    assert_eq!(observer.request("LPOP jobs"), "unsent");
}

/// Lets workers pop while their node has no quorum, and ends their connections with `end`.
async fn pop_without_quorum(end: fn(Vec<Redis>)) {
    let cluster = start().await;
    assert_eq!(connect(&cluster, 0).request("SADD jobs a b c d e"), ":5");
    // On a slow machine, the node can refuse the pops, because it has noticed the loss already.
    for _ in 0..5 {
        let leader = cluster.leader_of(1, TIMEOUT).await;
        let node = (leader + 1) % 3;
        let others = [leader, (leader + 2) % 3];
        let mut workers: Vec<Redis> = (0..3).map(|_| connect(&cluster, node)).collect();
        others.into_iter().for_each(|other| cluster.freeze(other));
        workers.iter_mut().for_each(|worker| send(worker, "SPOP jobs"));
        end(workers);
        others.into_iter().for_each(|other| cluster.thaw(other));
        let has_put_back = holds_within(Duration::from_secs(10), || cluster.log(node).contains(PUT_BACK));
        let is_complete = || connect(&cluster, node).request("SMEMBERS jobs") == "a b c d e";
        assert!(holds_within(TIMEOUT, is_complete), "{}", cluster.logs());
        if has_put_back {
            return;
        }
    }
    panic!("no pop was committed: {}", cluster.logs());
}

#[tokio::test]
async fn pops_that_commit_after_their_node_has_closed_the_connection_are_undone() {
    pop_without_quorum(|workers| workers.into_iter().for_each(|worker| assert!(!rest_of(worker).starts_with('$'))))
        .await;
}

#[tokio::test]
async fn pops_that_commit_after_their_workers_have_given_up_are_undone() {
    pop_without_quorum(|workers| {
        drop(workers);
        sleep(Duration::from_secs(2));
    })
    .await;
}
