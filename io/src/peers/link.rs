//! Links to peers. Each shard connects to each peer, and sends messages on this link. It receives
//! messages on the links that the peers open.
//!
//! A link sends one frame per turn. If no request waits for any message in it, the frame waits a
//! moment for those of later turns. Messages are dropped while there is no link, or while too many
//! wait for a slow one. Core decides when ([`Outbox`]), and when to connect again ([`Redial`]).

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use drey_core::NodeId;
use drey_core::internal::sorted::SortedMap;
use drey_core::internal::{Envelope, Input};
use drey_core::system::Member;
use drey_core::wire::Notice;
use drey_core::wire::address_rotation::AddressRotation;
use drey_core::wire::handshake::{
    AnnouncedId, FIXED_BYTES, HandshakeError, Hello, PeerStatus, Refusal, RefusalDuration,
};
use drey_core::wire::known_peers::Origin;
use drey_core::wire::outbox::{Outbox, SendError};
use drey_core::wire::redial::Redial;
use drey_tls::Credentials;
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use futures_rustls::{TlsConnector, TlsStream};

use super::address_updates::update_address;
use super::frames::read_frames;
use crate::metrics::peer_traffic::ShardTraffic;
use crate::net::admission::{Admission, ConnectionClass};
use crate::net::resolve::resolve;
use crate::net::stream::{Proof, Stream};
use crate::node::program::{Program, VERSION};
use crate::node::shared::Shared;
use crate::runtime::{self, TaskHandle, TcpStream};
use crate::shard::handle::ShardHandle;
use crate::threads::notify::Notify;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest wait of a message with [`Urgency::Soon`].
const SOON: Duration = Duration::from_millis(1);

/// When a message must leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Soon,
    Now,
}

/// The sending side of a link.
pub(crate) struct PeerLink {
    outbox: RefCell<Outbox>,
    /// The highest urgency of a message in the outbox.
    urgency: Cell<Urgency>,
    wake: Notify,
    peer: Member,
    dialing: RefCell<Option<TaskHandle>>,
}

impl PeerLink {
    /// Connects to a peer, and reconnects for as long as the executor runs.
    pub(crate) fn start(handle: Rc<ShardHandle>, peer: Member) -> Rc<PeerLink> {
        let (outbox, wake, dialing) = Default::default();
        let link = Rc::new(PeerLink { outbox, urgency: Cell::new(Urgency::Soon), wake, peer, dialing });
        let dialing = runtime::spawn(dial(Rc::clone(&link), handle));
        *link.dialing.borrow_mut() = Some(dialing);
        link
    }

    /// Returns the address of the peer.
    pub(crate) fn address(&self) -> &str {
        &self.peer.address
    }

    /// Closes the link for good.
    pub(crate) fn end(&self, handle: &ShardHandle) {
        if let Some(dialing) = self.dialing.take() {
            dialing.cancel();
        }
        if self.outbox.borrow().is_up() {
            self.outbox.borrow_mut().down();
            handle.push(Input::PeerDown(self.peer.id));
        }
    }

    /// Adds a message to the frame of this turn. Returns whether there was a link with room for it.
    pub(crate) fn send(&self, envelope: &Envelope, urgency: Urgency, shared: &Shared) -> bool {
        let sent = self.outbox.borrow_mut().add(envelope).map(drop);
        self.note_sent(sent, urgency, shared)
    }

    /// Like [`PeerLink::send`], for a forwarded write.
    pub(crate) fn forward(&self, envelope: Envelope, shared: &Shared) {
        let sent = self.outbox.borrow_mut().add_owned(envelope);
        self.note_sent(sent, Urgency::Now, shared);
    }

    /// Like [`PeerLink::send`], for a notice.
    pub(crate) fn send_notice(&self, notice: &Notice, shared: &Shared) -> bool {
        let sent = self.outbox.borrow_mut().push_notice(notice);
        self.note_sent(sent, Urgency::Now, shared)
    }

    fn note_sent(&self, sent: Result<(), SendError>, urgency: Urgency, shared: &Shared) -> bool {
        self.urgency.set(self.urgency.get().max(urgency));
        if sent == Err(SendError::Full) {
            shared.link_refused.fetch_add(1, Ordering::Relaxed);
        }
        sent.is_ok()
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outbox.borrow().waiting_bytes()
    }

    /// Sends the frame of the turn that has ended.
    pub(crate) fn flush(&self, shared: &Shared) {
        let waiting_bytes = self.waiting_bytes();
        if waiting_bytes > 0 {
            shared.link_bytes.store(waiting_bytes as u64, Ordering::Relaxed);
            self.wake.notify();
        }
    }
}

