//! TCP streams on an executor. [`crate::net::listener`] accepts connections.

use std::{
    cell::{Cell, RefCell},
    fmt,
    io::{self, IoSlice},
    net::SocketAddr,
    os::fd::AsFd,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;

use super::{RuntimeKind, epoll, kind, uring};

/// The maximum number of bytes that [`TcpStream::sniff`] reads ahead.
pub const SNIFF_MAX: usize = 4_096;

/// The maximum number of bytes that a vectored write combines into one `send`.
const GATHER_MAX: usize = 64 << 10;

/// How long sent data may stay unacknowledged before an outgoing connection is closed. Without this
/// limit, the system would wait longer and longer before it sends the data again: after a minute
/// without network, another minute.
#[cfg(target_os = "linux")]
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5);

thread_local! {
    /// The buffer of vectored writes. One for each executor is enough, because it is only used
    /// within a call.
    static GATHER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A connected TCP socket with `TCP_NODELAY`, usable on the executor that made it. Reads and writes
/// through the `AsyncRead` and `AsyncWrite` of `futures-io`. Dropping it closes the connection.
pub struct TcpStream {
    stream: Socket,
    peer: SocketAddr,
    /// The port that accepted it, or 0.
    pub(crate) local_port: u16,
    /// Bytes that were read ahead, and not returned by a read yet.
    ahead: Vec<u8>,
    /// A value that lives as long as the connection, such as its admission.
    attached: Option<Box<dyn std::any::Any>>,
}

impl TcpStream {
    /// Makes a connected socket usable on this executor. Fails if the peer has already
    /// disconnected.
    pub fn from_std(socket: std::net::TcpStream) -> io::Result<TcpStream> {
        let peer = socket.peer_addr()?;
        let local_port = socket.local_addr()?.port();
        socket.set_nodelay(true)?;
        let stream = match kind::current() {
            RuntimeKind::IoUring => Socket::IoUring(uring::Socket::from_std(socket)?),
            RuntimeKind::Epoll => Socket::Epoll(epoll::Socket::from_std(socket)?),
        };
        Ok(TcpStream { stream, peer, local_port, ahead: Vec::new(), attached: None })
    }

    /// Keeps `attached` until the connection is dropped.
    pub fn attach(mut self, attached: impl std::any::Any) -> TcpStream {
        self.attached = Some(Box::new(attached));
        self
    }

    /// Returns the attached value, if it has this type.
    pub(crate) fn attached<T: std::any::Any>(&self) -> Option<&T> {
        self.attached.as_ref()?.downcast_ref()
    }

    /// Returns the address of the peer.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Asks the kernel whether the peer has closed its side, even behind data that was not read yet.
    pub(crate) fn is_closed_by_peer(&self) -> bool {
        #[cfg(target_os = "linux")]
        const CLOSED: PollFlags = PollFlags::RDHUP;
        #[cfg(not(target_os = "linux"))]
        const CLOSED: PollFlags = PollFlags::HUP;
        let descriptor = match &self.stream {
            Socket::IoUring(socket) => socket.as_fd(),
            Socket::Epoll(socket) => socket.as_fd(),
        };
        let at_once = Timespec::default();
        rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&descriptor, CLOSED)], Some(&at_once))) == Ok(1)
    }

    /// Returns the next bytes without consuming them: later reads return them again. Waits until
    /// there are `length` bytes, at most [`SNIFF_MAX`], or the peer has closed its side.
    pub async fn sniff(&mut self, length: usize) -> io::Result<&[u8]> {
        let length = length.min(SNIFF_MAX);
        while self.ahead.len() < length {
            let mut more = [0; SNIFF_MAX];
            let room = SNIFF_MAX - self.ahead.len();
            let read = self.stream.read(&mut more[..room]).await?;
            if read == 0 {
                break;
            }
            self.ahead.extend_from_slice(&more[..read]);
        }
        Ok(&self.ahead[..length.min(self.ahead.len())])
    }

    /// See [`split`].
    pub fn split(self) -> (ReadHalf<TcpStream>, WriteHalf<TcpStream>) {
        split(self)
    }
}

