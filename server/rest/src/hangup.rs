//! Notices that a client has closed its connection while it waited for a response.
//!
//! hyper reads nothing during a response if clients may close their sending side. REST's own streams
//! send something now and then, which fails. But a watch or a lock of another protocol can be silent
//! for days, and a long read until it has ended.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use drey_node::runtime;
use drey_service::Socket;
use drey_service::call::ABANDONED_AFTER;
use futures_lite::{AsyncRead, AsyncWrite, future};

/// A socket that can look one byte ahead. Clones share it.
#[derive(Clone)]
pub(crate) struct Watched(Rc<RefCell<State>>);

struct State {
    socket: Socket,
    ahead: Option<u8>,
    is_on: bool,
}

impl Watched {
    pub(crate) fn new(socket: Socket) -> Watched {
        Watched(Rc::new(RefCell::new(State { socket, ahead: None, is_on: false })))
    }

    /// Sets whether the end of the client's data counts as a hangup.
    pub(crate) fn watch(&self, is_on: bool) {
        self.0.borrow_mut().is_on = is_on;
    }

    /// Waits for the response to a read. If that takes long, the end of the client's data counts as a hangup meanwhile.
    pub(crate) async fn watch_if_slow<T>(&self, response: impl Future<Output = T>) -> T {
        let watching = async {
            runtime::sleep(ABANDONED_AFTER).await;
            self.watch(true);
            future::pending().await
        };
        let response = future::or(response, watching).await;
        self.watch(false);
        response
    }

    /// Completes at a hangup. The task that reads the socket must poll it, after its reads.
    pub(crate) async fn hangup(&self) {
        poll_fn(|context| {
            let (mut state, mut byte) = (self.0.borrow_mut(), [0]);
            if state.is_on && state.ahead.is_none() {
                if !matches!(std::task::ready!(Pin::new(&mut state.socket).poll_read(context, &mut byte)), Ok(1)) {
                    return Poll::Ready(());
                }
                state.ahead = Some(byte[0]);
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
    }
}

impl AsyncRead for Watched {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut state = self.0.borrow_mut();
        match state.ahead.take_if(|_| !buffer.is_empty()) {
            Some(byte) => {
                buffer[0] = byte;
                // With one byte alone, the next look ahead would come before the next read, and so on.
                match Pin::new(&mut state.socket).poll_read(context, &mut buffer[1..]) {
                    Poll::Pending => Poll::Ready(Ok(1)),
                    more => more.map_ok(|count| 1 + count),
                }
            }
            None => Pin::new(&mut state.socket).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Watched {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.borrow_mut().socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.borrow_mut().socket).poll_write_vectored(context, parts)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().socket).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().socket).poll_close(context)
    }
}
