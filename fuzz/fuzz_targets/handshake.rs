//! Fuzzes how a node reads and judges the handshake of a peer.
//!
//! The checksum is no protection, because every sender can compute it. The input is therefore also
//! used as a handshake with correct magic, length and checksum.

#![no_main]

use std::collections::BTreeSet;

use drey_core::system::PeerStatus;
use drey_core::wire::handshake::{FIXED_BYTES, Hello, MAGIC, Refusal, RefusalDuration};
use drey_core::wire::known_peers::{KnownPeers, Origin};
use drey_core::{Incarnation, NodeId};
use libfuzzer_sys::fuzz_target;

const CHECKSUM_BYTES: usize = 4;
// Bits of a choice: which fields of the peer's handshake match the receiver, and the origin of the
// connection.
const SAME_CLUSTER: u16 = 1;
const SAME_EPOCH: u16 = 1 << 1;
const ADDRESSED_TO_US: u16 = 1 << 2;
const TALKS: u16 = 1 << 3;
const ANSWERED: u16 = 1 << 4;
const DIALED: u16 = 1 << 5;
const AUTHENTICATED: u16 = 1 << 6;
const PEER_STATUS_AT: u16 = 7;

fuzz_target!(|data: &[u8]| {
    read(data);
    let mut rest = data;
    let Some(own) = next_hello(&mut rest) else { return };
    let mut known = KnownPeers::default();
    let mut answered = BTreeSet::new();
    while let Some((choices, behind)) = rest.split_first_chunk() {
        rest = behind;
        let Some(hello) = next_hello(&mut rest) else { continue };
        judge(&mut known, &mut answered, &own, u16::from_le_bytes(*choices), hello);
    }
});

/// Reads a handshake as from a socket: the fixed part first, which contains the total length.
fn read(bytes: &[u8]) -> Option<Hello> {
    let length = Hello::length(bytes.first_chunk::<FIXED_BYTES>()?).ok()?;
    let bytes = bytes.get(..length)?;
    let hello = Hello::decode(bytes).ok()?;
    let version = Hello::version(bytes).unwrap_or_default();
    assert!(version.bytes().all(|byte| byte.is_ascii_graphic()), "a version is printable");
    Some(hello)
}

/// Takes a handshake from the front of the input, and corrects its magic, length and checksum.
fn next_hello(rest: &mut &[u8]) -> Option<Hello> {
    let mut fixed = [0; FIXED_BYTES];
    let taken = rest.len().min(FIXED_BYTES - MAGIC.len());
    fixed[..MAGIC.len()].copy_from_slice(MAGIC);
    fixed[MAGIC.len()..MAGIC.len() + taken].copy_from_slice(&rest[..taken]);
    *rest = &rest[taken..];
    let text = Hello::length(&fixed).ok()?.checked_sub(FIXED_BYTES + CHECKSUM_BYTES)?;
    let (text, behind) = rest.split_at_checked(text)?;
    *rest = behind;
    let mut bytes = [&fixed, text].concat();
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    let hello = read(&bytes)?;
    // The first encoding may shorten texts.
    let written = Hello::decode(&hello.encode()).expect("a decoded handshake can be encoded");
    assert_eq!(Hello::decode(&written.encode()).as_ref(), Ok(&written), "an encoded handshake is decoded unchanged");
    Some(hello)
}

/// Judges a peer, and checks what the node remembers about it.
fn judge(
    known: &mut KnownPeers,
    answered: &mut BTreeSet<(NodeId, Incarnation)>,
    own: &Hello,
    choices: u16,
    mut hello: Hello,
) {
    let chosen = |bit| choices & bit != 0;
    if chosen(SAME_CLUSTER) {
        hello.cluster = own.cluster;
    }
    if chosen(SAME_EPOCH) {
        hello.epoch = own.epoch;
    }
    if chosen(ADDRESSED_TO_US) {
        hello.to = own.from;
    }
    if chosen(TALKS) {
        hello.refused = None;
    }
    let peer_status = match choices >> PEER_STATUS_AT & 3 {
        0 => PeerStatus::Member(None),
        1 => PeerStatus::Member(Some(Incarnation(u64::from(choices >> (PEER_STATUS_AT + 2))))),
        2 => PeerStatus::Removed,
        _ => PeerStatus::Unknown,
    };
    let origin = Origin { dialed: chosen(DIALED), authenticated: chosen(AUTHENTICATED) };
    if chosen(ANSWERED) {
        answered.insert((hello.from, hello.incarnation));
        // Earlier, this peer refused the node, which had dialed it.
        let refusal = Refusal { reason: String::new(), duration: RefusalDuration::UntilDialed };
        let refused = hello.refuse(&Hello { to: hello.from, from: own.from, ..own.clone() }, refusal);
        let dialed = Origin { dialed: true, authenticated: false };
        let _ = known.judge(&Hello { to: hello.from, ..own.clone() }, PeerStatus::Member(None), &refused, dialed);
    }

    let is_proven = origin.dialed || origin.authenticated || answered.contains(&(hello.from, hello.incarnation));
    // The node dials the member that it wants to reach.
    let own = &Hello { to: if origin.dialed { hello.from } else { own.to }, ..own.clone() };
    let before = known.incarnations.clone();
    let judged = known.judge(own, peer_status, &hello, origin);
    assert_eq!(judged == Ok(true), before != known.incarnations, "exactly the accepted new peers are remembered");
    if let Ok(is_new) = judged {
        assert_eq!((hello.cluster, hello.epoch, hello.to), (own.cluster, own.epoch, own.from), "a foreign peer");
        assert!(hello.refused.is_none() && hello.from != own.from && peer_status != PeerStatus::Removed);
        assert!(is_proven || !is_new, "an unproven peer takes the place of a member");
        assert_eq!(known.judge(own, peer_status, &hello, origin), Ok(false), "the peer is known now");
    }
}
