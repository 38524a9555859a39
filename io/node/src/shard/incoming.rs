//! Handles accepted connections. The first bytes show whether a connection is from a member, uses
//! TLS, or is from a client.

use std::io::Error;
use std::rc::Rc;
use std::time::Duration;

use drey_core::wire::handshake::MAGIC;
use drey_tls::Keyring;
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use futures_rustls::rustls::server::Acceptor;
use futures_rustls::{LazyConfigAcceptor, TlsStream};

use super::handle::ShardHandle;
use crate::auth::trust::TlsAcceptance;
use crate::config::ConnectionHandler;
use crate::net::admission::{Admission, ConnectionClass};
use crate::net::listener::Connection;
use crate::net::stream::{Proof, Stream};
use crate::peers::accept;
use crate::runtime::{self, TcpStream};

/// The time limit for identifying a connection after its first byte, including its TLS handshake.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection is deferred at most. By then, the server has closed it if it had to log in.
const DEFERRED_FOR: Duration = Duration::from_secs(15);
/// How long a socket stays open after a failed handshake, so that the other side can read the
/// reason.
const READ_WITHIN: Duration = Duration::from_secs(1);
/// The number of bytes that are discarded at a time in the meantime.
const UNREAD_BYTES: usize = 4 << 10;
/// The first byte of a TLS connection: the type of a handshake record (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The protocol of a connection, as far as its first bytes show it.
enum Protocol {
    Peer,
    Tls,
    Other,
}

/// Serves a connection until it ends.
pub(crate) async fn serve(handle: Rc<ShardHandle>, connection: Connection, on_connection: Option<ConnectionHandler>) {
    let (admission, admits_members) = (connection.admission(), connection.admits_members);
    let Ok(mut stream) = connection.into_stream() else { return };
    // A pool may keep a connection for hours before its first use. Admission closes it if needed.
    if stream.sniff(1).await.is_err() {
        return;
    }
    let from = stream.peer();
    let timeout = async {
        runtime::sleep(IDENTIFY_TIMEOUT).await;
        Err("it did not finish its handshake in time".to_owned())
    };
    match futures_lite::future::or(identify(&handle, stream, &admission), timeout).await {
        Ok((true, _)) if !admits_members => {
            tracing::info!(%from, error = "members must use the port of --listen", "refused a connection");
        }
        // The handshake of the peer protocol decides whether it is admitted as a peer.
        Ok((true, stream)) => accept::receive(handle, stream, admission).await,
        Ok((false, stream)) => {
            let Some(serve) = on_connection else { return };
            if !stream.is_authenticated() && !handle.access().identities().is_empty() && admission.defer() {
                return futures_lite::future::or(serve(handle, stream, Ok(())), admit_late(&admission)).await;
            }
            let admitted = admission.admit(ConnectionClass::Client).or_else(|full| {
                // Operators can always connect, however many clients there are.
                if stream.is_authenticated() { admission.admit(ConnectionClass::Peer) } else { Err(full) }
            });
            serve(handle, stream, admitted).await;
        }
        Err(error) => tracing::info!(%from, error, "refused a connection"),
    }
}

/// Gives a deferred connection a place, if it has shown no identity in time. Never completes.
async fn admit_late(admission: &Admission) {
    runtime::sleep(DEFERRED_FOR).await;
    // Without a place, it stays among the unidentified connections, which are limited as well.
    let _ = admission.admit(ConnectionClass::Client);
    std::future::pending().await
}

/// Returns whether the connection is from a member. Performs the TLS handshake if the other side
/// begins one.
async fn identify(
    handle: &ShardHandle,
    mut stream: TcpStream,
    admission: &Admission,
) -> Result<(bool, Stream), String> {
    match protocol(&mut stream).await.map_err(|error| error.to_string())? {
        Protocol::Peer => Ok((true, Stream::Plain(stream))),
        Protocol::Other => Ok((false, Stream::Plain(stream))),
        Protocol::Tls => {
            admission.mark_active();
            let trust = &handle.node.shared.trust;
            let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
            let hello = hello.map_err(|error| error.to_string())?;
            let (stream, proof) = match trust.accept(hello.client_hello().server_name())? {
                TlsAcceptance::Secret(config) => {
                    let explain =
                        |error: &Error| drey_tls::explain(error).map_or_else(|| error.to_string(), str::to_owned);
                    let accepted = hello.into_stream(config).into_fallible().await;
                    (accepted.map_err(|refused| refuse(refused, explain))?, Proof::Secret)
                }
                TlsAcceptance::Certificates(config) => {
                    let explain =
                        |error: &Error| drey_tls::explain_certificates(error).unwrap_or_else(|| error.to_string());
                    let accepted = hello.into_stream(config).into_fallible().await;
                    let stream = accepted.map_err(|refused| refuse(refused, explain))?;
                    let proof = trust.judge(stream.get_ref().1)?;
                    (stream, proof)
                }
            };
            let is_peer = Keyring::is_peer(stream.get_ref().1.alpn_protocol());
            Ok((is_peer, Stream::Tls(Box::new(TlsStream::Server(stream)), proof)))
        }
    }
}

/// Explains why a handshake failed. The other side gets the reason as a TLS alert. The socket stays
/// open for a while, because closing it with unread data would reset the connection and lose the
/// alert.
fn refuse((error, mut stream): (Error, TcpStream), explain: impl FnOnce(&Error) -> String) -> String {
    runtime::spawn_boxed(async move {
        let unread = async {
            stream.close().await?;
            let mut unread = [0; UNREAD_BYTES];
            while stream.read(&mut unread).await? > 0 {
                // A client that never stops sending must not block the executor.
                runtime::yield_now().await;
            }
            std::io::Result::Ok(())
        };
        let late = async {
            runtime::sleep(READ_WITHIN).await;
            Ok(())
        };
        // The other side may have disconnected.
        let _ = futures_lite::future::or(unread, late).await;
    });
    explain(&error)
}

/// Detects the protocol. Reads no more bytes than necessary: a client may send a few and wait for
/// an answer.
async fn protocol(stream: &mut TcpStream) -> std::io::Result<Protocol> {
    for length in 1..=MAGIC.len() {
        let first = stream.sniff(length).await?;
        match first {
            [TLS_HANDSHAKE, ..] => return Ok(Protocol::Tls),
            _ if first.len() < length || !MAGIC.starts_with(first) => return Ok(Protocol::Other),
            _ => {}
        }
    }
    Ok(Protocol::Peer)
}
