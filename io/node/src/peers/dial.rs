//! Connects to a peer, directly or through a [relay], and again when the link breaks. Core decides when:
//! see [`Redial`] and [`Route`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::{Duration, Instant};

use drey_core::format::FORMAT_WITH_RELAYS;
use drey_core::system::Member;
use drey_core::wire::address_rotation::AddressRotation;
use drey_core::wire::handshake::{HandshakeError, Refusal, RefusalDuration};
use drey_core::wire::redial::Redial;
use drey_core::wire::route::{RELAY_AFTER_MS, Route};
use drey_core::{Input, NodeId};
use drey_tls::Credentials;
use futures_lite::future;
use futures_rustls::{TlsConnector, TlsStream};

use super::address_updates::update_address;
use super::greeting::greet;
use super::handshake::{HANDSHAKE_TIMEOUT, ReadHello, with_time_limit};
use super::link::{CancelOnDrop, PeerLink};
use super::relay;
use crate::net::resolve::resolve;
use crate::net::stream::{Proof, Stream};
use crate::node::program::Program;
use crate::node::shared::Shared;
use crate::runtime::{self, TcpStream};
use crate::shard::handle::ShardHandle;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A node that joins opens its port only after it has become a member. Until then, a refusal is no fault.
const LISTENS_WITHIN: Duration = Duration::from_secs(5);
/// The longest time between two attempts through a relay. Most peers that are out of reach are simply down.
const RELAY_WAIT_MS_MAX: u64 = 8_000;

/// Connects to the peer, and reconnects when the link breaks.
pub(super) async fn dial(link: Rc<PeerLink>, handle: Rc<ShardHandle>) {
    let peer = &link.peer;
    let shared = &handle.node.shared;
    let is_refusing = Cell::new(false);
    let mut direct = Direct::new(&handle, peer, &is_refusing);
    let mut route = Route::default();
    let mut replacement = None;
    loop {
        let accepted = match replacement.take() {
            Some(accepted) => accepted,
            None => future::or(direct.connect(), connect_through_relay(&handle, peer, &mut route, &is_refusing)).await,
        };
        let _process = shared.note_process(peer.id, handle.shard, accepted.process);
        let _route = shared.routes.note(peer.id, handle.shard, accepted.relay, accepted.format >= FORMAT_WITH_RELAYS);
        let relay = accepted.relay.and_then(|relay| Some(shared.roster.members().get(relay)?.name.clone()));
        match relay {
            Some(relay) => tracing::warn!(peer = peer.name, relay, "connected to a peer only through another member"),
            None => tracing::info!(peer = peer.name, shard = handle.shard.0, "connected to a peer"),
        }
        direct.errors.clear();
        is_refusing.set(false);
        // It is enough if one shard reports the new address.
        let _update = (accepted.address != peer.address && handle.shard.0 == 0).then(|| {
            let handle = Rc::clone(&handle);
            let peer = peer.clone();
            let address = accepted.address.clone();
            CancelOnDrop(runtime::spawn_boxed(async move { update_address(&handle, &peer, &address).await }))
        });
        let hold_ms = accepted.relay.map(|_| route.relayed());
        let direct_again = async {
            let Some(hold_ms) = hold_ms else { return std::future::pending().await };
            runtime::sleep(Duration::from_millis(hold_ms)).await;
            // The peer is known to run, whatever its address answers.
            direct.redial = Redial::default();
            direct.connect().await
        };
        let up = Instant::now();
        let error = match link.send_on(accepted, &handle, direct_again).await {
            Ok(accepted) => {
                replacement = Some(accepted);
                continue;
            }
            Err(error) => error,
        };
        tracing::warn!(peer = peer.name, error, "lost the connection to a peer");
        drop((_process, _route, _update));
        handle.metrics.peer_traffic.count_failure(peer.id);
        let stood_ms = up.elapsed().as_millis() as u64;
        if hold_ms.is_none() {
            route.direct_link_broke(stood_ms);
        }
        runtime::sleep(Duration::from_millis(direct.redial.broke(stood_ms))).await;
    }
}

