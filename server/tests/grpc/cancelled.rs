//! Tests that a connection survives many cancelled calls, as from a client whose own caller has
//! disconnected.
//!
//! The frames are handwritten, because client libraries do not send a call that is cancelled
//! immediately.

use std::io::Write;
use std::net::TcpStream;

use drey_client::proto::GetRequest;

use crate::support::frames::{
    CANCEL, DATA, END_HEADERS, GOAWAY, HEADERS, RST_STREAM, call, frame, head, preface, read_frame,
};
use crate::support::server::{Server, TIMEOUT};

const GET: &str = "/drey.v1.Kv/Get";

#[test]
fn a_connection_survives_many_calls_that_are_cancelled_at_once() {
    const CALLS: u32 = 500;
    let server = Server::start();
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut bytes = preface(1 << 20);
    for call in 0..CALLS {
        bytes.extend(frame(HEADERS, END_HEADERS, 2 * call + 1, &head(GET)));
        bytes.extend(frame(RST_STREAM, 0, 2 * call + 1, &CANCEL.to_be_bytes()));
    }
    let last = 2 * CALLS + 1;
    bytes.extend(call(last, GET, &GetRequest { key: "any".into(), ..GetRequest::default() }));
    // A single write, so that the server finds all calls cancelled.
    stream.write_all(&bytes).unwrap();

    loop {
        let (kind, _, of, payload) = read_frame(&mut stream).expect("the connection stays open");
        assert_ne!(kind, GOAWAY, "the server closed the connection: {}", String::from_utf8_lossy(&payload));
        if kind == DATA && of == last {
            return;
        }
    }
}
