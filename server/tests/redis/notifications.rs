//! Tests notifications of changed keys. They arrive in the order of the changes, so each test makes
//! a last change to show that there was no other before it.

use super::server::{Client, Server};

/// Returns the reply that consists of these texts.
fn texts(kind: &str, texts: &[&str]) -> String {
    let strings = texts.iter().map(|text| format!(" ${} {text}", text.len()));
    format!("{kind}{}{}", texts.len(), strings.collect::<String>())
}

/// Checks the reply to a command that subscribes or unsubscribes.
fn check_subscribed(client: &mut Client, command: &str, channel: &str, count: usize) {
    let name = command.to_lowercase();
    client.check(
        &format!("{command} {channel}"),
        &format!("*3 ${} {name} ${} {channel} :{count}", name.len(), channel.len()),
    );
}

#[test]
fn a_subscriber_gets_the_events_of_keys_in_order() {
    let server = Server::start();
    let (mut subscriber, mut client) = (server.connect(), server.connect());
    client.check("SET before 1", "+OK");
    check_subscribed(&mut subscriber, "PSUBSCRIBE", "__keyspace@0__:*", 1);
    client.check("SET a 1", "+OK");
    client.check("EXPIRE a 100", ":1");
    client.check("PERSIST a", ":1");
    client.check("MSET a 2 b 2", "+OK");
    client.check("DEL a missing", ":1");
    client.check("SET b 3 PX 1", "+OK");
    let expect = |subscriber: &mut Client, key: &str, event: &str| {
        subscriber.expect(&texts("*", &["pmessage", "__keyspace@0__:*", &format!("__keyspace@0__:{key}"), event]));
    };
    for (key, event) in
        [("a", "set"), ("a", "expire"), ("a", "persist"), ("a", "set"), ("b", "set"), ("a", "del"), ("b", "set")]
    {
        expect(&mut subscriber, key, event);
    }
    expect(&mut subscriber, "b", "expire");
    expect(&mut subscriber, "b", "expired");
    // A write of the same value is a write.
    for (line, events) in [("SET d 1", &["set"][..]), ("SET d 1 EX 100", &["set", "expire"]), ("SET d 1", &["set"])] {
        client.check(line, "+OK");
        events.iter().for_each(|event| expect(&mut subscriber, "d", event));
    }
    client.check("SET c 1", "+OK");
    expect(&mut subscriber, "c", "set");
    client.check("FLUSHDB", "+OK");
    expect(&mut subscriber, "", "flushdb");
}

#[test]
fn each_subscription_gets_its_own_messages() {
    let server = Server::start();
    let (mut subscriber, mut client) = (server.connect(), server.connect());
    client.check("SET a 0", "+OK");
    check_subscribed(&mut subscriber, "SUBSCRIBE", "__keyspace@0__:a", 1);
    client.check("SET other 1", "+OK");
    client.check("SET a 1", "+OK");
    subscriber.expect(&texts("*", &["message", "__keyspace@0__:a", "set"]));

    // The watch now needs other keys. Their earlier changes are not sent.
    client.check("SET other 2", "+OK");
    check_subscribed(&mut subscriber, "SUBSCRIBE", "__keyevent@default__:del", 2);
    check_subscribed(&mut subscriber, "PSUBSCRIBE", "__key*__:*", 3);
    client.check("DEL a", ":1");
    subscriber.expect(&texts("*", &["message", "__keyspace@0__:a", "del"]));
    subscriber.expect(&texts("*", &["pmessage", "__key*__:*", "__keyspace@0__:a", "del"]));
    subscriber.expect(&texts("*", &["message", "__keyevent@default__:del", "a"]));
    subscriber.expect(&texts("*", &["pmessage", "__key*__:*", "__keyevent@0__:del", "a"]));

    check_subscribed(&mut subscriber, "PUNSUBSCRIBE", "__key*__:*", 2);
    check_subscribed(&mut subscriber, "UNSUBSCRIBE", "__keyspace@0__:a", 1);
    client.check("SET a 1", "+OK");
    client.check("DEL a", ":1");
    subscriber.expect(&texts("*", &["message", "__keyevent@default__:del", "a"]));
}

