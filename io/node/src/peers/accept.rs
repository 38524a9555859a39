//! Judges the handshake of a link that a peer has opened, and serves that link.

use std::rc::Rc;

use drey_core::NodeId;
use drey_core::system::PeerStatus;
use drey_core::wire::fence::Fence;
use drey_core::wire::handshake::{Demands, HandshakeError, Hello, Refusal, RefusalDuration};
use drey_core::wire::known_peers::Origin;
use futures_lite::AsyncWriteExt;

use super::frames::read_frames;
use super::handshake::{HANDSHAKE_TIMEOUT, ReadHello, read_hello, with_time_limit};
use super::key_proof::{self, End, Transcript};
use super::relay;
use crate::files::identity::member_keys::Expected;
use crate::net::admission::{Admission, ConnectionClass};
use crate::net::stream::Stream;
use crate::node::program::VERSION;
use crate::node::shared::Shared;
use crate::runtime;
use crate::shard::handle::ShardHandle;
use crate::threads::notify::Notify;

/// Serves a link that a peer opened, until it breaks.
pub(crate) async fn receive(handle: Rc<ShardHandle>, stream: Stream, admission: Admission) {
    let from = stream.peer();
    if let Err(error) = serve(&handle, stream, &admission).await {
        tracing::info!(%from, error, "a peer disconnected");
    }
}

async fn serve(handle: &ShardHandle, mut stream: Stream, admission: &Admission) -> Result<(), String> {
    let shared = &handle.node.shared;
    let ReadHello { hello, id, demands, bytes, .. } =
        with_time_limit(HANDSHAKE_TIMEOUT, read_hello(&mut stream)).await?;
    let own = shared.hello(hello.from, handle.shard);
    let origin = Origin { dialed: false, authenticated: stream.is_authenticated() };
    let expected = shared.expected_key(hello.from, &stream);
    let judged = check_admission(shared, hello.from, &stream)
        .and_then(|()| shared.check_handshake(&own, &hello, origin))
        .and_then(|()| check_can_prove(expected, hello.from, demands))
        .and_then(|()| shared.refuse_copy(&hello))
        .and_then(|()| {
            admission.admit(ConnectionClass::Peer).map_err(|error| HandshakeError::Mismatch(error.to_string()))
        });
    let challenge = if demands.challenge.is_some() { key_proof::challenge(&stream)? } else { None };
    let answer = answer(shared, &own, &hello, &judged, Demands { challenge, ..Demands::default() });
    let transcript = Transcript { hello: &bytes, answer: &answer };
    let proof = demands.challenge.map(|_| transcript.prove(End::Accepting, &shared.member_keys)).unwrap_or_default();
    stream.write_all(&[&answer[..], &proof].concat()).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;
    match judged {
        // This is a usual step of a join. The peer connects again once this node has dialed it.
        Err(HandshakeError::Unverified(_)) => return Ok(()),
        judged => judged.map_err(|error| error.to_string())?,
    }
    if challenge.is_some() {
        let proof = with_time_limit(HANDSHAKE_TIMEOUT, transcript.read_proof(End::Dialing, &mut stream)).await?;
        if matches!(expected, Expected::Key(key) if key != proof.key) {
            return Err(format!("it claims to be node {}, but lacks the key of that member", hello.from));
        }
        shared.member_keys.pin(hello.from, proof.key, &proof.pins, &shared.roster);
        shared.save_member_keys();
    }
    if !shared.awaited_founders.have_all_accepted() {
        // The peer may wait for the founders as well, so it has got its answer.
        return Ok(());
    }
    shared.cluster_id.record_announced(hello.from, id, shared.roster.members().iter().count());
    shared.peer_addresses.report(hello.from, &hello.address);
    runtime::make_urgent();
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
    let served = async {
        match demands.relay_target {
            Some(target) => relay::serve(shared, stream, target).await,
            None => read_frames(handle, hello.from, format, stream).await,
        }
    };
    let outcome = futures_lite::future::or(served, stopped).await;
    handle.incoming_links.borrow_mut().retain(|(_, other)| !other.is(&stop));
    outcome
}

/// Returns the handshake that accepts or refuses a peer.
fn answer(
    shared: &Shared,
    own: &Hello,
    peer: &Hello,
    judged: &Result<(), HandshakeError>,
    demands: Demands,
) -> Vec<u8> {
    let Err(error) = judged else { return own.encode_demanding(VERSION, shared.cluster_id.announced(), demands) };
    let mut refusal = refusal(error);
    if refusal.duration == RefusalDuration::Permanent && peer.epoch < own.epoch {
        let (members, is_certain) = shared.roster.certain_members();
        if let Some(fence) = Fence::for_epoch(&members, peer.epoch) {
            return own.refuse(peer, refusal).encode_with_fence(&fence);
        }
        // Only the list of members tells whether the peer must be fenced.
        if !is_certain {
            refusal.duration = RefusalDuration::Temporary;
        }
    }
    own.refuse(peer, refusal).encode()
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

/// Refuses a peer whose certificate needs an admission. A member passes once this node has dialed it.
fn check_admission(shared: &Shared, peer: NodeId, stream: &Stream) -> Result<(), HandshakeError> {
    let Some(known) = &shared.trust.known_certificates else { return Ok(()) };
    let members = shared.roster.members();
    match stream.admission_name() {
        Some(name) if !known.may_link(&members, &name) => Err(match members.get(peer) {
            Some(_) => HandshakeError::Unverified(peer),
            None => HandshakeError::Mismatch(format!("the certificate {name:?} is not admitted: see `drey admit`")),
        }),
        _ => Ok(()),
    }
}

/// Refuses a peer that must prove its key, but cannot. Only a peer that sends a challenge answers one.
fn check_can_prove(expected: Expected, peer: NodeId, demands: Demands) -> Result<(), HandshakeError> {
    match expected {
        Expected::Nothing => Ok(()),
        Expected::Key(_) if demands.challenge.is_some() => Ok(()),
        Expected::Key(_) => Err(HandshakeError::Mismatch(format!("node {peer} must prove its member key"))),
        Expected::AnyKey => Err(HandshakeError::Unverified(peer)),
    }
}
