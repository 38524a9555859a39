//! Tests that a node survives a log that cannot be written, and that strangers cannot fill the log.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use drey_core::wire::handshake::MAGIC;

use super::node::{Node, TIMEOUT};

/// Sends an invalid handshake, so that the node logs a line. Returns when the node has read it.
fn bad_handshake(node: &Node) {
    let mut stream = TcpStream::connect(&node.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The node may have closed the connection already.
    let _ = stream.write_all(MAGIC).and_then(|()| stream.write_all(&[0xff; 256]));
    let _ = stream.read(&mut [0; 256]);
}

fn still_serves(node: &Node) {
    assert!(node.drey("set k v").status.success());
    assert!(node.drey("get k").status.success());
}

#[test]
fn a_node_with_a_closed_or_full_log_serves_and_counts_lost_lines() {
    let (reader, writer) = std::io::pipe().unwrap();
    let closed = Node::start(":", &[], writer.into());
    drop(reader);
    let full = Node::start(":", &[], File::options().write(true).open("/dev/full").unwrap().into());
    for node in [closed, full] {
        (0..20).for_each(|_| bad_handshake(&node));
        still_serves(&node);
        node.until("node", |node| super::node::limit(&node.stdout, "log_queue").2 >= 20);
        assert!(node.stop().success());
    }
}

#[test]
fn a_node_with_an_unread_log_pipe_serves_and_stops_cleanly() {
    let (reader, writer) = std::io::pipe().unwrap();
    // More lines than the pipe and the node's queue can hold.
    let node = Node::start(":", &[("DREY_LOG_LINES_PER_MINUTE", "100000")], writer.into());
    (0..4_000).for_each(|_| bad_handshake(&node));
    still_serves(&node);
    assert!(node.limit("log_queue").2 > 0);
    assert!(node.stop().success());
    drop(reader);
}

#[test]
fn strangers_cannot_fill_the_log() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let node = Node::start(":", &[("DREY_LOG_LINES_PER_MINUTE", "50")], Stdio::from(log.reopen().unwrap()));
    (0..1_000).for_each(|_| bad_handshake(&node));
    let (now, max, left_out) = node.limit("log_lines");
    assert!(now == 50 && max == 50 && left_out >= 900, "{now} of {max}, {left_out} left out");
    assert!(node.stop().success());
    let log = std::fs::read_to_string(log.path()).unwrap();
    let lines = log.lines().count();
    assert!(lines < 200, "{lines} lines:\n{log}");
    assert!(log.contains("similar log lines were suppressed"), "{log}");
}
