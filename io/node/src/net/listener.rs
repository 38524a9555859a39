//! Accepts connections on a separate thread, which passes each one to a callback.
//!
//! The executors do not accept connections themselves. They could only share a port with
//! `SO_REUSEPORT`, which would also let a second process take half of the connections unnoticed.
//! Here, a second process gets an error.

use std::{
    fmt, io,
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};

use super::admission::{Admission, Admissions};
use crate::runtime;
use crate::threads::critical;

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 4_096;

/// How long a connection is idle before the system sends the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);

/// The interval between keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the other side may accept no data before the connection is closed. Keepalive probes do
/// not detect this: the system still answers them if the process is stopped.
#[cfg(target_os = "linux")]
const SEND_TIMEOUT: Duration = Duration::from_secs(40);

/// The pause of accepting when no file descriptor is left.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(20);

/// Why listening on an address failed.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another socket already listens on it.
    #[error("the address {0} is in use: stop what listens there (`ss -ltnp` shows it), or choose another --listen")]
    AddressInUse(SocketAddr),
    /// Any other error.
    #[error("cannot listen on {address}: {source}")]
    Io {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
}

/// A listening socket that does not accept connections yet. Clients wait in its backlog.
#[derive(Debug)]
pub struct BoundListener {
    socket: Socket,
    address: SocketAddr,
}

impl BoundListener {
    /// Binds an address and listens. With port 0, the system chooses a port. The port of a process
    /// that crashed is available again at once.
    pub fn bind(address: SocketAddr) -> Result<BoundListener, BindError> {
        let bind = || {
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
            // On Linux this lets old connections linger in TIME_WAIT; it does not let two listeners
            // share a port.
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
            let bound = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::Unsupported)?;
            Ok(BoundListener { socket, address: bound })
        };
        bind().map_err(|source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => BindError::AddressInUse(address),
            _ => BindError::Io { address, source },
        })
    }

    /// Returns the address, with the port that the system chose.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts to accept connections. Calls `deliver` for each one, on the accepting thread.
    /// `deliver` must not block for long: usually it sends the connection to the mailbox of its
    /// executor ([`Connection::executor`]).
    pub fn accept(
        self,
        admissions: Arc<Admissions>,
        deliver: impl FnMut(Connection) + Send + 'static,
    ) -> io::Result<Listener> {
        let shared = Arc::new(Shared { socket: self.socket, stopping: AtomicBool::new(false), admissions });
        let thread = critical::spawn(&format!("drey-accept-{}", self.address.port()), {
            let shared = Arc::clone(&shared);
            move || shared.accept_all(deliver)
        })?;
        Ok(Listener { shared, address: self.address, thread: Some(thread) })
    }
}

/// A running listener. Dropping it stops it, but keeps the connections that were delivered.
pub struct Listener {
    shared: Arc<Shared>,
    address: SocketAddr,
    thread: Option<thread::JoinHandle<()>>,
}

impl Listener {
    /// Returns the address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of open connections of all classes.
    pub fn open(&self) -> usize {
        self.shared.admissions.open_in_all()
    }

    /// Stops accepting, and releases the port.
    pub fn stop(self) {}
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        // Makes the pending `accept` return an error.
        let _ = self.shared.socket.shutdown(Shutdown::Both);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Listener").field("address", &self.address).finish_non_exhaustive()
    }
}

struct Shared {
    socket: Socket,
    stopping: AtomicBool,
    admissions: Arc<Admissions>,
}

impl Shared {
    fn accept_all(&self, mut deliver: impl FnMut(Connection)) {
        while !self.stopping.load(Ordering::Acquire) {
            let accepted = self.socket.accept().and_then(|(socket, peer)| {
                // A machine that fails does not close its connections.
                socket.set_tcp_keepalive(
                    &TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL),
                )?;
                #[cfg(target_os = "linux")]
                socket.set_tcp_user_timeout(Some(SEND_TIMEOUT))?;
                let socket = TcpStream::from(socket);
                // This is a TCP socket, so the peer has an address.
                let peer = peer.as_socket().ok_or(io::ErrorKind::Unsupported)?;
                let admission = self.admissions.arrive(&socket, peer)?;
                Ok(Connection { socket, peer, admission, admits_members: true })
            });
            match accepted {
                Ok(connection) => deliver(connection),
                Err(_) if self.stopping.load(Ordering::Acquire) => return,
                Err(error) => match error.raw_os_error() {
                    Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => {
                        tracing::warn!(%error, "cannot accept a connection: retrying");
                        thread::sleep(EXHAUSTED_PAUSE);
                    }
                    // The socket itself is unusable: no later call can succeed.
                    Some(libc::EBADF | libc::EINVAL | libc::ENOTSOCK) => {
                        critical::abort(format!("cannot accept connections any more ({error})"))
                    }
                    // An error of this one connection, or a signal.
                    _ => {}
                },
            }
        }
    }
}

/// An accepted connection on its way to an executor. Dropping it closes it.
#[derive(Debug)]
pub struct Connection {
    socket: TcpStream,
    peer: SocketAddr,
    admission: Admission,
    /// Whether it may speak the protocol of members.
    pub(crate) admits_members: bool,
}

impl Connection {
    /// Returns the address of the peer.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the connection's place among the open ones, which also has its class.
    pub fn admission(&self) -> Admission {
        self.admission.clone()
    }

    /// Returns the executor that the connection is assigned to.
    pub fn executor(&self) -> usize {
        self.admission.executor()
    }

    /// Converts the connection to a stream of the calling executor. It counts as open until the
    /// stream is dropped. Fails if the peer has already disconnected.
    pub fn into_stream(self) -> io::Result<runtime::TcpStream> {
        Ok(runtime::TcpStream::from_std(self.socket)?.attach(self.admission))
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Read, sync::mpsc};

    use socket2::SockRef;

    use super::*;
    use crate::net::admission::ConnectionLimits;

    fn loopback() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 0))
    }

    #[test]
    fn a_second_listener_on_the_port_is_refused_until_the_first_stops() {
        let bound = BoundListener::bind(loopback()).unwrap();
        let address = bound.address();
        let second = BoundListener::bind(address).unwrap_err();
        assert!(matches!(second, BindError::AddressInUse(refused) if refused == address), "{second}");
        let (sender, delivered) = mpsc::channel();
        let admissions = Admissions::new(ConnectionLimits { unidentified: 10, clients: 0, peers: 0 }, 1);
        let listener = bound.accept(admissions, move |connection| sender.send(connection).unwrap()).unwrap();
        assert!(matches!(BoundListener::bind(address), Err(BindError::AddressInUse(_))));
        // The server closes first, so that its port stays in TIME_WAIT; and it stops in the middle
        // of an accept.
        let mut client = TcpStream::connect(address).unwrap();
        let connection = delivered.recv().unwrap();
        #[cfg(target_os = "linux")]
        assert_eq!(SockRef::from(&connection.socket).tcp_user_timeout().unwrap(), Some(SEND_TIMEOUT));
        drop(connection);
        assert_eq!(client.read(&mut [0; 1]).unwrap(), 0);
        listener.stop();
        drop(client);
        BoundListener::bind(address).unwrap();
    }
}
