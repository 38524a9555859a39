//! Sends all that a connection writes in one poll with one system call.
//!
//! h2 flushes after each reply of more than a few hundred bytes, and a send costs more than a whole
//! get. A flush does not tell whether more follows, but the end of a poll does.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use futures_lite::{AsyncRead, AsyncWrite};

/// A write waits for the socket if this many bytes are unsent.
const UNSENT_BYTES_MAX: usize = 32 << 10;

thread_local! {
    /// A connection only has a buffer while it has unsent bytes, which mostly is within one poll.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A stream whose writes are sent by [`coalesce`].
pub struct Coalesced<S>(Rc<RefCell<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    bytes: Vec<u8>,
    /// How many of these bytes are sent.
    sent: usize,
}

/// Runs the future that `serve` makes for a stream, and sends its writes after each poll. Fails if
/// they cannot be sent.
pub fn coalesce<S: AsyncWrite + Unpin, F: Future>(
    stream: S,
    serve: impl FnOnce(Coalesced<S>) -> F,
) -> impl Future<Output = io::Result<F::Output>> {
    let buffered = Rc::new(RefCell::new(Buffered { stream, bytes: Vec::new(), sent: 0 }));
    let mut serving = Box::pin(serve(Coalesced(Rc::clone(&buffered))));
    poll_fn(move |context| {
        let served = serving.as_mut().poll(context);
        match (served, buffered.borrow_mut().poll_send(context)) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (served, _) => served.map(Ok),
        }
    })
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.sent < self.bytes.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.bytes[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        // TLS has a buffer of its own.
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.bytes.clear();
        self.sent = 0;
        SPARE.set(std::mem::take(&mut self.bytes));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.borrow_mut().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.borrow_mut();
        if buffered.bytes.len() >= UNSENT_BYTES_MAX {
            ready!(buffered.poll_send(context))?;
        }
        if buffered.bytes.capacity() == 0 {
            buffered.bytes = SPARE.take();
            buffered.bytes.reserve_exact(UNSENT_BYTES_MAX);
        }
        let before = buffered.bytes.len();
        for slice in slices {
            let room = UNSENT_BYTES_MAX - buffered.bytes.len();
            buffered.bytes.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        Poll::Ready(Ok(buffered.bytes.len() - before))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.borrow_mut();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.stream).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::AsyncWriteExt;
    use futures_lite::future::{block_on, yield_now};

    use super::*;

    /// Records its sends. It takes at most this many bytes at once, and is full every other time.
    struct Socket(Rc<RefCell<Vec<Vec<u8>>>>, usize, bool);

    impl AsyncWrite for Socket {
        fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            let taken = bytes.len().min(self.1);
            self.2 = taken < bytes.len() && !self.2;
            if self.2 {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.0.borrow_mut().push(bytes[..taken].to_vec());
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// Writes and flushes each part, with a new poll for each list. Returns the sends.
    fn sends(bytes_max: usize, polls: &[&[&[u8]]]) -> Vec<Vec<u8>> {
        let sends = Rc::default();
        let write = async |mut stream: Coalesced<Socket>| {
            for parts in polls {
                for part in *parts {
                    stream.write_all(part).await?;
                    stream.flush().await?;
                }
                yield_now().await;
            }
            stream.close().await
        };
        block_on(coalesce(Socket(Rc::clone(&sends), bytes_max, false), write)).unwrap().unwrap();
        sends.take()
    }

    #[test]
    fn the_writes_of_a_poll_are_one_send() {
        assert_eq!(sends(99, &[&[b"a", b"b", b"c"], &[], &[b"d", b"e"]]), [&b"abc"[..], b"de"]);
    }

    #[test]
    fn a_slow_socket_gets_all_bytes_in_order() {
        let large: Vec<u8> = (0..3 * UNSENT_BYTES_MAX).map(|at| (at % 251) as u8).collect();
        assert!(sends(5_000, &[&[&large, b"a"], &[&large]]).concat() == [&large, &b"a"[..], &large].concat());
    }
}
