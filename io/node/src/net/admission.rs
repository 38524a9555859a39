//! Admission of connections. Each connection has a class, and each class has its own limit.
//!
//! A new connection is *unidentified*. Its first bytes show whether it is a *client*, and its
//! handshake whether it is a *peer*. So clients cannot take the places of peers, however many there
//! are. When there are too many unidentified connections, the one that has been silent for longest
//! is closed. So a connection that sends data at once is always served. A client's pool may open
//! many connections before it uses one, so they can borrow the free places of clients.
//!
//! One identity must leave the last places of clients to the others. A connection that finds only these
//! is *deferred*: it is served as an unidentified one, until it has shown an identity that has room.

use std::collections::BTreeMap;
use std::{
    fmt, io,
    mem::MaybeUninit,
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use drey_core::operation::LimitStatus;
use socket2::SockRef;

use super::placement::Placement;

/// The class of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ConnectionClass {
    /// A connection that has sent nothing yet.
    Unidentified,
    /// A client, of any protocol.
    Client,
    /// A member of the cluster.
    Peer,
}

impl ConnectionClass {
    const ALL: [ConnectionClass; 3] = [ConnectionClass::Unidentified, ConnectionClass::Client, ConnectionClass::Peer];

    /// Returns the name of the class's limit in the status of a node.
    fn limit_name(self) -> &'static str {
        match self {
            ConnectionClass::Unidentified => "connections_unidentified",
            ConnectionClass::Client => "connections_clients",
            ConnectionClass::Peer => "connections_peers",
        }
    }
}

/// The maximum number of connections in each class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Connections that have sent nothing yet, without those in the places of clients. At least one.
    pub unidentified: usize,
    /// Connections of clients.
    pub clients: usize,
    /// Connections of peers.
    pub peers: usize,
}

impl ConnectionLimits {
    /// Returns the limit of all classes together.
    pub fn total(&self) -> usize {
        self.unidentified + self.clients + self.peers
    }
}

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooManyConnections {
    /// The limit for clients is reached.
    #[error("the node has {0} client connections, the maximum of --max-connections: close some, or ask another node")]
    Clients(usize),
    /// The limit for peers is reached.
    #[error("the node has {0} peer connections, the maximum")]
    Peers(usize),
}

/// How long unidentified connections may occupy all places although they have sent data. After
/// that, the executors do not respond, and the oldest connection is closed.
const IDENTIFY_WITHIN: Duration = Duration::from_secs(1);

/// The pause before accepting checks again for a free place.
const PLACE_PAUSE: Duration = Duration::from_micros(200);

/// How long a connection is not closed as silent, if its data may have been read but not examined yet.
const SPARED_FOR: Duration = Duration::from_millis(100);

/// Returns how many of so many places of clients one identity can take. A connection takes little, and
/// applications have many. So this is more than its share of the other budgets.
pub(crate) fn places_of_identity(places: usize) -> usize {
    places - places / 8
}

/// An unidentified connection.
#[derive(Debug)]
struct Silent {
    /// A second descriptor of the socket, which can shut it down.
    socket: TcpStream,
    spared_at: Option<Instant>,
    is_deferred: bool,
}

impl Silent {
    fn is_idle(&mut self) -> bool {
        if self.spared_at.is_some_and(|at| at.elapsed() < SPARED_FOR) {
            return false;
        }
        self.spared_at = has_data(&self.socket).then(Instant::now);
        self.spared_at.is_none()
    }
}

/// The open connections of a node.
#[derive(Debug)]
pub struct Admissions {
    limits: ConnectionLimits,
    open: [AtomicUsize; 3],
    refused: [AtomicU64; 3],
    pub(crate) placement: Placement,
    /// The unidentified connections, the oldest first.
    silent: Mutex<BTreeMap<u64, Silent>>,
    /// The number of the next connection, in the order of arrival.
    next: AtomicU64,
}

impl Admissions {
    /// Creates the admissions of a node without connections. New ones are spread over the
    /// executors.
    pub fn new(limits: ConnectionLimits, executors: usize) -> Arc<Admissions> {
        Arc::new(Admissions {
            limits,
            open: Default::default(),
            refused: Default::default(),
            placement: Placement::new(executors),
            silent: Mutex::default(),
            next: AtomicU64::new(0),
        })
    }

    fn silent(&self) -> MutexGuard<'_, BTreeMap<u64, Silent>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the present limit of a class.
    pub(crate) fn limit(&self, class: ConnectionClass) -> usize {
        let ConnectionLimits { unidentified, clients, peers } = self.limits;
        match class {
            // Each has two descriptors. It returns one when it becomes a client, so it never keeps
            // a client out.
            ConnectionClass::Unidentified => {
                unidentified.max(1) + clients.saturating_sub(self.open(ConnectionClass::Client)) / 2
            }
            ConnectionClass::Client => clients,
            ConnectionClass::Peer => peers,
        }
    }

