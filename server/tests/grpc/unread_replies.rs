//! Tests clients that do not read their replies: their next calls wait until the replies are sent.

use std::io::Write;
use std::net::TcpStream;

use drey_client::proto::{GetRequest, PutRequest};

use crate::support::frames::{DATA, HEADERS, WINDOW_UPDATE, call, frame, preface, read_frame};
use crate::support::server::{Server, TIMEOUT, run};

const VALUE_BYTES: usize = 15 << 10;

#[test]
fn calls_continue_when_their_client_reads_earlier_replies() {
    /// The last of them exceeds the limit for further calls.
    const UNREAD: u32 = 5;
    let server = Server::start();
    run(async {
        let put = PutRequest { key: "k".into(), value: vec![b'v'; VALUE_BYTES].into(), ..PutRequest::default() };
        server.kv().await.put(put).await.unwrap();
    });
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let get = |at| call(2 * at + 1, "/drey.v1.Kv/Get", &GetRequest { key: "k".into(), ..GetRequest::default() });
    stream.write_all(&[preface(0), (0..UNREAD).flat_map(get).collect()].concat()).unwrap();
    let mut answered = 0;
    while answered < UNREAD {
        answered += u32::from(read_frame(&mut stream).unwrap().0 == HEADERS);
    }

    let widen = |of| frame(WINDOW_UPDATE, 0, of, &(1_u32 << 20).to_be_bytes());
    let windows = std::iter::once(0).chain((0..UNREAD).map(|at| 2 * at + 1)).flat_map(widen);
    stream.write_all(&[get(UNREAD), windows.collect()].concat()).unwrap();
    let mut read = 0;
    loop {
        let (kind, _, of, payload) = read_frame(&mut stream).unwrap();
        match kind {
            DATA => read += payload.len(),
            HEADERS if of == 2 * UNREAD + 1 => break,
            _ => {}
        }
    }
    assert!(read >= VALUE_BYTES, "the call was answered after only {read} bytes");
}
