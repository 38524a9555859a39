//! Tests the state of a connection: the selected bucket, transactions, and the protocol version.

use super::server::Server;

#[test]
fn commands_can_be_typed_as_text() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SET mykey \"Hello World\" 300", "+OK");
    client.check("get mykey", "$11 Hello~World");
    client.check("TTL mykey", ":300");
    client.send("NOPE k f");
    assert_eq!(client.line(), "-ERR unknown command 'NOPE', with args beginning with: 'k' 'f' ");
    client.check("GET", "-ERR~wrong~number~of~arguments~for~'get'~command");
    client.check("QUIT\r\nSET mykey late", "+OK");
    client.expect_end();
    server.connect().check("GET mykey", "$11 Hello~World");
}

#[test]
fn each_pipelined_transaction_has_the_replies_that_it_would_have_alone() {
    let server = Server::start();
    let mut client = server.connect();
    let blocks = [
        ("INCR n\r\nRPUSH l a", "+QUEUED +QUEUED *2 :1 :1"),
        (
            "INCR l\r\nINCR n",
            "+QUEUED +QUEUED *2 -WRONGTYPE~Operation~against~a~key~holding~the~wrong~kind~of~value :2",
        ),
        ("LPOP l\r\nGET n", "+QUEUED +QUEUED *2 $1 a $1 2"),
        (
            "INCR n\r\nGET",
            "+QUEUED -ERR~wrong~number~of~arguments~for~'get'~command \
             -EXECABORT~Transaction~discarded~because~of~previous~errors.",
        ),
        ("INCR n", "+QUEUED *1 :3"),
        ("PUBLISH c m", "+QUEUED *1 :0"),
    ];
    client.send(&blocks.map(|(commands, _)| format!("MULTI\r\n{commands}\r\nEXEC")).join("\r\n"));
    blocks.iter().for_each(|(_, replies)| client.expect(&format!("+OK {replies}")));

    // A watched key concerns only the first block.
    client.check("WATCH n", "+OK");
    server.connect().check("INCR n", ":4");
    client.check(&["MULTI\r\nINCR n\r\nEXEC"; 3].join("\r\n"), "+OK +QUEUED *-1 +OK +QUEUED *1 :5 +OK +QUEUED *1 :6");
}

#[test]
fn exec_does_nothing_if_a_watched_key_has_changed() {
    let server = Server::start();
    let (mut client, mut other) = (server.connect(), server.connect());
    client.check("WATCH a b", "+OK");
    client.check("MULTI", "+OK");
    client.check("INCR a", "+QUEUED");
    other.check("SET b 1", "+OK");
    client.check("EXEC", "*-1");
    client.check("GET a", "$-1");

    // The same for a command that the node computes itself, and for a transaction that only reads.
    for (command, reply) in [("INCRBYFLOAT a 1", "$1 1"), ("GET a", "$1 1")] {
        for is_changed in [true, false] {
            client.check("WATCH b", "+OK");
            if is_changed {
                other.check("DEL b", ":1");
            }
            client.check("MULTI", "+OK");
            client.check(command, "+QUEUED");
            client.check("EXEC", &if is_changed { "*-1".to_owned() } else { format!("*1 {reply}") });
            other.check("SET b 1", "+OK");
        }
    }
    client.check("WATCH b", "+OK");
    other.check("DEL b", ":1");
    client.check("UNWATCH", "+OK");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*0");
}

#[test]
fn a_transaction_with_an_invalid_command_is_discarded() {
    let server = Server::start();
    let mut client = server.connect();
    for broken in ["NOTHING", "GET", "SELECT 1"] {
        client.check("MULTI", "+OK");
        client.check("SET a 1", "+QUEUED");
        client.send(broken);
        assert!(client.line().starts_with("-ERR"));
        client.check("EXEC", "-EXECABORT~Transaction~discarded~because~of~previous~errors.");
    }
    client.check("MULTI", "+OK");
    client.check("SET a 1", "+QUEUED");
    client.check("DISCARD", "+OK");
    client.check("GET a", "$-1");
    client.check("EXEC", "-ERR~EXEC~without~MULTI");
}

#[test]
fn numbered_buckets_are_created_by_the_first_write() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SET a default", "+OK");
    client.check("SELECT 1", "+OK");
    client.check("GET a", "$-1");
    client.check("MGET a b", "*2 $-1 $-1");
    client.check("DBSIZE", ":0");
    client.check("SCAN 0", "*2 $1 0 *0");
    client.check("KEYS *", "*0");
    client.check("WATCH a", "+OK");
    client.check("INCRBYFLOAT a 1", "$1 1");
    client.check("SELECT db1", "+OK");
    client.check("GET a", "$1 1");
    client.check("SELECT 16", "-ERR~DB~index~is~out~of~range");
    client.check("SELECT missing", "-NOBUCKET~bucket~\"missing\"~does~not~exist");
    client.check("GET a", "$1 1");
    client.check("FLUSHALL", "+OK");
    client.check("SELECT default", "+OK");
    client.check("GET a", "$-1");
}

#[test]
fn clients_choose_the_version_of_the_protocol() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("GET a", "$-1");
    client.send("HELLO 3 AUTH default secret SETNAME me");
    client.expect("%7 $6 server $5 redis");
    while client.line() != "*0" {}
    client.check("GET a", "_");
}
