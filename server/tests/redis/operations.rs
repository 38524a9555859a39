//! Tests the commands that go into the log as operations, beside the same commands in transactions.

use std::thread;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{connect, start, wait_for};
use crate::support::processes::Cluster;

/// Returns the words of a command. Most have effects, as logged rounds require, and a few are refused in those.
fn random_command(rng: &mut SmallRng) -> String {
    let member = rng.random_range(0..300);
    match rng.random_range(0..400) {
        0 => "LPUSH hash wrong".to_owned(),
        1 => format!("RPUSH list {}", "x".repeat(20_000)),
        2 => "DEL list".to_owned(),
        3 => format!("HEXPIRE hash 9999 FIELDS 1 {member}"),
        4 => "ZADD zset nan member".to_owned(),
        choice => match choice % 7 {
            0 => format!("LPUSH list {member}"),
            1 => format!("RPUSH list {member} last"),
            2 => "LPOP list".to_owned(),
            3 => "RPOP list".to_owned(),
            4 => format!("HSET hash {member} {choice} same 1"),
            5 => format!("SADD set {member} {member}"),
            _ => format!("ZADD zset {choice}.5 {member} -0 zero"),
        },
    }
}

#[test]
fn operations_have_the_replies_and_the_effects_of_commands_in_transactions() {
    let cluster = Cluster::start_single();
    let [mut plain, mut queued] = [0, 0].map(|node| connect(&cluster, node));
    wait_for(&mut queued, "SELECT 1", "+OK");
    let mut rng = SmallRng::seed_from_u64(1);
    let mut pipelines: Vec<Vec<String>> =
        (0..500).map(|turn| (0..=turn % 3).map(|_| random_command(&mut rng)).collect()).collect();
    pipelines.push(
        ["LRANGE list 0 -1", "HGETALL hash", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES"].map(String::from).into(),
    );
    for pipeline in pipelines {
        let lines = pipeline.join("\r\n");
        let mut replies = vec![plain.request(&lines)];
        replies.extend(pipeline[1..].iter().map(|_| plain.reply()));
        assert_eq!(queued.request(&format!("MULTI\r\n{lines}\r\nEXEC")), "+OK");
        pipeline.iter().for_each(|_| assert_eq!(queued.reply(), "+QUEUED"));
        assert_eq!(replies.join(" "), queued.reply(), "{lines:.200}");
    }
}

#[tokio::test]
async fn each_element_of_concurrent_clients_on_all_nodes_is_popped_once() {
    const CLIENTS: usize = 24;
    const TURNS: usize = 40;
    let cluster = start().await;
    let work = |client: usize| {
        let mut connection = connect(&cluster, client % 3);
        thread::spawn(move || {
            let turn = |turn| {
                assert!(connection.request(&format!("LPUSH jobs {}", client * TURNS + turn)).starts_with(':'));
                connection.request("RPOP jobs").parse().unwrap()
            };
            (0..TURNS).map(turn).collect::<Vec<usize>>()
        })
    };
    let threads: Vec<_> = (0..CLIENTS).map(work).collect();
    let mut popped: Vec<usize> = threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
    popped.sort_unstable();
    assert!(popped.into_iter().eq(0..CLIENTS * TURNS));
}