    /// Returns whether clients have free places, but only those that one identity must leave to others.
    fn has_only_last_places(&self) -> bool {
        let places = self.limits.clients;
        (places_of_identity(places)..places).contains(&self.open(ConnectionClass::Client))
    }

    /// Returns the number of open connections of a class.
    pub fn open(&self, class: ConnectionClass) -> usize {
        self.open[class as usize].load(Ordering::Relaxed)
    }

    /// Returns the number of open connections of all classes.
    pub fn open_in_all(&self) -> usize {
        self.placement.connections()
    }

    /// Returns how many connections of a class were refused or closed because there were too many.
    pub fn refused(&self, class: ConnectionClass) -> u64 {
        self.refused[class as usize].load(Ordering::Relaxed)
    }

    /// Admits a connection that was just accepted, and assigns it to an executor.
    /// Blocks while there are too many unidentified connections.
    pub(crate) fn arrive(self: &Arc<Admissions>, socket: &TcpStream, peer: SocketAddr) -> io::Result<Admission> {
        let handle = socket.try_clone()?;
        self.make_room();
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let spared_at = self.has_only_last_places().then(Instant::now);
        self.silent().insert(number, Silent { socket: handle, spared_at, is_deferred: false });
        let executor = self.placement.place(number);
        self.open[ConnectionClass::Unidentified as usize].fetch_add(1, Ordering::Relaxed);
        let class = AtomicU8::new(ConnectionClass::Unidentified as u8);
        Ok(Admission(Arc::new(Slot { admissions: Arc::clone(self), number: number.into(), executor, peer, class })))
    }

    /// If there are too many unidentified connections, closes the one that has been silent for
    /// longest, and waits until its place is free. It keeps its descriptor until its executor
    /// notices.
    fn make_room(&self) {
        let deadline = Instant::now() + IDENTIFY_WITHIN;
        let mut has_closed = false;
        while self.open(ConnectionClass::Unidentified) >= self.limit(ConnectionClass::Unidentified) {
            let is_late = Instant::now() >= deadline;
            has_closed = has_closed || self.close_silent(is_late);
            if is_late {
                return;
            }
            // Meanwhile, new connections wait in the listener's backlog.
            thread::sleep(PLACE_PAUSE);
        }
    }

    /// Closes the oldest silent connection; with `any`, the oldest one even if it has sent data.
    /// Returns whether there was one.
    fn close_silent(&self, any: bool) -> bool {
        let closed = {
            let mut silent = self.silent();
            // Deferred connections may be logging in. They are closed only if they are the most.
            let closes_deferred = 2 * silent.values().filter(|silent| silent.is_deferred).count() > silent.len();
            let may_close = |silent: &mut Silent| any || (closes_deferred || !silent.is_deferred) && silent.is_idle();
            let oldest = silent.iter_mut().find_map(|(number, silent)| may_close(silent).then_some(*number));
            oldest.and_then(|number| silent.remove(&number))
        };
        let Some(Silent { socket: closed, is_deferred, .. }) = closed else { return false };
        self.refused[ConnectionClass::Unidentified as usize].fetch_add(1, Ordering::Relaxed);
        // Without an address, the peer has already disconnected.
        match closed.peer_addr() {
            Ok(peer) if is_deferred => tracing::warn!(%peer, "closed a connection: too many are waiting for admission"),
            Ok(peer) => {
                tracing::warn!(%peer, "closed a connection that sent nothing: too many are idle (--max-connections)")
            }
            Err(_) => {}
        }
        // The executor's pending read then returns the end of the stream. The connection may be
        // closed already.
        let _ = closed.shutdown(Shutdown::Both);
        true
    }

    /// Returns the limits and their use for the status of the node.
    pub(crate) fn status(&self) -> impl Iterator<Item = LimitStatus> {
        ConnectionClass::ALL.into_iter().map(|class| LimitStatus {
            name: class.limit_name(),
            used: self.open(class) as u64,
            max: self.limit(class) as u64,
            refused: self.refused(class),
        })
    }
}

/// Returns whether the socket has unread data. Data that was already read did not identify the
/// connection.
fn has_data(socket: &TcpStream) -> bool {
    let first = &mut [MaybeUninit::uninit()];
    SockRef::from(socket).recv_with_flags(first, libc::MSG_PEEK | libc::MSG_DONTWAIT).is_ok_and(|read| read > 0)
}

/// The place of a connection among the open ones. It becomes free when the last clone is dropped.
#[derive(Clone)]
pub struct Admission(Arc<Slot>);

struct Slot {
    admissions: Arc<Admissions>,
    number: AtomicU64,
    executor: usize,
    peer: SocketAddr,
    class: AtomicU8,
}

