//! TCP sockets through tokio.

use std::{
    io,
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_lite::{AsyncRead, AsyncWrite};
use tokio::io::ReadBuf;

use crate::runtime::net::set_dialed;

#[derive(Debug)]
pub(in crate::runtime) struct Socket {
    stream: tokio::net::TcpStream,
}

impl Socket {
    pub(in crate::runtime) fn from_std(socket: std::net::TcpStream) -> io::Result<Socket> {
        socket.set_nonblocking(true)?;
        Ok(Socket { stream: tokio::net::TcpStream::from_std(socket)? })
    }
}

pub(in crate::runtime) async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Socket> {
    let stream = tokio::time::timeout(timeout, tokio::net::TcpStream::connect(address)).await??;
    set_dialed(&stream)?;
    Ok(Socket { stream })
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        ready!(tokio::io::AsyncRead::poll_read(Pin::new(&mut self.stream), context, &mut buffer))?;
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        tokio::io::AsyncWrite::poll_write(Pin::new(&mut self.stream), context, buffer)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        tokio::io::AsyncWrite::poll_shutdown(Pin::new(&mut self.stream), context)
    }
}
