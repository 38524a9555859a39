//! Tests the requests that a web page can send, once its domain resolves to a node.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::processes::Cluster;

/// Sends a request, and returns all that the node answers before it closes the connection.
fn send(cluster: &Cluster, line: &str, host: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(cluster.address(0)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let head = format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut answer = Vec::new();
    // The node may reset a connection whose body it has not read.
    _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn no_part_of_an_http_request_runs_as_a_command() {
    let cluster = Cluster::start_single();
    cluster.command(0, &["set", "/k", "v"]);
    for line in ["PROPFIND /", "SET /k", "DEL /k", "UNLINK /k", "APPEND /k", "FLUSHALL /", "* /", "get /k", "$ /"] {
        let answer = send(&cluster, line, "page.example", "\r\nFLUSHALL\r\n*1\r\n$8\r\nFLUSHALL\r\nQUIT\r\n");
        assert!(!answer.contains("+OK"), "{line}: {answer}");
        assert_eq!(cluster.command(0, &["get", "/k"])["value"], "v", "{line}");
    }
}

#[test]
fn a_node_without_credentials_answers_only_under_names_that_no_page_can_have() {
    let cluster = Cluster::start_single_with(&["--allow-host", "db.example"]);
    cluster.command(0, &["set", "k", "v"]);
    for line in ["GET /v1/buckets/default/keys/k", "GET /kv/k", "GET /v1/kv/?keys", "POST /v3/kv/range", "GET /metrics"]
    {
        let answer = send(&cluster, line, "page.example:9000", "");
        assert!(answer.starts_with("HTTP/1.1 403") && answer.contains("--allow-host"), "{line}: {answer}");
    }
    for host in ["127.0.0.1:9000", "[::1]", "n1", "drey.shop.svc:9000", "a.local", "a.internal", "DB.example:443"] {
        let answer = send(&cluster, "GET /v1/buckets/default/keys/k", host, "");
        assert!(answer.starts_with("HTTP/1.1 200"), "{host}: {answer}");
    }
    assert!(send(&cluster, "GET /readyz", "balancer.example", "").starts_with("HTTP/1.1 200"));
}
