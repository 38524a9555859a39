//! Handshakes that a node must refuse. Simulated links only drop them, so this plays both ends of a
//! real connection: the node answers with a refusal, and the other end has to understand it.

use drey_core::system::PeerStatus;
use drey_core::wire::handshake::{HandshakeError, Hello, Refusal, RefusalDuration};
use drey_core::wire::known_peers::{KnownPeers, Origin};
use drey_core::{Incarnation, NodeId};

use super::{AUTHENTICATED, Links};

const DIALED: Origin = Origin { dialed: true, authenticated: false };
const OUTSIDER: Origin = Origin { dialed: false, authenticated: false };
/// A founding member, whose disk is not in the list of members.
const FOUNDER: PeerStatus = PeerStatus::Member(None);

/// The result of a check. An error says what the node did wrong.
type CheckResult = Result<(), String>;

impl Links {
    /// Checks that this node refuses each wrong handshake of a peer, and remembers nothing of it.
    pub fn check_refusals(&self, peer: NodeId, known: &KnownPeers) -> CheckResult {
        let Some(&incarnation) = known.incarnations.get(&peer) else { return Ok(()) };
        // Only in a later epoch can a peer be from an earlier one.
        let own = Hello { to: peer, epoch: self.own.epoch + 1, ..self.own.clone() };
        let right = Hello { from: peer, incarnation, to: own.from, ..own.clone() };
        let judge = |hello: &Hello, origin| {
            let mut after = known.clone();
            let verdict = after.judge(&own, FOUNDER, hello, origin);
            (verdict.is_ok(), after == *known)
        };
        if judge(&right, DIALED) != (true, true) {
            return Err(format!("it refuses {right:?}"));
        }
        let refusal = Refusal { reason: String::new(), duration: RefusalDuration::Temporary };
        let wrong = [
            (Hello { epoch: own.epoch - 1, ..right.clone() }, AUTHENTICATED),
            (Hello { epoch: own.epoch + 1, ..right.clone() }, AUTHENTICATED),
            (Hello { shard: right.shards, ..right.clone() }, AUTHENTICATED),
            (Hello { shards: 0, ..right.clone() }, AUTHENTICATED),
            (Hello { to: peer, ..right.clone() }, AUTHENTICATED),
            (Hello { from: own.from, ..right.clone() }, AUTHENTICATED),
            (Hello { from: NodeId(u64::MAX), ..right.clone() }, DIALED),
            (Hello { refused: Some(refusal), ..right.clone() }, AUTHENTICATED),
        ];
        if let Some((hello, _)) = wrong.iter().find(|(hello, origin)| judge(hello, *origin) != (false, true)) {
            return Err(format!("it accepts or remembers {hello:?}"));
        }
        // A node that claims to be a new member needs a proof, and an id of its own.
        for (from, origin) in [(NodeId(u64::MAX), OUTSIDER), (own.from, AUTHENTICATED)] {
            let hello = Hello { from, members: u64::MAX, ..right.clone() };
            if known.clone().judge(&own, PeerStatus::Unknown, &hello, origin).is_ok() {
                return Err(format!("it accepts the newcomer {hello:?}"));
            }
        }
        for duration in [RefusalDuration::Temporary, RefusalDuration::Permanent] {
            refuse(&right, &own, duration, &mut known.clone())?;
        }
        first_meeting(&own, &right)
    }
}

/// Two founding members without a secret dial each other for the first time. Each refuses the
/// other until it has learned at the other's address who lives there.
fn first_meeting(own: &Hello, peer: &Hello) -> CheckResult {
    let mut known = KnownPeers::default();
    let is_accepted = |known: &KnownPeers, hello: &Hello| {
        let mut copy = known.clone();
        copy.judge(own, FOUNDER, hello, OUTSIDER).is_ok()
    };
    let was_accepted = is_accepted(&known, peer);
    refuse(peer, own, RefusalDuration::UntilDialed, &mut known)?;
    let impostor = Hello { incarnation: Incarnation(peer.incarnation.0 ^ 1), ..peer.clone() };
    match (was_accepted, is_accepted(&known, peer), is_accepted(&known, &impostor)) {
        (false, true, false) => Ok(()),
        seen => Err(format!("it accepts (the peer at first, the peer later, an impostor): {seen:?}")),
    }
}

/// The peer refuses a node that has dialed it. The node must get the refusal as it was sent.
fn refuse(peer: &Hello, own: &Hello, duration: RefusalDuration, known: &mut KnownPeers) -> CheckResult {
    let refusal = Refusal { reason: "not now".to_owned(), duration };
    let answer = Hello::decode(&peer.refuse(own, refusal.clone()).encode());
    match answer.and_then(|answer| known.judge(own, FOUNDER, &answer, DIALED)) {
        Err(HandshakeError::Refused(received)) if received == refusal => Ok(()),
        verdict => Err(format!("it takes {refusal:?} for {verdict:?}")),
    }
}