impl fmt::Debug for TcpStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TcpStream").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Connects to `address`. Fails with `TimedOut` after `timeout`. Dropping the future cancels the
/// attempt.
pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = match kind::current() {
        RuntimeKind::IoUring => Socket::IoUring(uring::connect(address, timeout).await?),
        RuntimeKind::Epoll => Socket::Epoll(epoll::connect(address, timeout).await?),
    };
    Ok(TcpStream { stream, peer: address, local_port: 0, ahead: Vec::new(), attached: None })
}

/// Sets the socket options of an outgoing connection.
pub(super) fn set_dialed(socket: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(socket);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNCONFIRMED_MAX))?;
    socket.set_tcp_nodelay(true)
}

/// A socket of either runtime.
#[derive(Debug)]
enum Socket {
    IoUring(uring::Socket),
    Epoll(epoll::Socket),
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::IoUring(socket) => Pin::new(socket).poll_read(context, buffer),
            Socket::Epoll(socket) => Pin::new(socket).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::IoUring(socket) => Pin::new(socket).poll_write(context, buffer),
            Socket::Epoll(socket) => Pin::new(socket).poll_write(context, buffer),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The kernel already has all data that was written.
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::IoUring(socket) => Pin::new(socket).poll_close(context),
            Socket::Epoll(socket) => Pin::new(socket).poll_close(context),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        if !self.ahead.is_empty() {
            let length = buffer.len().min(self.ahead.len());
            buffer[..length].copy_from_slice(&self.ahead[..length]);
            self.ahead.drain(..length);
            if self.ahead.is_empty() {
                self.ahead = Vec::new();
            }
            return Poll::Ready(Ok(length));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    /// Combines the slices into one `send`, up to a limit: a copy costs less than a system call for
    /// each slice.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut filled = slices.iter().filter(|slice| !slice.is_empty());
        let Some(first) = filled.next() else { return self.poll_write(context, &[]) };
        let Some(second) = filled.next() else { return self.poll_write(context, first) };
        if first.len() >= GATHER_MAX {
            return self.poll_write(context, first);
        }
        let mut gathered = GATHER.take();
        gathered.clear();
        for slice in [first, second].into_iter().chain(filled) {
            let room = GATHER_MAX - gathered.len();
            if room == 0 {
                break;
            }
            gathered.extend_from_slice(&slice[..room.min(slice.len())]);
        }
        let written = self.poll_write(context, &gathered);
        GATHER.set(gathered);
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Closes the sending side of the connection. Reading continues to work.
    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.stream).poll_close(context)) {
            // The peer has already disconnected.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

/// Splits a stream into two halves for two tasks of this executor. The connection closes when both
/// are dropped.
pub fn split<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> (ReadHalf<S>, WriteHalf<S>) {
    let stream = Rc::new(RefCell::new(stream));
    (ReadHalf { stream: Rc::clone(&stream) }, WriteHalf { stream })
}

/// The reading half of a stream.
#[derive(Debug)]
pub struct ReadHalf<S> {
    stream: Rc<RefCell<S>>,
}

/// The writing half of a stream. Dropping it closes the sending side of the connection.
#[derive(Debug)]
pub struct WriteHalf<S: AsyncWrite + Unpin> {
    stream: Rc<RefCell<S>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadHalf<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteHalf<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_write(context, buffer)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_write_vectored(context, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_close(context)
    }
}

impl<S: AsyncWrite + Unpin> Drop for WriteHalf<S> {
    fn drop(&mut self) {
        let context = &mut Context::from_waker(std::task::Waker::noop());
        let _ = Pin::new(&mut *self.stream.borrow_mut()).poll_close(context);
    }
}
