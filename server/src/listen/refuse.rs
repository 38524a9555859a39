//! Refuses a connection with an error in the client's own protocol, so that the client can report
//! the reason.

use std::fmt;
use std::io;
use std::time::Duration;

use drey_consul::ConsulApi;
use drey_node::{TooManyConnections, runtime};
use drey_service::http_api::HttpApi;
use drey_service::rpc::Format;
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, future};

use super::protocol::{self, Protocol, Rewound};

/// The time limit for the detection of the protocol, and then for sending the reason.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The size of the buffer for data that is discarded.
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// An empty SETTINGS frame, which a server of HTTP/2 sends first (RFC 9113, section 3.4).
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// `GOAWAY` (RFC 9113, section 6.8).
const GOAWAY: u8 = 7;

/// `REFUSED_STREAM` (RFC 9113, section 7).
const REFUSED_STREAM: u32 = 7;

/// `ENHANCE_YOUR_CALM` (RFC 9113, section 7).
const ENHANCE_YOUR_CALM: u32 = 0xb;

/// `INADEQUATE_SECURITY` (RFC 9113, section 7).
const INADEQUATE_SECURITY: u32 = 0xc;

/// The reply to a liveness probe.
const ALIVE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Why a client is not served.
#[derive(Debug)]
pub(super) enum Reason {
    /// The node has too many connections.
    Full(TooManyConnections),
    /// The client does not use TLS.
    NoTls,
    /// The port is only for clients of Redis.
    NotRedis,
    /// The node cannot start until its disk has space.
    DiskFull,
}

impl Reason {
    /// Returns the error code of HTTP/2, the status of HTTP/1, and drey's own code.
    fn codes(&self) -> (u32, &'static str, &'static str) {
        match self {
            Reason::Full(_) => (ENHANCE_YOUR_CALM, "429 Too Many Requests", "overloaded"),
            Reason::NoTls => (INADEQUATE_SECURITY, "403 Forbidden", "permission_denied"),
            Reason::DiskFull => (REFUSED_STREAM, "503 Service Unavailable", "not_ready"),
            Reason::NotRedis => (REFUSED_STREAM, "403 Forbidden", "permission_denied"),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Full(why) => why.fmt(f),
            Reason::NoTls => f.write_str("this node serves clients only under TLS: use https, rediss or --tls-ca"),
            Reason::DiskFull => f.write_str("the disk of this node is full: the node starts when there is space"),
            Reason::NotRedis => f.write_str("this port serves only clients of Redis: use the port of --listen"),
        }
    }
}

/// Tells a client why it is not served, and closes the connection.
pub(super) async fn refuse<S: AsyncRead + AsyncWrite + Unpin>(stream: S, why: &Reason) {
    refuse_as(protocol::detect(stream, CLIENT_TIMEOUT).await, why).await;
}

/// Like [`refuse`], after the detection of the protocol.
pub(super) async fn refuse_as<S: AsyncRead + AsyncWrite + Unpin>(
    detected: io::Result<(Protocol, Rewound<S>)>,
    why: &Reason,
) {
    match detected {
        Ok((Protocol::Http2, stream)) => send_and_close(stream, &go_away(why)).await,
        // The process is alive, and must not be restarted because it is busy or waits.
        Ok((Protocol::Http1, stream)) if protocol::requests(stream.first_bytes(), "/livez") => {
            send_and_close(stream, ALIVE).await;
        }
        Ok((Protocol::Http1, stream)) => {
            let response = unavailable(why, is_for_etcd_or_consul(stream.first_bytes()));
            send_and_close(stream, response.as_bytes()).await;
        }
        Ok((Protocol::Text, stream)) => {
            // Redis clients repeat a command after this code.
            let code = if matches!(why, Reason::DiskFull) { "CLUSTERDOWN" } else { "ERR" };
            send_and_close(stream, format!("-{code} {why}\r\n").as_bytes()).await;
        }
        Ok((Protocol::Unknown, _)) => {}
        Err(error) => tracing::debug!(%error, "a refused client disconnected before it received the reason"),
    }
}

/// Sends the last data to a client, and closes the connection.
pub(super) async fn send_and_close<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, text: &[u8]) {
    let sent = async {
        stream.write_all(text).await?;
        stream.close().await?;
        // Read the remaining data. Closing a socket with unread data would reset it, and the client
        // could lose the reason.
        let mut unread = vec![0; DISCARD_BUFFER_BYTES];
        while stream.read(&mut unread).await? > 0 {
            // A client that never stops sending must not block the executor.
            runtime::yield_now().await;
        }
        io::Result::Ok(())
    };
    let late = async {
        runtime::sleep(CLIENT_TIMEOUT).await;
        Ok(())
    };
    if let Err(error) = future::or(sent, late).await {
        tracing::debug!(%error, "a client disconnected before it received the reason");
    }
}

/// Returns the frame that says that no stream of the client was or will be processed, so that the
/// client can safely use another node.
fn go_away(reason: &Reason) -> Vec<u8> {
    let why = reason.to_string();
    let length = 8 + why.len();
    let mut bytes = SETTINGS.to_vec();
    // The message has a few hundred bytes, so its length fits in two of the three bytes.
    bytes.extend_from_slice(&[0, (length >> 8) as u8, length as u8, GOAWAY, 0, 0, 0, 0, 0]);
    bytes.extend_from_slice(&0_u32.to_be_bytes());
    bytes.extend_from_slice(&reason.codes().0.to_be_bytes());
    bytes.extend_from_slice(why.as_bytes());
    bytes
}

/// Returns whether the first bytes of HTTP/1 begin a call of etcd's API or of Consul's.
fn is_for_etcd_or_consul(first: &[u8]) -> bool {
    let target = first.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
    let Ok(request) = hyper::Request::get(target).body(()) else { return false };
    let (mut head, ()) = request.into_parts();
    drey_etcd::route(Format::Json, head.uri.path(), &mut head.headers).is_some() || ConsulApi.claims(&mut head)
}

/// Returns the response of HTTP/1. The clients of etcd and Consul expect capitals in the names of headers.
fn unavailable(reason: &Reason, has_capitals: bool) -> String {
    let (_, status, code) = reason.codes();
    let retry = matches!(reason, Reason::Full(_) | Reason::DiskFull);
    let error = serde_json::json!({ "error": { "code": code, "message": reason.to_string(), "retry": retry } });
    let body = format!("{error}\n");
    let [content_type, length, connection] = if has_capitals {
        ["Content-Type", "Content-Length", "Connection"]
    } else {
        ["content-type", "content-length", "connection"]
    };
    format!(
        "HTTP/1.1 {status}\r\n{content_type}: application/json\r\n{length}: {}\r\n{connection}: close\r\n\r\n{body}",
        body.len()
    )
}