impl Admission {
    /// Returns the executor that the connection is assigned to.
    pub fn executor(&self) -> usize {
        self.0.executor
    }

    /// Marks the connection as active, for instance because a TLS handshake has begun. Older
    /// connections that are still silent are then closed first.
    pub fn mark_active(&self) {
        let Slot { admissions, number, .. } = &*self.0;
        let newest = admissions.next.fetch_add(1, Ordering::Relaxed);
        let mut silent = admissions.silent();
        if let Some(socket) = silent.remove(&number.swap(newest, Ordering::Relaxed)) {
            silent.insert(newest, socket);
        }
    }

    /// Defers the connection, if only the last places of clients are free. Returns whether it did.
    pub(crate) fn defer(&self) -> bool {
        let Slot { admissions, number, .. } = &*self.0;
        let is_deferred = admissions.has_only_last_places();
        if is_deferred && let Some(silent) = admissions.silent().get_mut(&number.load(Ordering::Relaxed)) {
            silent.spared_at = Some(Instant::now());
            silent.is_deferred = true;
        }
        is_deferred
    }

    /// Returns whether the connection is neither a client nor a peer yet.
    pub(crate) fn is_unidentified(&self) -> bool {
        self.0.class() == ConnectionClass::Unidentified
    }

    /// Sets the class of the connection: client or peer. If that class is full, the connection
    /// keeps its class, and the caller must close it.
    pub fn admit(&self, class: ConnectionClass) -> Result<(), TooManyConnections> {
        let Slot { admissions, peer, .. } = &*self.0;
        let was = self.0.class();
        if was == class {
            return Ok(());
        }
        let max = admissions.limit(class);
        if admissions.open[class as usize].fetch_add(1, Ordering::Relaxed) >= max {
            admissions.open[class as usize].fetch_sub(1, Ordering::Relaxed);
            admissions.refused[class as usize].fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%peer, ?class, max, "refused a connection: too many are open");
            return Err(if class == ConnectionClass::Peer {
                TooManyConnections::Peers(max)
            } else {
                TooManyConnections::Clients(max)
            });
        }
        self.0.class.store(class as u8, Ordering::Relaxed);
        self.0.leave(was);
        Ok(())
    }
}

impl Slot {
    fn class(&self) -> ConnectionClass {
        let number = self.class.load(Ordering::Relaxed);
        ConnectionClass::ALL.into_iter().find(|class| *class as u8 == number).unwrap_or(ConnectionClass::Unidentified)
    }

