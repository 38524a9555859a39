//! Connections to nodes, with TLS if the client has credentials.

use crate::causes::SLOW_HANDSHAKE;
use crate::same_cluster::Check;
use drey_tls::{Credentials, is_without_tls};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::ServiceExt;

/// The time limit for opening a connection, and again for its TLS handshake.
///
/// The connector, not tonic, applies it. The error of tonic's `connect_timeout` is no `ConnectError`, so it would
/// not tell that nothing was sent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens connections to nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connector {
    /// The credentials of the client, which also verify the nodes. `None` means connections without
    /// TLS.
    pub(crate) credentials: Option<Credentials>,
    /// Whether to connect also to nodes that do not use TLS.
    pub(crate) insecure: bool,
}

impl Connector {
    /// Returns a channel that connects on its first use. With a check, it never connects again.
    pub(crate) fn connect_lazy(&self, endpoint: &Endpoint, check: Option<Arc<Check>>, refusal: LastRefusal) -> Channel {
        let Connector { credentials, insecure } = self.clone();
        let connect = move |uri: Uri| {
            let is_allowed = check.as_ref().is_none_or(|check| check.allow_connect());
            let connecting = is_allowed.then(|| connect(uri, credentials.clone(), insecure));
            let (credentials, refusal) = (credentials.clone(), refusal.clone());
            async move {
                let stream = connecting.ok_or_else(|| io::Error::other("the connection has closed"))?.await?;
                *refusal.lock() = None;
                io::Result::Ok(TokioIo::new(Connection { stream, credentials, refusal, has_read: false }))
            }
        };
        endpoint.connect_with_connector_lazy(tower::service_fn(connect))
    }
}

async fn connect(
    uri: Uri,
    credentials: Option<Credentials>,
    insecure: bool,
) -> io::Result<Either<TlsStream<TcpStream>, TcpStream>> {
    let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?.as_str();
    let Some(credentials) = credentials else { return Ok(Either::Right(dial(&uri).await?)) };
    // If the files cannot be read because they are being replaced, the earlier credentials still
    // work.
    let _ = credentials.refresh();
    let (mut config, name) = credentials.client(address).map_err(io::Error::other)?;
    // Other servers, such as etcd, assume HTTP/1.1 without this offer.
    Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
    let stream = dial(&uri).await?;
    let handshake = timeout(CONNECT_TIMEOUT, TlsConnector::from(config).connect(name, stream));
    match handshake.await.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, SLOW_HANDSHAKE))? {
        Ok(stream) => Ok(Either::Left(stream)),
        Err(error) if insecure && is_without_tls(&error) => Ok(Either::Right(dial(&uri).await?)),
        Err(error) => Err(io::Error::new(error.kind(), credentials.explain_handshake(&error))),
    }
}

/// Why a node has refused a connection before it read any request.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// It does not accept the client's certificate, for this reason.
    Certificate(String),
    /// It serves clients only under TLS.
    NeedsTls,
}

/// The refusal of a channel's latest connection. If that arrives before a request is sent, hyper tells
/// the request only that the connection has closed.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastRefusal(Arc<Mutex<Option<Refusal>>>);

impl LastRefusal {
    pub(crate) fn get(&self) -> Option<Refusal> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Refusal>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to a node. The node can refuse it after the handshake, which the first read shows.
#[derive(Debug)]
struct Connection {
    stream: Either<TlsStream<TcpStream>, TcpStream>,
    credentials: Option<Credentials>,
    refusal: LastRefusal,
    has_read: bool,
}

/// Returns whether a node's first bytes are its answer to a client without TLS: an empty `SETTINGS` frame,
/// and `GOAWAY` with `INADEQUATE_SECURITY` (RFC 9113, sections 6.5, 6.8 and 7). It sends both at once.
fn demands_tls(first: &[u8]) -> bool {
    let Some(frame) = first.strip_prefix(&[0, 0, 0, 4, 0, 0, 0, 0, 0]) else { return false };
    let code = u32::from(h2::Reason::INADEQUATE_SECURITY).to_be_bytes();
    frame.get(3) == Some(&7) && frame.get(13..17) == Some(&code)
}

/// The kind of the error for a refused certificate. The HTTP/2 library keeps only the kind and the
/// text of an error.
pub(crate) const CERTIFICATE_REFUSED: io::ErrorKind = io::ErrorKind::PermissionDenied;

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        if let Err(error) = ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            let Some(why) = self.credentials.as_ref().and_then(|credentials| credentials.explain(&error)) else {
                return Poll::Ready(Err(error));
            };
            *self.refusal.lock() = Some(Refusal::Certificate(why.clone()));
            return Poll::Ready(Err(io::Error::new(CERTIFICATE_REFUSED, why)));
        }
        if !std::mem::replace(&mut self.has_read, true) && demands_tls(&buffer.filled()[start..]) {
            *self.refusal.lock() = Some(Refusal::NeedsTls);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// If the host has several addresses, they share the time limit.
async fn dial(uri: &Uri) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    // The limit of `HttpConnector` does not cover the lookup of the host.
    let connected = timeout(CONNECT_TIMEOUT, connector.oneshot(uri.clone())).await?;
    connected.map(TokioIo::into_inner).map_err(io::Error::other)
}
