//! A socket that buffers writes until its owner sends them all at once.
//!
//! `h2` flushes after each poll of its connection, and earlier if its buffer is full or a DATA
//! frame is too large to copy. On loopback, a send also runs the receiver's side of TCP, which
//! takes several microseconds. This socket therefore sends the frames of all requests of a poll in
//! one write.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Above this number of buffered bytes, writes wait for the socket.
const PENDING_BYTES_MAX: usize = 256 << 10;

/// The half that `h2` reads from and writes to.
pub(super) struct Coalesced {
    input: Reader,
    output: Outgoing,
}

/// The half that sends the buffered bytes.
#[derive(Clone)]
pub(super) struct Outgoing(Arc<Mutex<Pending>>);

struct Pending {
    socket: Writer,
    bytes: BytesMut,
}

/// The halves of a connection, plain or TLS.
pub(super) type Reader = Box<dyn AsyncRead + Send + Unpin>;
pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// Returns a buffering socket, and the handle that sends its bytes.
pub(super) fn coalesce((input, socket): (Reader, Writer)) -> (Coalesced, Outgoing) {
    let output = Outgoing(Arc::new(Mutex::new(Pending { socket, bytes: BytesMut::with_capacity(64 << 10) })));
    (Coalesced { input, output: output.clone() }, output)
}

impl Outgoing {
    fn with<T>(&self, act: impl FnOnce(&mut Pending) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sends the buffered bytes, as far as the socket accepts them.
    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|pending| pending.poll_send(context))
    }
}

impl Pending {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.bytes.is_empty() {
            let sent = ready!(Pin::new(&mut self.socket).poll_write(context, &self.bytes))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.bytes.advance(sent);
        }
        // TLS may still buffer some bytes.
        Pin::new(&mut self.socket).poll_flush(context)
    }
}

impl AsyncRead for Coalesced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_read(context, buffer)
    }
}

/// Deliberately not vectored: `h2` then copies DATA frames of up to 1 KiB instead of 256 B into its
/// buffer.
impl AsyncWrite for Coalesced {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.output.with(|pending| {
            if pending.bytes.len() >= PENDING_BYTES_MAX {
                ready!(pending.poll_send(context))?;
            }
            pending.bytes.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        })
    }

    /// Does nothing: the connection's task sends after each poll.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.output.with(|pending| {
            ready!(pending.poll_send(context))?;
            Pin::new(&mut pending.socket).poll_shutdown(context)
        })
    }
}
