//! Tests hostile or faulty clients, which must not disturb others.

use std::io::Write;
use std::thread;

use drey_service::Settings;

use super::server::Server;

#[test]
fn a_request_that_is_too_large_is_refused_and_the_connection_stays_open() {
    let server = Server::start();
    let mut client = server.connect();
    for megabytes in [17, 97] {
        let value = "x".repeat(megabytes << 20);
        write!(client.stream, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len()).unwrap();
        let refused = client.line();
        assert!(refused.starts_with("-ERR the ") && refused.contains("the maximum is"), "{refused}");
        client.check("GET k", "$-1");
    }
    let key = "k".repeat(5_000);
    client.send(&format!("SET {key} v\r\nSET k v\r\nMGET k {key}"));
    assert_eq!(client.line(), "-ERR the key has 5000 bytes; the maximum is 4096");
    client.expect("+OK");
    assert_eq!(client.line(), "-ERR the key has 5000 bytes; the maximum is 4096");
}

#[test]
fn an_invalid_request_closes_the_connection_with_a_reason() {
    let server = Server::start();
    for bytes in ["*1\r\n*1\r\n*1\r\n", "*2\r\n$3\r\nGET\r\n$9223372036854775807\r\n", "*99999999999\r\n"] {
        let mut client = server.connect();
        client.send(bytes);
        let refused = client.line();
        assert!(refused.starts_with("-ERR Protocol error: "), "{refused}");
        client.expect_end();
    }
}

#[test]
fn replies_wait_for_a_client_that_reads_late() {
    const COMMANDS: usize = 100_000;
    let server = Server::start();
    let mut client = server.connect();
    let value = "v".repeat(200);
    client.check(&format!("SET k {value}"), "+OK");
    // The replies have 21 MB, more than the socket buffers can hold.
    client.stream.write_all("GET k\r\n".repeat(COMMANDS).as_bytes()).unwrap();
    (0..COMMANDS).for_each(|_| client.expect(&format!("$200 {value}")));
}

#[test]
fn a_client_that_never_reads_blocks_only_itself() {
    let server = Server::with(Settings { max_reply_memory_per_client: 1 << 20, ..Settings::default() });
    let mut client = server.connect();
    let value = "v".repeat(100_000);
    // A long first line would be taken for HTTP.
    client.check("PING", "+PONG");
    client.check(&format!("SET k {value}"), "+OK");
    let mut greedy = server.connect();
    let mut writer = greedy.stream.try_clone().unwrap();
    let writing = thread::spawn(move || {
        // The replies would have 2 GB. The writing ends when the connection is closed.
        (0..200).all(|_| writer.write_all("GET k\r\n".repeat(100).as_bytes()).is_ok())
    });
    greedy.expect("$100000");
    for _ in 0..100 {
        client.check("INCR count\r\nDEL count", ":1 :1");
    }
    greedy.stream.shutdown(std::net::Shutdown::Both).unwrap();
    writing.join().unwrap();
}
