//! Runs hyper on an executor, to serve HTTP/1 and HTTP/2: an adapter for streams, an executor for
//! hyper's tasks, and timers.
//!
//! A spawned task is queued and does not run at once. So the task of a connection can write the
//! responses of a whole turn in one poll, and [`super::coalesce`] sends them together.

use std::{
    cell::Cell,
    future::Future,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use futures_lite::{AsyncRead, AsyncWrite};
use hyper::rt::{Executor, Read, ReadBufCursor, Sleep, Timer, Write};
use pin_project_lite::pin_project;
use send_wrapper::SendWrapper;

use crate::runtime;

/// The maximum number of bytes that one read takes from a socket.
const READ_MAX: usize = 64 << 10;

/// The number of reads without a pause after which a connection yields to other tasks. HTTP/2 reads
/// as long as there are frames, so a peer that never stops sending would block the executor.
const READS_MAX: u32 = 8;

thread_local! {
    /// The buffer of a read, which is then copied to hyper's uninitialised memory. Only used within
    /// one call.
    static LANDING: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Adapts a stream of this crate, plain or encrypted, for hyper.
#[derive(Debug)]
pub struct HyperIo<S> {
    stream: S,
    /// The number of reads since the last pause.
    reads: u32,
}

impl<S> HyperIo<S> {
    /// Creates an adapter for `stream`.
    pub fn new(stream: S) -> Self {
        HyperIo { stream, reads: 0 }
    }

    /// Returns the stream, for instance after an upgrade of the connection.
    pub fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> Read for HyperIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.reads >= READS_MAX {
            self.reads = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let mut landing = LANDING.take();
        if landing.is_empty() {
            landing = vec![0; READ_MAX];
        }
        let length = cursor.remaining().min(landing.len());
        let read = Pin::new(&mut self.stream).poll_read(context, &mut landing[..length]);
        if let Poll::Ready(Ok(read)) = read {
            cursor.put_slice(&landing[..read]);
        }
        LANDING.set(landing);
        self.reads = if read.is_ready() { self.reads + 1 } else { 0 };
        ready!(read)?;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Write for HyperIo<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }

    /// The stream combines vectored writes. That saves hyper copies of small frames, and system
    /// calls.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }
}

/// Spawns hyper's tasks on the executor that runs it.
///
/// So each gRPC call has its own task. Polling short calls in the task of their connection would
/// save under 1 % of the CPU time, because every call on keys waits for a shard anyway.
#[derive(Clone, Copy, Debug, Default)]
pub struct HyperExecutor;

impl<F> Executor<F> for HyperExecutor
where
    F: Future + 'static,
{
    fn execute(&self, future: F) {
        runtime::spawn(WithoutOutput { future });
    }
}

pin_project! {
    /// Discards the output of a future. An `async` block would need twice the memory, and there is
    /// one such future for each call.
    struct WithoutOutput<F> {
        #[pin]
        future: F,
    }
}

impl<F: Future> Future for WithoutOutput<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.project().future.poll(context).map(drop)
    }
}

/// Provides hyper's timers on the executor that runs it.
#[derive(Clone, Copy, Debug, Default)]
pub struct HyperTimer;

impl Timer for HyperTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(HyperSleep { sleep: SendWrapper::new(runtime::sleep(duration)) })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        match sleep.as_mut().downcast_mut_pin::<HyperSleep>() {
            Some(known) => known.get_mut().sleep.reset(deadline.saturating_duration_since(Instant::now())),
            None => *sleep = self.sleep_until(deadline),
        }
    }
}

/// A timer for hyper, which requires `Send` although it polls timers on the thread that created
/// them.
struct HyperSleep {
    sleep: SendWrapper<runtime::Sleep>,
}

impl Future for HyperSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut *self.sleep).poll(context)
    }
}

impl Sleep for HyperSleep {}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use hyper::rt::ReadBuf;

    use super::*;

    /// A peer that never stops sending.
    struct Flood;

    impl AsyncRead for Flood {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(buffer.len()))
        }
    }

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_flood_is_interrupted_and_goes_on() {
        let woken = Arc::new(Woken::default());
        let waker = Arc::clone(&woken).into();
        let mut context = Context::from_waker(&waker);
        let mut flood = HyperIo::new(Flood);
        let mut read = || {
            let mut memory = [0; 16];
            let mut buffer = ReadBuf::new(&mut memory);
            Pin::new(&mut flood).poll_read(&mut context, buffer.unfilled()).is_ready()
        };
        for turns in 1..4 {
            assert!((0..READS_MAX).all(|_| read()));
            assert!(!read(), "others have their turn");
            assert_eq!(woken.0.load(Ordering::Relaxed), turns, "and the connection another one");
        }
    }
}
