//! Sockets: streams between executors, reading ahead, connecting, and ports after a crash.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream as ClientStream},
    process::Stdio,
    sync::mpsc,
    time::Duration,
};

use drey_node::{
    listener::BoundListener,
    runtime::{TcpStream, connect, spawn},
};
use futures_lite::{AsyncReadExt, AsyncWriteExt};

use crate::child_process::{is_child, this_test};
use crate::executors::{PATIENCE, join, listen, loopback, one, run};

/// Echoes all data until the peer closes its side.
async fn echo(stream: TcpStream) {
    let (mut reader, mut writer) = stream.split();
    // A peer may end the connection with a reset.
    let _ = futures_lite::io::copy(&mut reader, &mut writer).await;
}

#[test]
fn streams_carry_bytes_both_ways_at_once() {
    const BYTES: usize = 4 << 20;
    let (listener, mut connections) = listen();
    let address = listener.address();
    let server = one(|_| async move {
        let stream = connections.receive().await.unwrap().into_stream().unwrap();
        echo(stream).await;
    });
    let (same, closed) = run(move |_| async move {
        let stream = connect(address, PATIENCE).await.unwrap();
        assert_eq!(stream.peer(), address);
        let sent: Vec<u8> = (0..BYTES).map(|index| (index * 31 % 251) as u8).collect();
        let (mut reader, mut writer) = stream.split();
        let expected = sent.clone();
        spawn(async move {
            // The two slices are sent together.
            let (head, tail) = sent.split_at(100);
            let slices = [std::io::IoSlice::new(head), std::io::IoSlice::new(tail)];
            let written = writer.write_vectored(&slices).await.unwrap();
            assert!(written > head.len(), "{written}");
            writer.write_all(&sent[written..]).await.unwrap();
            // Dropping this half closes this side of the connection.
        });
        let mut received = vec![0; BYTES];
        reader.read_exact(&mut received).await.unwrap();
        (received == expected, reader.read(&mut [0]).await.unwrap() == 0)
    });
    assert!(same && closed);
    join(server);
}

#[test]
fn looking_ahead_takes_nothing() {
    let (listener, mut connections) = listen();
    let mut client = ClientStream::connect(listener.address()).unwrap();
    let (begun, seen) = mpsc::channel();
    let server = one(|_| async move {
        let mut stream = connections.receive().await.unwrap().into_stream().unwrap();
        let again = stream.sniff(2).await.unwrap().to_vec();
        begun.send(()).unwrap();
        let first = stream.sniff(3).await.unwrap().to_vec();
        let mut one = [0];
        stream.read_exact(&mut one).await.unwrap();
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        let end = stream.sniff(1).await.unwrap().to_vec();
        (first, again, one, rest, end)
    });
    // The first bytes arrive in two parts.
    client.write_all(b"PR").unwrap();
    seen.recv_timeout(PATIENCE).unwrap();
    client.write_all(b"I * HTTP/2.0").unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    let (first, again, one, rest, end) = join(server).remove(0);
    assert_eq!((first, again, one), (b"PRI".to_vec(), b"PR".to_vec(), *b"P"));
    assert_eq!((rest, end), (b"RI * HTTP/2.0".to_vec(), vec![]));
}

#[test]
fn connecting_fails_with_the_systems_reason_or_in_time() {
    let (refused, timed_out) = run(|_| async {
        let nobody = {
            let listener = TcpListener::bind(loopback()).unwrap();
            listener.local_addr().unwrap()
        };
        let refused = connect(nobody, PATIENCE).await.unwrap_err().kind();
        // A listener with a full backlog does not answer.
        let full = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        full.bind(&loopback().into()).unwrap();
        full.listen(0).unwrap();
        let address = full.local_addr().unwrap().as_socket().unwrap();
        let mut waiting = Vec::new();
        let timed_out = loop {
            match connect(address, Duration::from_millis(100)).await {
                Ok(stream) => waiting.push(stream),
                Err(error) => break error.kind(),
            }
            assert!(waiting.len() < 100, "the backlog has no end");
        };
        (refused, timed_out)
    });
    assert_eq!((refused, timed_out), (std::io::ErrorKind::ConnectionRefused, std::io::ErrorKind::TimedOut));
}

fn serve_until_killed() {
    let (listener, mut connections) = listen();
    println!("listening on {}", listener.address());
    run(|_| async move {
        loop {
            spawn(echo(connections.receive().await.unwrap().into_stream().unwrap()));
        }
    })
}

#[test]
fn a_port_is_free_again_right_after_its_owner_was_killed() {
    if is_child() {
        return serve_until_killed();
    }
    let mut child = this_test().stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let address: SocketAddr = loop {
        let line = lines.next().expect("the child ended").unwrap();
        if let Some((_, address)) = line.split_once("listening on ") {
            break address.parse().unwrap();
        }
    };
    let mut client = ClientStream::connect(address).unwrap();
    client.write_all(b"hello").unwrap();
    client.read_exact(&mut [0; 5]).unwrap();
    let refused = BoundListener::bind(address).unwrap_err().to_string();
    assert!(refused.contains("is in use"), "{refused}");
    child.kill().unwrap();
    child.wait().unwrap();
    // The connection still exists on this side.
    BoundListener::bind(address).unwrap();
    drop(client);
}