    fn leave(&self, class: ConnectionClass) {
        self.admissions.open[class as usize].fetch_sub(1, Ordering::Relaxed);
        if class == ConnectionClass::Unidentified {
            let silent = self.admissions.silent().remove(&self.number.load(Ordering::Relaxed));
            // The descriptor is closed after the lock is released.
            drop(silent);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.leave(self.class());
        self.admissions.placement.release(self.executor);
    }
}

impl fmt::Debug for Admission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Admission").field("peer", &self.0.peer).field("class", &self.0.class()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpListener,
    };

    use super::*;

    struct TestListener {
        listener: TcpListener,
        admissions: Arc<Admissions>,
    }

    impl TestListener {
        fn new(unidentified: usize, clients: usize, peers: usize, executors: usize) -> TestListener {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            TestListener {
                listener,
                admissions: Admissions::new(ConnectionLimits { unidentified, clients, peers }, executors),
            }
        }

        /// Returns the client's socket, the server's socket, and the admission.
        fn connect(&self) -> (TcpStream, TcpStream, Admission) {
            let client = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
            let (server, peer) = self.listener.accept().unwrap();
            let admission = self.admissions.arrive(&server, peer).unwrap();
            (client, server, admission)
        }
    }

    #[test]
    fn the_connection_that_is_silent_for_longest_is_closed_first() {
        let door = TestListener::new(2, 1, 9, 1);
        let (mut oldest, _server, _place) = door.connect();
        let (speaker, _server_2, place_2) = door.connect();
        place_2.admit(ConnectionClass::Client).unwrap();
        let (_third, _server_3, _place_3) = door.connect();
        speaker.set_nonblocking(true).unwrap();
        assert_eq!(door.admissions.refused(ConnectionClass::Unidentified), 0, "one has spoken, two are silent");
        let (_fourth, _server_4, _place_4) = door.connect();
        assert_eq!(oldest.read(&mut [0; 1]).unwrap(), 0, "it is closed");
        assert_eq!((&speaker).read(&mut [0; 1]).unwrap_err().kind(), io::ErrorKind::WouldBlock, "it is not");
        assert_eq!(door.admissions.refused(ConnectionClass::Unidentified), 1);
    }

    #[test]
    fn a_closed_connection_keeps_its_place_until_its_executor_has_noticed() {
        const NOTICED_AFTER: Duration = Duration::from_millis(200);
        let door = TestListener::new(1, 1, 9, 1);
        let (mut oldest, server, place) = door.connect();
        let began = Instant::now();
        thread::scope(|scope| {
            scope.spawn(move || {
                assert_eq!(oldest.read(&mut [0; 1]).unwrap(), 0, "it is closed");
                thread::sleep(NOTICED_AFTER);
                drop((server, place));
            });
            let _next = door.connect();
            assert!(began.elapsed() >= NOTICED_AFTER, "two are open");
        });
    }

    #[test]
    fn only_the_last_places_defer_a_connection() {
        let door = TestListener::new(2, 16, 9, 1);
        let admit = |_| {
            let (client, server, place) = door.connect();
            let is_deferred = place.defer();
            (is_deferred, place.admit(ConnectionClass::Client).is_ok(), client, server, place)
        };
        let connections: Vec<_> = (0..17).map(admit).collect();
        let outcomes: Vec<_> = connections.iter().map(|connection| (connection.0, connection.1)).collect();
        assert_eq!(outcomes, [vec![(false, true); 14], vec![(true, true); 2], vec![(false, false)]].concat());
    }

    #[test]
    fn a_silent_connection_is_closed_before_an_older_one_that_is_deferred() {
        let door = TestListener::new(2, 8, 9, 1);
        let clients: Vec<_> =
            (0..7).map(|_| door.connect()).map(|it| (it.2.admit(ConnectionClass::Client), it)).collect();
        assert!(clients.iter().all(|(admitted, _)| admitted.is_ok()));
        let (deferred, _server, place) = door.connect();
        assert!(place.defer());
        let (mut silent, _server_2, _place_2) = door.connect();
        thread::sleep(SPARED_FOR);
        let _next = door.connect();
        assert_eq!(silent.read(&mut [0; 1]).unwrap(), 0, "it is closed");
        deferred.set_nonblocking(true).unwrap();
        assert_eq!((&deferred).read(&mut [0; 1]).unwrap_err().kind(), io::ErrorKind::WouldBlock, "it is not");
    }

    #[test]
    fn a_connection_that_has_sent_data_is_not_closed() {
        let door = TestListener::new(2, 1, 9, 1);
        let (mut first, _server, _place) = door.connect();
        first.write_all(b"hello").unwrap();
        first.set_nonblocking(true).unwrap();
        let (mut second, _server_2, _place_2) = door.connect();
        let (_third, _server_3, _place_3) = door.connect();
        assert_eq!(second.read(&mut [0; 1]).unwrap(), 0, "it is silent, though not for longest");
        assert_eq!(first.read(&mut [0; 1]).unwrap_err().kind(), io::ErrorKind::WouldBlock, "it is open");
    }

    #[test]
    fn silent_connections_borrow_the_free_places_of_clients() {
        let door = TestListener::new(1, 4, 9, 1);
        let pool = [door.connect(), door.connect(), door.connect()];
        assert_eq!(door.admissions.refused(ConnectionClass::Unidentified), 0);
        pool.iter().for_each(|(.., place)| place.admit(ConnectionClass::Client).unwrap());
        assert_eq!(door.admissions.limit(ConnectionClass::Unidentified), 1);
    }

    #[test]
    fn clients_cannot_take_the_places_of_peers() {
        let door = TestListener::new(9, 1, 1, 1);
        let connections = [door.connect(), door.connect(), door.connect()];
        let admit = |index: usize, class| connections[index].2.admit(class);
        assert_eq!(admit(0, ConnectionClass::Client), Ok(()));
        assert_eq!(admit(0, ConnectionClass::Client), Ok(()), "it is one already");
        assert_eq!(admit(1, ConnectionClass::Client), Err(TooManyConnections::Clients(1)));
        assert_eq!(admit(1, ConnectionClass::Peer), Ok(()));
        assert_eq!(admit(2, ConnectionClass::Peer), Err(TooManyConnections::Peers(1)));
        let open = || ConnectionClass::ALL.map(|class| door.admissions.open(class));
        assert_eq!(open(), [1, 1, 1]);
        drop(connections);
        assert_eq!(open(), [0, 0, 0]);
        let (_client, _server, place) = door.connect();
        assert_eq!(place.admit(ConnectionClass::Client), Ok(()));
    }

    #[test]
    fn each_executor_keeps_its_share_when_connections_close() {
        let door = TestListener::new(9, 9, 9, 2);
        let mut connections: Vec<_> = (0..4).map(|_| door.connect()).collect();
        connections.retain(|(.., place)| place.executor() == 1);
        assert_eq!(connections.len(), 2);
        let next = [door.connect(), door.connect()];
        assert_eq!(next.each_ref().map(|(.., place)| place.executor()), [0, 0]);
    }
}