/// A node that joins opens its port only after it has become a member. Until then, a refusal is no fault.
const LISTENS_WITHIN: Duration = Duration::from_secs(5);

/// Connects to the peer, and reconnects when the link breaks.
async fn dial(link: Rc<PeerLink>, handle: Rc<ShardHandle>) {
    let peer = &link.peer;
    let id = peer.id;
    let mut redial = Redial::default();
    let mut rotation = AddressRotation::default();
    // The last error that was logged for each address.
    let mut errors = SortedMap::new();
    let began = Instant::now();
    loop {
        let others = handle.node.shared.peer_addresses.of(id).await;
        let address = rotation.next(&peer.address, others.iter().map(String::as_str));
        let wait_ms = match connect(&handle, peer, address).await {
            Ok(AcceptedLink { stream, number, format, process }) => {
                let _process = handle.node.shared.note_process(id, handle.shard, process);
                tracing::info!(peer = peer.name, shard = handle.shard.0, "connected to a peer");
                errors.clear();
                // It is enough if one shard reports the new address.
                let _update = (address != peer.address && handle.shard.0 == 0).then(|| {
                    let (handle, peer, address) = (Rc::clone(&handle), peer.clone(), address.to_owned());
                    CancelOnDrop(runtime::spawn_boxed(async move { update_address(&handle, &peer, &address).await }))
                });
                link.outbox.borrow_mut().up(number, format);
                handle.push(Input::PeerUp(id, format));
                let up = Instant::now();
                let error = send_frames(&link, stream, &handle.metrics.peer_traffic).await;
                link.outbox.borrow_mut().down();
                handle.round_trips.lost(id);
                handle.push(Input::PeerDown(id));
                tracing::warn!(peer = peer.name, error, "lost the connection to a peer");
                redial.broke(up.elapsed().as_millis() as u64)
            }
            Err(error) => {
                rotation.failed();
                let failed = redial.failed(error.refused);
                if failed.is_gone {
                    handle.push(Input::PeerGone(id));
                }
                let is_expected = error.is_temporary || error.refused && began.elapsed() < LISTENS_WITHIN;
                // Each error is logged once, not at every attempt.
                if !is_expected && errors.get(address) != Some(&error.why) {
                    tracing::warn!(peer = peer.name, address, error = error.why, "cannot connect to a peer");
                    errors.insert(address.to_owned(), error.why);
                }
                failed.wait_ms
            }
        };
        handle.metrics.peer_traffic.count_failure(id);
        runtime::sleep(Duration::from_millis(wait_ms)).await;
    }
}

/// Why there is no link.
struct LinkError {
    why: String,
    /// No process listens at the address.
    refused: bool,
    /// The error is part of a normal start, and not worth a warning.
    is_temporary: bool,
}

impl From<String> for LinkError {
    fn from(why: String) -> LinkError {
        LinkError { why, refused: false, is_temporary: false }
    }
}

impl From<std::io::Error> for LinkError {
    fn from(error: std::io::Error) -> LinkError {
        let refused = error.kind() == ErrorKind::ConnectionRefused;
        LinkError { why: error.to_string(), refused, is_temporary: false }
    }
}

impl From<HandshakeError> for LinkError {
    fn from(error: HandshakeError) -> LinkError {
        let is_temporary =
            matches!(error, HandshakeError::Refused(Refusal { duration: RefusalDuration::UntilDialed, .. }));
        LinkError { why: error.to_string(), refused: false, is_temporary }
    }
}

/// A link that a peer has accepted.
struct AcceptedLink {
    stream: Stream,
    number: u64,
    format: u16,
    process: u64,
}

async fn connect(handle: &ShardHandle, peer: &Member, address: &str) -> Result<AcceptedLink, LinkError> {
    let shared = &handle.node.shared;
    let mut stream = open(shared, address).await?;
    // The peer may require an admission too, and then accepts this node only after it has dialed it.
    note_certificate(shared, peer.id, &stream, false);
    let own = shared.hello(peer.id, handle.shard);
    stream.write_all(&own.encode_announcing(VERSION, shared.cluster_id.announced())).await?;
    stream.flush().await?;
    let (answer, version, id) = with_time_limit(HANDSHAKE_TIMEOUT, read_hello(&mut stream)).await?;
    shared.check_handshake(&own, &answer, Origin { dialed: true, authenticated: stream.is_authenticated() })?;
    note_certificate(shared, peer.id, &stream, true);
    shared.awaited_founders.accepted_by(peer.id);
    if !shared.awaited_founders.have_all_accepted() {
        return Err(LinkError {
            why: "other founders have not answered".to_owned(),
            refused: false,
            is_temporary: true,
        });
    }
    shared.cluster_id.record_announced(peer.id, id, shared.roster.members().iter().count());
    shared.note_program(peer.id, Program { version: version.unwrap_or_default(), format: answer.format });
    Ok(AcceptedLink { stream, number: own.link, format: own.common_format(&answer), process: answer.process })
}

