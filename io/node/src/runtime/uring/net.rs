//! TCP sockets on the [`reactor`].

use std::{
    future::poll_fn,
    io::{self, ErrorKind, Read, Write},
    marker::PhantomData,
    net::{Shutdown, SocketAddr, TcpStream},
    os::fd::{AsFd, AsRawFd, BorrowedFd},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_lite::{AsyncRead, AsyncWrite};
use socket2::{Domain, Type};

use super::Timer;
use super::reactor::{self, Direction};
use crate::runtime::net::set_dialed;

#[derive(Debug)]
pub(in crate::runtime) struct Socket {
    stream: TcpStream,
    key: usize,
    /// For each direction: whether the next attempt would probably block.
    must_wait: [bool; 2],
    /// The key belongs to the reactor of this thread.
    _on_thread: PhantomData<*const ()>,
}

impl Socket {
    pub(in crate::runtime) fn from_std(stream: TcpStream) -> io::Result<Socket> {
        stream.set_nonblocking(true)?;
        Ok(Socket { stream, key: reactor::add_socket(), must_wait: [false; 2], _on_thread: PhantomData })
    }

    /// Reads or writes at most `length` bytes, as soon as that does not block.
    fn poll_transfer(
        &mut self,
        (direction, length): (Direction, usize),
        context: &Context<'_>,
        mut transfer: impl FnMut(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let must_wait = &mut self.must_wait[direction as usize];
        loop {
            if *must_wait {
                ready!(reactor::poll_socket(self.key, self.stream.as_raw_fd(), direction, context));
            }
            match transfer(&self.stream) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    *must_wait = true
                }
                result => {
                    *must_wait = result.as_ref().is_ok_and(|bytes| (1..length).contains(bytes));
                    return Poll::Ready(result);
                }
            }
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        reactor::remove_socket(self.key);
    }
}

pub(in crate::runtime) async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Socket> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
        _ => {}
    }
    let socket = Socket::from_std(socket.into())?;
    let connected = async {
        poll_fn(|context| reactor::poll_socket(socket.key, socket.stream.as_raw_fd(), Direction::Write, context)).await;
        socket.stream.take_error()?.map_or(Ok(()), Err)
    };
    let late = async {
        Timer::new(timeout).await;
        Err(ErrorKind::TimedOut.into())
    };
    futures_lite::future::or(connected, late).await?;
    set_dialed(&socket.stream)?;
    Ok(socket)
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_transfer((Direction::Read, buffer.len()), context, |mut stream| stream.read(buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_transfer((Direction::Write, buffer.len()), context, |mut stream| stream.write(buffer))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.stream.shutdown(Shutdown::Write))
    }
}