/// The attempts to connect to a peer's own addresses.
struct Direct<'a> {
    handle: &'a ShardHandle,
    peer: &'a Member,
    redial: Redial,
    rotation: AddressRotation,
    /// The last error that was logged for each address.
    errors: BTreeMap<String, String>,
    began: Instant,
    /// Whether the last attempt has reached the peer, which then refused the link. It would refuse a relayed one too.
    is_refusing: &'a Cell<bool>,
}

impl<'a> Direct<'a> {
    fn new(handle: &'a ShardHandle, peer: &'a Member, is_refusing: &'a Cell<bool>) -> Direct<'a> {
        let (redial, rotation, errors) = Default::default();
        Direct { handle, peer, redial, rotation, errors, began: Instant::now(), is_refusing }
    }

    /// Tries until it has a link.
    async fn connect(&mut self) -> AcceptedLink {
        let Direct { handle, peer, .. } = *self;
        loop {
            let others = handle.node.shared.peer_addresses.of(peer.id).await;
            let address = self.rotation.next(&peer.address, others.iter().map(String::as_str));
            let error = match connect(handle, peer, address, Way::Direct).await {
                Ok(accepted) => return accepted,
                Err(error) => error,
            };
            self.rotation.failed();
            self.is_refusing.set(error.is_answer && address == peer.address);
            let failed = self.redial.failed(error.refused);
            if failed.is_gone {
                handle.push(Input::PeerGone(peer.id));
            }
            let is_expected = error.is_temporary || error.refused && self.began.elapsed() < LISTENS_WITHIN;
            // Each error is logged once, not at every attempt.
            if !is_expected && self.errors.get(address) != Some(&error.why) {
                tracing::warn!(peer = peer.name, address, error = error.why, "cannot connect to a peer");
                self.errors.insert(address.to_owned(), error.why);
            }
            handle.metrics.peer_traffic.count_failure(peer.id);
            runtime::sleep(Duration::from_millis(failed.wait_ms)).await;
        }
    }
}

/// Tries the other members as relays, until it has a link.
async fn connect_through_relay(
    handle: &ShardHandle,
    peer: &Member,
    route: &mut Route,
    is_refusing: &Cell<bool>,
) -> AcceptedLink {
    let shared = &handle.node.shared;
    let mut wait_ms = RELAY_AFTER_MS;
    loop {
        runtime::sleep(Duration::from_millis(wait_ms)).await;
        let relay = route.next_relay(&shared.routes.possible_relays(handle.shard));
        let members = shared.roster.members();
        let Some(relay) = relay.and_then(|relay| members.get(relay)).filter(|_| !is_refusing.get()) else { continue };
        let began = Instant::now();
        match connect(handle, peer, &peer.address, Way::Through(relay)).await {
            Ok(relayed) => {
                // The peer may just have started, between two direct attempts.
                let direct =
                    async { connect(handle, peer, &peer.address, Way::Direct).await.map_err(|error| error.why) };
                let patience = Duration::from_millis(RELAY_AFTER_MS) + began.elapsed();
                return with_time_limit(patience, direct).await.unwrap_or(relayed);
            }
            Err(error) => tracing::debug!(peer = peer.name, relay = relay.name, error = error.why, "no relayed link"),
        }
        wait_ms = (wait_ms * 3 / 2).min(RELAY_WAIT_MS_MAX);
    }
}

/// Why there is no link.
pub(super) struct LinkError {
    why: String,
    /// No process listens at the address.
    refused: bool,
    /// The error is part of a normal start, and not worth a warning.
    is_temporary: bool,
    /// The peer has answered the handshake.
    is_answer: bool,
}

impl From<String> for LinkError {
    fn from(why: String) -> LinkError {
        LinkError { why, refused: false, is_temporary: false, is_answer: false }
    }
}

impl From<std::io::Error> for LinkError {
    fn from(error: std::io::Error) -> LinkError {
        let refused = error.kind() == ErrorKind::ConnectionRefused;
        LinkError { why: error.to_string(), refused, is_temporary: false, is_answer: false }
    }
}

impl From<HandshakeError> for LinkError {
    fn from(error: HandshakeError) -> LinkError {
        let is_temporary =
            matches!(error, HandshakeError::Refused(Refusal { duration: RefusalDuration::UntilDialed, .. }));
        LinkError { why: error.to_string(), refused: false, is_temporary, is_answer: true }
    }
}

/// A link that a peer has accepted.
pub(super) struct AcceptedLink {
    pub stream: Stream,
    pub number: u64,
    pub format: u16,
    process: u64,
    address: String,
    relay: Option<NodeId>,
}

/// How a connection reaches its peer, and what it is for.
#[derive(Clone, Copy)]
pub(super) enum Way<'a> {
    Direct,
    Through(&'a Member),
    /// The peer is asked to relay the connection to this member.
    ToRelayFor(NodeId),
}

pub(super) async fn connect(
    handle: &ShardHandle,
    peer: &Member,
    address: &str,
    way: Way<'_>,
) -> Result<AcceptedLink, LinkError> {
    let shared = &handle.node.shared;
    let (relay, relay_target) = match way {
        Way::Direct => (None, None),
        Way::Through(relay) => (Some(relay), None),
        Way::ToRelayFor(target) => (None, Some(target)),
    };
    let connect_plain = async || match relay {
        Some(relay) => Box::pin(relay::open(handle, relay, peer.id)).await,
        None => Ok(connect_to_any(address).await?),
    };
    let mut stream = open(shared, address, connect_plain).await?;
    // The peer may not have admitted this node either, and then accepts it only after it has dialed it.
    note_certificate(shared, peer.id, &stream, false);
    let own = shared.hello(peer.id, handle.shard);
    let ReadHello { hello: answer, version, id, .. } = greet(shared, &mut stream, &own, relay_target, address).await?;
    note_certificate(shared, peer.id, &stream, true);
    shared.awaited_founders.accepted_by(peer.id);
    if !shared.awaited_founders.have_all_accepted() {
        return Err(LinkError {
            why: "other founders have not answered".to_owned(),
            refused: false,
            is_temporary: true,
            is_answer: true,
        });
    }
    shared.cluster_id.record_announced(peer.id, id, shared.roster.members().iter().count());
    shared.note_program(peer.id, Program { version: version.unwrap_or_default(), format: answer.format });
    Ok(AcceptedLink {
        stream,
        number: own.link,
        format: own.common_format(&answer),
        process: answer.process,
        address: address.to_owned(),
        relay: relay.map(|relay| relay.id),
    })
}

fn note_certificate(shared: &Shared, peer: NodeId, dialed: &Stream, is_linked: bool) {
    if let Some(known) = &shared.trust.known_certificates
        && let Some(name) = dialed.admission_name()
    {
        known.meet(peer, name, is_linked);
    }
}

/// Opens a link to a peer only for the handshakes. Returns whether the peer has accepted it.
pub(crate) async fn exchange_handshakes(handle: &ShardHandle, peer: &Member) -> bool {
    let others = handle.node.shared.peer_addresses.of(peer.id).await;
    for address in std::iter::once(&peer.address).chain(&others) {
        if connect(handle, peer, address, Way::Direct).await.is_ok() {
            return true;
        }
    }
    false
}

/// Connects with TLS if this node has credentials. If the peer does not use TLS, and this is
/// allowed, connects without it.
pub(super) async fn open(
    shared: &Shared,
    address: &str,
    connect_plain: impl AsyncFn() -> Result<TcpStream, LinkError>,
) -> Result<Stream, LinkError> {
    let plain = connect_plain().await?;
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
    match future::or(connecting, timeout).await {
        Err(error) if !shared.trust.is_required() && drey_tls::is_without_tls(&error) => {
            tracing::warn!(address, "connecting without TLS: this peer has no cluster secret or certificate");
            Ok(Stream::Plain(connect_plain().await?))
        }
        connected => {
            Ok(connected.map_err(|error| std::io::Error::new(error.kind(), credentials.explain_handshake(&error)))?)
        }
    }
}

/// Connects to the first address of a name that accepts. A name can have several, as `localhost`
/// often does.
pub(super) async fn connect_to_any(name: &str) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::from(std::io::ErrorKind::NotFound);
    for address in resolve(name).await? {
        match runtime::connect(address, CONNECT_TIMEOUT).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}