fn note_certificate(shared: &Shared, peer: NodeId, dialed: &Stream, is_linked: bool) {
    if let Some(known) = &shared.trust.known_certificates
        && let Some(name) = dialed.admission_name()
    {
        known.meet(peer, name, is_linked);
    }
}

/// Refuses a peer whose certificate needs an admission. A member passes once this node has dialed it.
fn check_admission(shared: &Shared, peer: NodeId, stream: &Stream) -> Result<(), HandshakeError> {
    let Some(known) = &shared.trust.known_certificates else { return Ok(()) };
    let members = shared.roster.members();
    match stream.admission_name() {
        Some(name) if !known.admits(&members, &name) => Err(match members.get(peer) {
            Some(_) => HandshakeError::Unverified(peer),
            None => HandshakeError::Mismatch(format!("the certificate {name:?} is not admitted: see `drey admit`")),
        }),
        _ => Ok(()),
    }
}

/// Opens a link to a peer only for the handshakes. Returns whether the peer has accepted it.
pub(crate) async fn exchange_handshakes(handle: &ShardHandle, peer: &Member) -> bool {
    let others = handle.node.shared.peer_addresses.of(peer.id).await;
    for address in std::iter::once(&peer.address).chain(&others) {
        if connect(handle, peer, address).await.is_ok() {
            return true;
        }
    }
    false
}

/// Connects with TLS if this node has credentials. If the peer does not use TLS, and this is
/// allowed, connects without it.
async fn open(shared: &Shared, address: &str) -> std::io::Result<Stream> {
    let plain = connect_to_any(address).await?;
    let Some(credentials) = shared.trust.credentials() else { return Ok(Stream::Plain(plain)) };
    let (config, name) = credentials.peer(address).map_err(std::io::Error::other)?;
    let connecting = async {
        let proof = match &credentials {
            Credentials::Secret(_) => Proof::Secret,
            Credentials::Certificates(_) => Proof::NodeCertificate(address.into()),
        };
        let connected = TlsConnector::from(config).connect(name, plain).await;
        connected.map(|stream| Stream::Tls(Box::new(TlsStream::Client(stream)), proof))
    };
    let timeout = async {
        runtime::sleep(HANDSHAKE_TIMEOUT).await;
        Err(ErrorKind::TimedOut.into())
    };
    match futures_lite::future::or(connecting, timeout).await {
        Err(error) if !shared.trust.is_required() && drey_tls::is_without_tls(&error) => {
            tracing::warn!(address, "connecting without TLS: this peer has no cluster secret or certificate");
            Ok(Stream::Plain(connect_to_any(address).await?))
        }
        connected => {
            connected.map_err(|error| std::io::Error::new(error.kind(), credentials.explain_handshake(&error)))
        }
    }
}

