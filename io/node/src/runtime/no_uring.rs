//! Replaces the module `uring` on systems without io_uring. None of its types can be created.

use std::{
    future::Future,
    io,
    net::SocketAddr,
    os::fd::{AsFd, BorrowedFd},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_lite::{AsyncRead, AsyncWrite};

use super::ExecutorConfig;

pub(super) const CONNECTIONS_MAX: usize = 1 << 20;
pub(super) const CONNECTIONS_DEFAULT: usize = 1_536;

/// Why io_uring cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("only Linux has io_uring")]
pub struct ProbeError;

pub(super) fn probe_executors(_count: usize, _connections_max: usize) -> Result<(), ProbeError> {
    Err(ProbeError)
}

pub(super) fn probe(_connections_max: usize) -> Result<(), ProbeError> {
    Err(ProbeError)
}

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, ProbeError.to_string()))
}

#[derive(Debug)]
pub(super) enum Executor {}

impl Executor {
    pub(super) fn make(_name: &str, _config: &ExecutorConfig) -> io::Result<Executor> {
        unsupported()
    }

    pub(super) fn run<T>(&self, _future: impl Future<Output = T>) -> T {
        match *self {}
    }
}

pub(super) fn queue(_future: impl Future<Output = ()> + 'static) {
    unreachable!("{ProbeError}")
}

#[derive(Debug)]
pub(super) enum Timer {}

impl Timer {
    pub(super) fn new(_duration: Duration) -> Timer {
        unreachable!("{ProbeError}")
    }

    pub(super) fn reset(&mut self, _duration: Duration) {
        match *self {}
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        match *self {}
    }
}

#[derive(Debug)]
pub(super) enum Socket {}

impl Socket {
    pub(super) fn from_std(_socket: std::net::TcpStream) -> io::Result<Socket> {
        unsupported()
    }
}

pub(super) async fn connect(_address: SocketAddr, _timeout: Duration) -> io::Result<Socket> {
    unsupported()
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match *self {}
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
        match *self {}
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match *self {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match *self {}
    }
}
