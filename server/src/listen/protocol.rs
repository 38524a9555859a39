//! Detects the protocol of a connection from its first bytes, before a parser gets them.
//!
//! A client may send one short line, such as `PING`, and then wait for the reply. So the bytes are
//! examined as they arrive, and no more bytes are awaited than necessary.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use drey_node::runtime::stalls::ReadTime;
use drey_redis::Transport;
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite};

/// The first bytes of an HTTP/2 client (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The methods of HTTP/1 (RFC 9110, section 9, and RFC 5789).
const HTTP1_METHODS: [&[u8]; 9] =
    [b"GET", b"HEAD", b"POST", b"PUT", b"PATCH", b"DELETE", b"OPTIONS", b"CONNECT", b"TRACE"];

/// The maximum length of the first line. Longer ones are left to the parser of HTTP/1.
const FIRST_LINE_BYTES_MAX: usize = 1 << 10;

/// The size of a read during the detection.
const PART_BYTES: usize = 64;

/// The protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// HTTP/2, which gRPC clients use.
    Http2,
    /// HTTP/1.
    Http1,
    /// Lines of text, from people and Redis clients.
    Text,
    /// An unknown protocol.
    Unknown,
}

/// Reads until the protocol is clear. Returns the stream as if nothing had been read.
pub(super) async fn detect<S>(mut stream: S, timeout: Duration) -> io::Result<(Protocol, Rewound<S>)>
where
    S: AsyncRead + Unpin,
{
    let mut buffered = Vec::new();
    let reading = async {
        let mut part = [0; PART_BYTES];
        loop {
            let read = stream.read(&mut part).await?;
            if read == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            buffered.extend_from_slice(&part[..read]);
            if let Some(protocol) = protocol_of(&buffered) {
                return Ok(protocol);
            }
        }
    };
    let late = async {
        drey_node::runtime::sleep(timeout).await;
        Err(io::Error::from(io::ErrorKind::TimedOut))
    };
    let protocol = futures_lite::future::or(reading, late).await?;
    Ok((protocol, Rewound { buffered, start: 0, stream, is_closed_by_peer: |_| false }))
}

/// Returns the protocol, or `None` if more bytes are needed.
fn protocol_of(first: &[u8]) -> Option<Protocol> {
    if first.starts_with(HTTP2_PREFACE) {
        return Some(Protocol::Http2);
    }
    match first.first()? {
        // An array of RESP, the protocol of Redis.
        b'*' => return Some(Protocol::Text),
        byte if byte.is_ascii_graphic() || byte.is_ascii_whitespace() => {}
        _ => return Some(Protocol::Unknown),
    }
    if HTTP2_PREFACE.starts_with(first) {
        return None;
    }
    // Only after an HTTP method, the rest of the line is needed. Otherwise, do not wait for it,
    // because values may be long.
    if first.iter().position(|byte| *byte == b' ').is_some_and(|end| !HTTP1_METHODS.contains(&&first[..end])) {
        return Some(Protocol::Text);
    }
    match first.iter().position(|byte| *byte == b'\n') {
        Some(end) if is_request_line(&first[..end]) => Some(Protocol::Http1),
        Some(_) => Some(Protocol::Text),
        None if first.len() >= FIRST_LINE_BYTES_MAX => Some(Protocol::Http1),
        None => None,
    }
}

/// Returns whether a line looks like `GET /path HTTP/1.1`. The parser of HTTP/1 checks the rest.
fn is_request_line(line: &[u8]) -> bool {
    line.trim_ascii_end().rsplit(|byte| *byte == b' ').next().is_some_and(|last| last.starts_with(b"HTTP/"))
}

/// Returns whether the first bytes of HTTP/1 ask for this path or for one below it, with any query.
pub(super) fn requests(first: &[u8], path: &str) -> bool {
    let target = [b"GET ".as_slice(), b"HEAD "].iter().find_map(|method| first.strip_prefix(*method));
    matches!(target.and_then(|target| target.strip_prefix(path.as_bytes())), Some([b' ' | b'?' | b'/', ..]))
}

/// A stream whose first bytes were already read, and are read again.
#[derive(Debug)]
pub(super) struct Rewound<S> {
    buffered: Vec<u8>,
    start: usize,
    stream: S,
    is_closed_by_peer: fn(&S) -> bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Transport for Rewound<S> {
    fn is_closed_by_peer(&self) -> bool {
        (self.is_closed_by_peer)(&self.stream)
    }
}

impl<S> Rewound<S> {
    /// Lets reads fail if the client has left during a stall of this node. It has gone on at another node,
    /// so its requests would overwrite its later ones.
    pub(super) fn ending_after_stalls(self, is_closed_by_peer: fn(&S) -> bool) -> Rewound<S> {
        Rewound { is_closed_by_peer, ..self }
    }

    /// Returns the bytes that were already read.
    pub(super) fn first_bytes(&self) -> &[u8] {
        &self.buffered
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if ReadTime::now().has_met_stall() && (self.is_closed_by_peer)(&self.stream) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.start == self.buffered.len() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let length = buffer.len().min(self.buffered.len() - self.start);
        buffer[..length].copy_from_slice(&self.buffered[self.start..self.start + length]);
        self.start += length;
        Poll::Ready(Ok(length))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewound<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_is_detected_from_as_few_bytes_as_possible() {
        let detected = [
            (&HTTP2_PREFACE[..], Protocol::Http2),
            (b"PING\r\n", Protocol::Text),
            (b"get mykey\n", Protocol::Text),
            (b"PRI\r\n", Protocol::Text),
            (b"*", Protocol::Text),
            (b"GET / HTTP/1.1\r\n", Protocol::Http1),
            (b"PRI * HTTP/2.0\r\n\r\nXX", Protocol::Text),
            (b"SET key a-long-val", Protocol::Text),
            (b"\x16\x03\x01", Protocol::Unknown),
        ];
        for (bytes, protocol) in detected {
            assert_eq!(protocol_of(bytes), Some(protocol), "{}", bytes.escape_ascii());
        }
        for bytes in [&b"P"[..], &HTTP2_PREFACE[..23], b"PING\r", b"GET / HTTP/1.1"] {
            assert_eq!(protocol_of(bytes), None, "{}", bytes.escape_ascii());
        }
        assert_eq!(protocol_of(&[b'a'; FIRST_LINE_BYTES_MAX]), Some(Protocol::Http1));
    }
}
