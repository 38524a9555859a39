//! Tests the commands on keys. They behave the same one at a time, as a pipeline, and in a
//! transaction.

use std::thread;

use super::server::{Client, Server};

/// Commands and their replies, in order. In a reply, a space stands for a line break, and `~` for a
/// space.
const COMMANDS: &[(&str, &str)] = &[
    ("SET a 1", "+OK"),
    ("GET a", "$1 1"),
    ("GET nothing", "$-1"),
    ("SET a 2 NX", "$-1"),
    ("SET a 2 XX GET", "$1 1"),
    ("SET b 1 GET", "$-1"),
    ("SETNX b 2", ":0"),
    ("GETSET b 7", "$1 1"),
    ("MGET a b nothing", "*3 $1 2 $1 7 $-1"),
    ("INCR a", ":3"),
    ("DECRBY a 5", ":-2"),
    ("INCRBY new 5", ":5"),
    ("SET text hello", "+OK"),
    ("INCR text", "-ERR~value~is~not~an~integer~or~out~of~range"),
    ("SET max 9223372036854775807", "+OK"),
    ("INCR max", "-ERR~increment~or~decrement~would~overflow"),
    ("INCRBYFLOAT b 0.1", "$3 7.1"),
    ("INCRBYFLOAT b x", "-ERR~value~is~not~a~valid~float"),
    ("APPEND text !", ":6"),
    ("STRLEN text", ":6"),
    ("GETRANGE text 1 -3", "$3 ell"),
    ("GETRANGE text -100 -50", "$1 h"),
    ("SETRANGE text 4 ipad", ":8"),
    ("GET text", "$8 hellipad"),
    ("MSET x 1 y 2 x 3", "+OK"),
    ("MSETNX z 1 x 9", ":0"),
    ("EXISTS x y z x", ":3"),
    ("DEL x x z", ":1"),
    ("SETEX t 100 v", "+OK"),
    ("TTL t", ":100"),
    ("TTL y", ":-1"),
    ("TTL z", ":-2"),
    ("EXPIRE t 50 GT", ":0"),
    ("EXPIRE t 50 LT", ":1"),
    ("SET t w KEEPTTL", "+OK"),
    ("TTL t", ":50"),
    ("PERSIST t", ":1"),
    ("PERSIST t", ":0"),
    ("GETEX t EX 200", "$1 w"),
    ("RENAME t u", "+OK"),
    ("TTL u", ":200"),
    ("RENAME t u", "-ERR~no~such~key"),
    ("COPY u y", ":0"),
    ("COPY u y REPLACE", ":1"),
    ("GETDEL y", "$1 w"),
    ("GETDEL y", "$-1"),
    ("EXPIRE u 0", ":1"),
    ("TYPE u", "+none"),
    ("TYPE a", "+string"),
    ("SET a 1 EX 0", "-ERR~invalid~expire~time~in~'set'~command"),
    ("SET a 1 EX 10 PX 10", "-ERR~syntax~error"),
    ("SET a 9 300", "+OK"),
    ("TTL a", ":300"),
    ("DEL a b new text max", ":5"),
];

fn lines() -> String {
    COMMANDS.iter().map(|(line, _)| *line).collect::<Vec<_>>().join("\r\n")
}

#[test]
fn commands_behave_the_same_alone_and_in_a_pipeline() {
    let server = Server::start();
    let mut client = server.connect();
    for (line, reply) in COMMANDS {
        client.check(line, reply);
    }
    client.send(&lines());
    COMMANDS.iter().for_each(|(_, reply)| client.expect(reply));
    client.check("DBSIZE", ":0");
}

#[test]
fn a_transaction_is_applied_even_if_some_commands_fail() {
    let server = Server::start();
    let mut client = server.connect();
    client.send(&format!("MULTI\r\n{}\r\nPING\r\nEXEC", lines()));
    client.expect("+OK");
    (0..=COMMANDS.len()).for_each(|_| client.expect("+QUEUED"));
    client.expect(&format!("*{}", COMMANDS.len() + 1));
    COMMANDS.iter().for_each(|(_, reply)| client.expect(reply));
    client.expect("+PONG");
    client.check("DBSIZE", ":0");
}

#[test]
fn scripts_get_the_same_replies() {
    let server = Server::start();
    let mut client = server.connect();
    for (line, reply) in COMMANDS {
        client.send(&format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {line}"));
        client.expect(reply);
    }
    client.check("DBSIZE", ":0");
}

#[test]
fn concurrent_transactions_lose_no_update() {
    const CLIENTS: usize = 4;
    const UPDATES: usize = 25;
    let server = Server::start();
    let update = |mut client: Client| {
        for _ in 0..UPDATES {
            client.send("INCRBYFLOAT sum 0.5\r\nINCR count\r\nSETNX once 1");
            assert!(client.line().starts_with('$'));
            client.line();
            assert!(client.line().starts_with(':'));
            assert!(client.line().starts_with(':'));
        }
    };
    thread::scope(|scope| {
        (0..CLIENTS).for_each(|_| drop(scope.spawn(|| update(server.connect()))));
    });
    let mut client = server.connect();
    client.check("GET count", "$3 100");
    client.check("GET sum", "$2 50");
}

#[test]
fn a_scan_finds_every_key_even_on_several_connections() {
    let server = Server::start();
    let keys: Vec<String> = (0..500).map(|key| format!("user:{key:03}")).collect();
    let sets: String = keys.iter().map(|key| format!("SET {key} v\r\n")).collect();
    let mut client = server.connect();
    client.send(&format!("{sets}SET other v"));
    (0..=keys.len()).for_each(|_| client.expect("+OK"));
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let mut client = server.connect();
        client.send(&format!("SCAN {cursor} MATCH user:* COUNT 70"));
        client.expect("*2");
        client.line();
        cursor = client.line();
        let count: usize = client.line().trim_start_matches('*').parse().unwrap();
        for _ in 0..count {
            client.line();
            found.push(client.line());
        }
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found, keys);
    client.check("KEYS user:?42", "*5 $8 user:042 $8 user:142 $8 user:242 $8 user:342 $8 user:442");
    // A cursor that no node knows begins again.
    client.check(
        "SCAN 12345 MATCH user:00* COUNT 99",
        &(0..10).fold("*2 $1 0 *10".to_owned(), |all, n| format!("{all} $8 user:00{n}")),
    );
    client.check("FLUSHDB", "+OK");
    client.check("SCAN 0", "*2 $1 0 *0");
}

#[test]
fn flushing_only_empties_the_intended_buckets() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SET a 1", "+OK");
    for command in ["FLUSHDB users", "FLUSHALL users", "FLUSHDB SYNC ASYNC"] {
        client.check(command, "-ERR~syntax~error");
    }
    client.check("DBSIZE", ":1");
    client.check("FLUSHDB async", "+OK");
    client.check("DBSIZE", ":0");
}

#[test]
fn keys_with_large_values_are_counted() {
    let server = Server::start();
    let mut client = server.connect();
    client.check(&format!("SET a {}", "x".repeat(60_000)), "+OK");
    for _ in 0..4 {
        client.check("EVAL \"redis.call('SET', KEYS[1], string.rep('x', 1000000)) return 1\" 1 b", ":1");
        client.check("COPY b c REPLACE", ":1");
    }
    client.check("COPY b d", ":1");
    client.check("COPY b e", ":1");
    client.check("EXISTS a b c d e f", ":5");
    client.check("GETRANGE a 0 -100000", "$1 x");
}
