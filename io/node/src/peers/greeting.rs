//! Exchanges the handshakes on a link that this node has opened, and judges the answer.

use drey_core::NodeId;
use drey_core::system::fencing::FormerMember;
use drey_core::wire::handshake::{Demands, HandshakeError, Hello, Refusal, RefusalDuration};
use drey_core::wire::known_peers::Origin;
use futures_lite::AsyncWriteExt;

use super::dial::LinkError;
use super::handshake::{HANDSHAKE_TIMEOUT, ReadHello, read_hello, with_time_limit};
use super::key_proof::{self, End, KeyProof, Transcript};
use crate::files::identity::member_keys::Expected;
use crate::net::stream::Stream;
use crate::node::program::VERSION;
use crate::node::shared::Shared;

/// Sends `own` to the peer at `address`. Returns the answer if both ends accept the link.
pub(super) async fn greet(
    shared: &Shared,
    stream: &mut Stream,
    own: &Hello,
    relay_target: Option<NodeId>,
    address: &str,
) -> Result<ReadHello, LinkError> {
    let origin = Origin { dialed: true, authenticated: stream.is_authenticated() };
    let expected = shared.expected_key(own.to, stream);
    let Exchange { sent, answer, proof } = exchange(shared, stream, own, relay_target, expected).await?;
    let transcript = Transcript { hello: &sent, answer: &answer.bytes };
    let own_pin = proof.as_ref().and_then(|proof| proof.pins.get(&own.from.0));
    if own_pin.is_some_and(|pin| *pin != shared.member_keys.own.public()) {
        tracing::warn!(address, "a peer knows another key of this node, whose member-keys.json was lost or replaced");
    }
    heed_fence(shared, stream, own, &answer, address)?;
    let judged = shared.check_handshake(own, &answer.hello, origin);
    // Two members that lack each other's pins both refuse, until they have dialed.
    let awaits_dial =
        matches!(judged, Err(HandshakeError::Refused(Refusal { duration: RefusalDuration::UntilDialed, .. })));
    if let Some(proof) = &proof
        && (judged.is_ok() || (awaits_dial && expected == Expected::AnyKey))
    {
        shared.member_keys.pin(own.to, proof.key, &proof.pins, &shared.roster);
        shared.save_member_keys();
    }
    judged?;
    if answer.demands.challenge.is_some() {
        stream.write_all(&transcript.prove(End::Dialing, &shared.member_keys)).await?;
        stream.flush().await?;
    }
    Ok(answer)
}

/// Sends `own` to a former member, and heeds nothing in the answer but a fence.
pub(super) async fn ask_for_fence(
    shared: &Shared,
    stream: &mut Stream,
    own: &Hello,
    former: &FormerMember,
) -> Result<(), LinkError> {
    let stored_key = former.key.as_deref().and_then(|key| key.try_into().ok());
    let expected = match (shared.expected_key(former.id, stream), stored_key) {
        (Expected::Nothing, _) => Expected::Nothing,
        (_, Some(key)) => Expected::Key(key),
        (_, None) => return Ok(()),
    };
    let answer = exchange(shared, stream, own, None, expected).await?.answer;
    heed_fence(shared, stream, own, &answer, &former.address)
}

/// The two handshakes of a link.
struct Exchange {
    sent: Vec<u8>,
    answer: ReadHello,
    /// The proof that came with the answer.
    proof: Option<KeyProof>,
}

async fn exchange(
    shared: &Shared,
    stream: &mut Stream,
    own: &Hello,
    relay_target: Option<NodeId>,
    expected: Expected,
) -> Result<Exchange, LinkError> {
    let demands = Demands { relay_target, challenge: key_proof::challenge(stream)? };
    let sent = own.encode_demanding(VERSION, shared.cluster_id.announced(), demands);
    stream.write_all(&sent).await?;
    stream.flush().await?;
    let answer = with_time_limit(HANDSHAKE_TIMEOUT, read_hello(stream)).await?;
    let mut proof = None;
    // A refusal can stop this node, so even a refusal counts only with the proof.
    if expected != Expected::Nothing || answer.demands.challenge.is_some() {
        let transcript = Transcript { hello: &sent, answer: &answer.bytes };
        let read = with_time_limit(HANDSHAKE_TIMEOUT, transcript.read_proof(End::Accepting, stream)).await;
        let checked = read.and_then(|proof| check_key(proof, expected));
        proof = Some(checked.map_err(|why| not_the_member(&why, &answer.hello))?);
    }
    Ok(Exchange { sent, answer, proof })
}

/// Stops the node if an answer has a fence that concerns it. The link fails with any fence.
fn heed_fence(
    shared: &Shared,
    stream: &Stream,
    own: &Hello,
    answer: &ReadHello,
    address: &str,
) -> Result<(), LinkError> {
    if let Some(fence) = &answer.fence
        && answer.hello.cluster == own.cluster
        && (stream.is_authenticated() || !shared.trust.is_required())
    {
        shared.hear_fence(fence, address);
        return Err(format!("region {} was promoted by force", fence.region).into());
    }
    Ok(())
}

fn check_key(proof: KeyProof, expected: Expected) -> Result<KeyProof, String> {
    match expected {
        Expected::Key(key) if key != proof.key => Err("it has another key than the member. If the member has lost \
            its member-keys.json, remove it with `drey remove`, and let it join with an empty data directory"
            .to_owned()),
        Expected::Nothing | Expected::AnyKey | Expected::Key(_) => Ok(proof),
    }
}

fn not_the_member(why: &str, answer: &Hello) -> String {
    let claim = answer.refused.as_ref().map(|refusal| format!(". It says: {}", refusal.reason)).unwrap_or_default();
    format!("the program at this address is not known as the member: {why}{claim}")
}