#[test]
fn a_subscriber_can_use_other_commands_only_in_the_third_version() {
    let server = Server::start();
    let mut client = server.connect();
    check_subscribed(&mut client, "SUBSCRIBE", "__keyspace@0__:a", 1);
    client.send("GET a");
    assert!(client.line().starts_with("-ERR Can't execute 'get': only "));
    client.check("PING", "*2 $4 pong $0 ");
    client.check("PING x", "*2 $4 pong $1 x");
    client.check("UNSUBSCRIBE", "*3 $11 unsubscribe $16 __keyspace@0__:a :0");
    client.check("PUNSUBSCRIBE", "*3 $12 punsubscribe $-1 :0");
    client.check("SET a 1", "+OK");

    client.send("HELLO 3");
    while client.line() != "*0" {}
    client.check("PSUBSCRIBE __keyspace@0__:a", ">3 $10 psubscribe $16 __keyspace@0__:a :1");
    client.check("PING", "+PONG");
    client.check("SET a 2", "+OK");
    client.expect(&texts(">", &["pmessage", "__keyspace@0__:a", "__keyspace@0__:a", "set"]));
    client.send("MULTI\r\nSUBSCRIBE __keyspace@0__:a");
    client.expect("+OK");
    assert!(client.line().starts_with("-ERR SUBSCRIBE is not possible inside MULTI"));
    client.check("DISCARD", "+OK");
    client.check("RESET", "+RESET");
    client.check("SET a 3", "+OK");
    client.check("GET a", "$1 3");
    check_subscribed(&mut client, "SUBSCRIBE", "__keyspace@0__:a", 1);
    client.check("QUIT", "+OK");
    client.expect_end();
}

#[test]
fn a_pattern_can_be_about_all_numbered_buckets() {
    let server = Server::start();
    let (mut subscriber, mut client) = (server.connect(), server.connect());
    client.check("SELECT 2", "+OK");
    client.check("SET a 0", "+OK");
    check_subscribed(&mut subscriber, "PSUBSCRIBE", "__keyevent@*__:set", 1);
    client.check("SET a 1", "+OK");
    subscriber.expect(&texts("*", &["pmessage", "__keyevent@*__:set", "__keyevent@2__:set", "a"]));
    // The first write creates the bucket after the subscription.
    client.check("SELECT 3", "+OK");
    client.check("SET b 1", "+OK");
    subscriber.expect(&texts("*", &["pmessage", "__keyevent@*__:set", "__keyevent@3__:set", "b"]));
}

#[test]
fn clients_can_enable_notifications_which_always_are() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("CONFIG GET notify-keyspace-events", "*2 $22 notify-keyspace-events $3 AKE");
    client.check("CONFIG SET notify-keyspace-events Ex", "+OK");
    for refused in ["notify-keyspace-events EQ", "timeout 1", "notify-keyspace-events Ex timeout 1"] {
        assert!(client.request(&format!("CONFIG SET {refused}")).starts_with("-ERR"), "{refused}");
    }
}

#[test]
fn impossible_subscriptions_are_refused_with_a_reason() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SUBSCRIBE __keyspace@missing__:a", "-NOBUCKET~bucket~\"missing\"~does~not~exist");
    let many: String = (0..1_025).map(|key| format!(" __keyspace@0__:{key}")).collect();
    assert!(client.request(&format!("SUBSCRIBE{many}")).starts_with("-ERR a connection can have 1024 subscriptions"));
    client.check("GET a", "$-1");
}

#[test]
fn a_subscriber_that_reads_late_gets_the_changes_that_the_node_still_has() {
    const CHANGES: usize = 2_000;
    const PATTERNS: [&str; 8] = ["*", "s*", "se*", "set*", "?et", "s?t", "se?", "[s]et"];
    let server = Server::start();
    let (mut subscriber, mut client) = (server.connect(), server.connect());
    for (count, pattern) in PATTERNS.iter().enumerate() {
        check_subscribed(&mut subscriber, "PSUBSCRIBE", &format!("__keyevent@0__:{pattern}"), count + 1);
    }
    // The messages have 32 MB, more than the socket buffers can hold.
    let key = |number: usize| format!("{number:02000}");
    for number in 0..CHANGES {
        client.check(&format!("SET {} v", key(number)), "+OK");
    }
    let mut patterns = PATTERNS;
    patterns.sort_unstable();
    for number in 0..CHANGES {
        for pattern in patterns {
            let pattern = format!("__keyevent@0__:{pattern}");
            subscriber.expect(&texts("*", &["pmessage", &pattern, "__keyevent@0__:set", &key(number)]));
        }
    }
}
