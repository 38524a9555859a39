//! Tests that no file descriptors are leaked when connections close and when executors end. Each
//! runs in its own process, so that the count is exact.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream as ClientStream,
    path::PathBuf,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use drey_node::runtime::{self, TcpStream, sleep, spawn};

use crate::child_process::alone;
use crate::executors::{PATIENCE, join, listen, one, run};

/// Echoes all data until the peer closes its side.
async fn echo(stream: TcpStream) {
    let (mut reader, mut writer) = stream.split();
    // A peer may end the connection with a reset.
    let _ = futures_lite::io::copy(&mut reader, &mut writer).await;
}

/// Returns what the descriptors of this process refer to, except for files in `/proc` and `/sys`.
///
/// The C library opens such files for a moment, on any thread. For example, glibc reads
/// `/proc/sys/vm/overcommit_memory` when it first shrinks the heap of a thread, which an executor
/// can cause just after it has closed its last connection.
fn descriptors() -> Vec<PathBuf> {
    let entries = fs::read_dir("/proc/self/fd").unwrap();
    // A descriptor that was closed since the listing has no link.
    let targets = entries.filter_map(|entry| fs::read_link(entry.unwrap().path()).ok());
    targets.filter(|target| !target.starts_with("/proc") && !target.starts_with("/sys")).collect()
}

#[test]
fn connections_that_come_and_go_leave_no_descriptor() {
    alone(|| {
        const ROUNDS: usize = 20;
        const CLIENTS: usize = 50;
        let (listener, mut connections) = listen();
        let address = listener.address();
        let (report_accepted, accepted) = mpsc::channel();
        let server = one(|_| async move {
            while let Some(connection) = connections.receive().await {
                spawn(echo(connection.into_stream().unwrap()));
                report_accepted.send(()).unwrap();
            }
        });
        let round = || {
            let mut clients: Vec<ClientStream> =
                (0..CLIENTS).map(|_| ClientStream::connect(address).unwrap()).collect();
            // The listener does not count the connections in its backlog.
            for _ in 0..CLIENTS {
                accepted.recv_timeout(PATIENCE).unwrap();
            }
            for (index, client) in clients.iter_mut().enumerate() {
                // A third say nothing, a third are answered, a third leave with the answer unread.
                if index % 3 > 0 {
                    client.write_all(b"hello").unwrap();
                }
                if index % 3 == 1 {
                    client.read_exact(&mut [0; 5]).unwrap();
                }
            }
        };
        // A connection counts as open until its descriptors are closed.
        let settled = || {
            let deadline = Instant::now() + PATIENCE;
            while listener.open() > 0 {
                assert!(Instant::now() < deadline, "{} connections stay open", listener.open());
                thread::yield_now();
            }
            descriptors()
        };
        round();
        let before = settled();
        (0..ROUNDS).for_each(|_| round());
        let after = settled();
        assert_eq!(after, before);
        listener.stop();
        join(server);
    });
}

#[test]
fn executors_that_end_close_what_they_opened() {
    alone(|| {
        const STARTS: usize = 20;
        let live = || {
            let (listener, mut connections) = listen();
            let client = ClientStream::connect(listener.address()).unwrap();
            run(|_| async move {
                // These are a connection, a timer and a blocking call that never finish.
                let stream = connections.receive().await.unwrap().into_stream().unwrap();
                spawn(echo(stream));
                spawn(sleep(Duration::from_secs(3_600)));
                spawn(async { drop(runtime::blocking(|| thread::sleep(Duration::from_millis(1))).await) });
                runtime::yield_now().await;
            });
            drop(client);
        };
        live();
        let before = descriptors().len();
        (0..STARTS).for_each(|_| live());
        // The blocking thread of glommio closes the last descriptor of its executor a moment later.
        let deadline = Instant::now() + PATIENCE;
        while descriptors().len() > before {
            assert!(Instant::now() < deadline, "{before} descriptors before, {:?} after", descriptors());
            thread::yield_now();
        }
    });
}