/// Connects to the first address of a name that accepts. A name can have several, as `localhost`
/// often does.
async fn connect_to_any(name: &str) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::from(std::io::ErrorKind::NotFound);
    for address in resolve(name).await? {
        match runtime::connect(address, CONNECT_TIMEOUT).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Sends frames until the link breaks, and returns why it broke.
async fn send_frames(link: &PeerLink, stream: Stream, traffic: &ShardTraffic) -> String {
    let (mut read, mut write) = runtime::split(stream);
    let closed = Rc::new(Cell::new(false));
    // However this function ends, even if it is cancelled, this task must not keep the socket open.
    let _watcher = CancelOnDrop(runtime::spawn_boxed({
        // A peer sends nothing on this link, so a read only completes when the link is closed.
        let (closed, wake) = (Rc::clone(&closed), link.wake.clone());
        async move {
            let _ = read.read(&mut [0; 1]).await;
            closed.set(true);
            wake.notify();
        }
    }));
    let mut bytes = Vec::new();
    loop {
        link.wake.notified().await;
        let can_wait = || link.urgency.get() == Urgency::Soon && !closed.get();
        if can_wait() {
            let urgent = async {
                while can_wait() {
                    link.wake.notified().await;
                }
            };
            futures_lite::future::or(urgent, runtime::sleep(SOON)).await;
        }
        link.urgency.set(Urgency::Soon);
        link.wake.lower();
        if closed.get() {
            break "closed by the peer".to_owned();
        }
        link.outbox.borrow_mut().take(&mut bytes);
        traffic.sent_bytes.add(bytes.len() as u64);
        let written = async {
            write.write_all(&bytes).await?;
            write.flush().await
        };
        if let Err(error) = written.await {
            break error.to_string();
        }
        if link.outbox.borrow().has_fragments() {
            link.urgency.set(Urgency::Now);
            link.wake.notify();
            runtime::yield_now().await;
        }
    }
}

/// Cancels a task when this is dropped.
struct CancelOnDrop(TaskHandle);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Serves a link that a peer opened, until it breaks.
pub(crate) async fn receive(handle: Rc<ShardHandle>, stream: Stream, admission: Admission) {
    let from = stream.peer();
    if let Err(error) = serve(&handle, stream, &admission).await {
        tracing::info!(%from, error, "a peer disconnected");
    }
}

async fn serve(handle: &ShardHandle, mut stream: Stream, admission: &Admission) -> Result<(), String> {
    let shared = &handle.node.shared;
    let (hello, _, id) = with_time_limit(HANDSHAKE_TIMEOUT, read_hello(&mut stream)).await?;
    let own = shared.hello(hello.from, handle.shard);
    let origin = Origin { dialed: false, authenticated: stream.is_authenticated() };
    let judged = check_admission(shared, hello.from, &stream)
        .and_then(|()| shared.check_handshake(&own, &hello, origin))
        .and_then(|()| shared.refuse_copy(&hello))
        .and_then(|()| {
            admission.admit(ConnectionClass::Peer).map_err(|error| HandshakeError::Mismatch(error.to_string()))
        });
    let answer = match &judged {
        Ok(()) => own.clone(),
        Err(error) => own.refuse(&hello, refusal(error)),
    };
    stream
        .write_all(&answer.encode_announcing(VERSION, shared.cluster_id.announced()))
        .await
        .map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;
    match judged {
        // This is a usual step of a join. The peer connects again once this node has dialed it.
        Err(HandshakeError::Unverified(_)) => return Ok(()),
        judged => judged.map_err(|error| error.to_string())?,
    }
    if !shared.awaited_founders.have_all_accepted() {
        // The peer may wait for the founders as well, so it has got its answer.
        return Ok(());
    }
    shared.cluster_id.record_announced(hello.from, id, shared.roster.members().iter().count());
    shared.peer_addresses.report(hello.from, &hello.address);
    let (read, write) = runtime::split(stream);
    let stop = Notify::new();
    if shared.roster.peer_status(hello.from) == PeerStatus::Removed {
        // The peer was removed while the reply was on its way.
        stop.notify();
    }
    handle.incoming_links.borrow_mut().push((hello.from, stop.clone()));
    let stopped = async {
        stop.notified().await;
        Err("the peer is no longer a member".to_owned())
    };
    let format = own.common_format(&hello);
    let outcome = futures_lite::future::or(read_frames(handle, hello.from, format, read), stopped).await;
    handle.incoming_links.borrow_mut().retain(|(_, other)| !other.is(&stop));
    drop(write);
    outcome
}

/// Returns the refusal that a peer gets for an error.
fn refusal(error: &HandshakeError) -> Refusal {
    let duration = match error {
        HandshakeError::Removed(_) => RefusalDuration::Permanent,
        HandshakeError::Unverified(_) => RefusalDuration::UntilDialed,
        _ => RefusalDuration::Temporary,
    };
    Refusal { reason: error.to_string(), duration }
}

/// Reads a peer's handshake, and the version of its program.
async fn read_hello(stream: &mut Stream) -> Result<(Hello, Option<String>, AnnouncedId), String> {
    let mut fixed = [0; FIXED_BYTES];
    let read = stream.read_exact(&mut fixed).await;
    read.map_err(|error| stream.explain(&error))?;
    let length = Hello::length(&fixed).map_err(|error| error.to_string())?;
    let mut bytes = fixed.to_vec();
    bytes.resize(length, 0);
    stream.read_exact(&mut bytes[FIXED_BYTES..]).await.map_err(|error| error.to_string())?;
    let (hello, id) = Hello::decode_announced(&bytes).map_err(|error| error.to_string())?;
    Ok((hello, Hello::version(&bytes), id))
}

async fn with_time_limit<T>(limit: Duration, future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timeout = async {
        runtime::sleep(limit).await;
        Err("no reply in time".to_owned())
    };
    futures_lite::future::or(future, timeout).await
}
