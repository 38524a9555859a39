//! Tests that client connections, however many, do not use up the connections of peers or the file
//! descriptors of the store.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use drey_client::Client;

use super::node::{Node, TIMEOUT, command, wait};
use crate::support::http::HTTP2_HELLO;
use crate::support::processes::Cluster;

/// Opens connections that send these bytes and nothing more.
fn idle(address: &str, count: usize, first: &[u8]) -> Vec<TcpStream> {
    drey_node::open_files::raise_limit();
    let connect = |_| {
        let mut stream = TcpStream::connect(address).unwrap();
        // The node may have closed the connection already.
        let _ = stream.write_all(first);
        stream
    };
    (0..count).map(connect).collect()
}

#[test]
fn idle_connections_do_not_use_up_the_store_s_descriptors() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for limits in ["ulimit -S -n 1024", "ulimit -n 1024"] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let node = Node::start(limits, &[], Stdio::from(log.reopen().unwrap()));
        let client = Client::builder([node.address.clone()]).timeout(TIMEOUT).connect().unwrap();
        let bucket = client.bucket("default");
        // Exceeds the store's memory buffer, so that the store needs new files.
        let write = async |keys: std::ops::Range<u32>| {
            for key in keys {
                let written = bucket.put(format!("k{key}"), vec![0; 256 << 10]).await;
                written.unwrap_or_else(|error| panic!("{error}\n{}", std::fs::read_to_string(log.path()).unwrap()));
            }
        };
        runtime.block_on(write(0..1));
        let _idle = idle(&node.address, 1_050, HTTP2_HELLO);
        runtime.block_on(write(1..80));
        assert!(node.stop().success());
    }
}

#[test]
fn a_pool_can_open_all_its_connections_before_it_uses_one() {
    let node = Node::start("ulimit -n 4096", &[], Stdio::null());
    // When the last one is answered, the node has accepted all.
    for mut connection in idle(&node.address, 500, b"").into_iter().rev() {
        let mut reply = [0; 7];
        connection.set_read_timeout(Some(TIMEOUT)).unwrap();
        connection.write_all(b"PING\r\n").and_then(|()| connection.read_exact(&mut reply)).unwrap();
        assert_eq!(&reply, b"+PONG\r\n");
    }
    assert!(node.stop().success());
}

#[test]
fn clients_cannot_block_peers_and_excess_connections_get_a_reason() {
    let mut cluster = Cluster::start_with(&["--max-connections", "20"]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(cluster.wait_until_reachable(0, TIMEOUT));
    let clients = idle(cluster.address(0), 50, HTTP2_HELLO);
    let _silent = idle(cluster.address(0), 1_600, b"");
    // The command's time limit must not begin before the node has accepted all these.
    let mut last = idle(cluster.address(0), 1, HTTP2_HELLO).remove(0);
    last.set_read_timeout(Some(TIMEOUT)).and_then(|()| last.read_exact(&mut [0])).unwrap();
    let (code, why) = cluster.refused(0, &["get", "k"]);
    assert!(code == Some(4) && why.contains("20 client connections") && why.contains("--max-connections"), "{why}");
    // The remaining nodes need new connections to the node that has too many clients.
    cluster.kill(1);
    cluster.kill(2);
    cluster.start_node(2);
    runtime.block_on(async {
        let client = Client::builder([cluster.address(2)]).timeout(TIMEOUT).discover(false).connect().unwrap();
        let written = client.bucket("default").put("k", "v").await;
        written.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    });
    drop(clients);
    assert_eq!(cluster.command(0, &["get", "k"])["value"], "v");
    let (now, max, refused) =
        super::node::limit(cluster.command(0, &["node"]).to_string().as_bytes(), "connections_clients");
    assert!(now <= 20 && max == 20 && refused >= 30, "{now} of {max}, {refused} refused");
}

#[test]
fn too_few_descriptors_are_an_error_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    for (limits, option) in [("ulimit -n 200", "4096"), ("ulimit -n 2000", "4096")] {
        let mut process = command(limits)
            .args(["start", "--listen", "127.0.0.1:0", "--max-connections", option, "--data-dir"])
            .arg(directory.path())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let status = wait(&mut process);
        let printed = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
        assert_eq!(status.code(), Some(5), "{printed}");
        assert!(printed.contains("LimitNOFILE") && printed.contains("--max-connections"), "{printed}");
    }
}
