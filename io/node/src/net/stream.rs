//! A connection with or without TLS, behind one type.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_lite::{AsyncRead, AsyncWrite};
use futures_rustls::TlsStream;
use futures_rustls::pki_types::CertificateDer;

use crate::runtime::TcpStream;

/// A connection on the executor that made it.
#[derive(Debug)]
pub enum Stream {
    /// A connection without TLS.
    Plain(TcpStream),
    /// A connection with TLS, and how the other side authenticated itself.
    Tls(Box<TlsStream<TcpStream>>, Proof),
}

/// How the other side of a TLS connection authenticated itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Not at all.
    Nothing,
    /// With the cluster secret: it is a member or an operator.
    Secret,
    /// With the certificate of a node with this name, in a cluster without a secret: it can be a
    /// member. As a client, it has all rights if its name is admitted, and has never had an identity.
    NodeCertificate(Arc<str>),
    /// With a client's certificate with this name.
    ClientCertificate(Arc<str>),
}

impl Stream {
    /// Returns the address of the other side.
    pub fn peer(&self) -> SocketAddr {
        match self {
            Stream::Plain(stream) => stream.peer(),
            Stream::Tls(stream, _) => stream.get_ref().0.peer(),
        }
    }

    /// Returns the port that accepted the connection.
    pub fn local_port(&self) -> u16 {
        match self {
            Stream::Plain(stream) => stream.local_port,
            Stream::Tls(stream, _) => stream.get_ref().0.local_port,
        }
    }

    /// Returns the text under which the other side's certificate would be revoked.
    pub fn certificate(&self) -> Option<String> {
        let (serial, name) = drey_tls::serial_and_name(self.peer_certificate()?)?;
        drey_tls::revocation_of(&serial, &name)
    }

    /// Returns the SPIFFE ID in the other side's certificate.
    pub fn spiffe_id(&self) -> Option<String> {
        drey_tls::spiffe_id(self.peer_certificate()?)
    }

    /// Returns the name under which the other side's certificate is admitted as that of a node.
    pub(crate) fn admission_name(&self) -> Option<String> {
        drey_tls::admission_name(self.peer_certificate()?)
    }

    fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        let Stream::Tls(stream, Proof::ClientCertificate(_) | Proof::NodeCertificate(_)) = self else { return None };
        stream.get_ref().1.peer_certificates()?.first()
    }

    /// Returns whether the other side sends no more. This takes a system call.
    pub fn is_closed_by_peer(&self) -> bool {
        match self {
            Stream::Plain(stream) => stream.is_closed_by_peer(),
            Stream::Tls(stream, _) => stream.get_ref().0.is_closed_by_peer(),
        }
    }

    /// Returns whether the other side has proved to be a member or an operator.
    pub fn is_authenticated(&self) -> bool {
        matches!(self, Stream::Tls(_, Proof::Secret | Proof::NodeCertificate(_)))
    }

    /// Explains in words why reading failed. The reason may be TLS.
    pub(crate) fn explain(&self, error: &io::Error) -> String {
        let why = match self {
            Stream::Plain(_) => None,
            Stream::Tls(_, Proof::Secret) => drey_tls::explain(error).map(str::to_owned),
            Stream::Tls(..) => drey_tls::explain_certificates(error),
        };
        why.unwrap_or_else(|| error.to_string())
    }

    /// Returns how the other side authenticated itself, or `None` without TLS.
    pub fn proof(&self) -> Option<&Proof> {
        match self {
            Stream::Plain(_) => None,
            Stream::Tls(_, proof) => Some(proof),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Stream::Tls(stream, _) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Plain(stream) => Pin::new(stream).poll_write(context, buffer),
            Stream::Tls(stream, _) => Pin::new(stream).poll_write(context, buffer),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Stream::Tls(stream, _) => Pin::new(stream).poll_write_vectored(context, slices),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(context),
            Stream::Tls(stream, _) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Stream::Plain(stream) => Pin::new(stream).poll_close(context),
            Stream::Tls(stream, _) => Pin::new(stream).poll_close(context),
        }
    }
}
