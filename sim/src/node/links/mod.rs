//! A node's links to its peers. Handshakes and frames are real. All messages to a peer within a
//! tick are sent in one datagram.
//!
//! Every peer regularly sends a handshake, with a number that grows when its process restarts or
//! when it considers the link broken. A link is up as long as something arrives. Like a connection,
//! it ends with the process at its other end: each datagram names the process of the receiver that
//! it is for.
//!
//! A node may have moved to another address. Its peers then send to the old one, where nothing
//! listens, until one side finds the other.
//!
//! The acknowledgements of frames travel in the next datagram to their sender. [`ways`] has blocked and relayed links.

mod handshake_cache;
mod peer;
mod refusals;
mod ways;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use drey_core::format::{FORMAT_OLDEST, FORMAT_WITH_MOVES};
use drey_core::system::Members;
use drey_core::system::PeerStatus;
use drey_core::wire::address_rotation::AddressRotation;
use drey_core::wire::handshake::{FIXED_BYTES, HandshakeError, Hello};
use drey_core::wire::known_peers::{KnownPeers, Origin};
use drey_core::wire::outbox::{Outbox, SendError};
use drey_core::wire::redial::Redial;
use drey_core::wire::{Envelope, Notice, frame};
use drey_core::{ClusterId, Incarnation, NodeId};

use crate::clients::operator::{address_of, host_of_address, hosts_of};
use crate::timeline::MessageId;
use handshake_cache::HandshakeCache;
use peer::Peer;

/// The longest time without a datagram.
const HELLO_EVERY_MS: u64 = 200;
/// A link is down if nothing arrives for this long.
const SILENCE_MS_MAX: u64 = 900;
/// How long to wait for a peer that does not respond.
const CONNECT_MS_MAX: u64 = 2_000;
/// The time between two reports to the cluster that a member has moved.
const REPORT_MOVE_EVERY_MS: u64 = 1_000;
/// The approximate size of the handshake and the frame headers of each shard in a datagram.
const HEADERS_BYTES: usize = 256;
/// How many fragments of each shard a datagram can have.
const TAKES_PER_TICK_MAX: usize = 16;
/// The distance between the link numbers of two processes of a node.
const LINKS_PER_START: u64 = 1 << 20;
/// The distance between the link numbers of two peers. A peer that returns gets higher numbers.
const LINKS_PER_PEER: u64 = 1 << 10;

/// Simulated peers know the cluster secret.
const AUTHENTICATED: Origin = Origin { dialed: false, authenticated: true };

/// The content of a peer's datagram.
#[derive(Debug, Default)]
pub struct Received {
    /// The old link is down, or was replaced.
    pub down: bool,
    /// A new link is up.
    pub up: bool,
    /// The format of the link.
    pub format: u16,
    /// Whether one of its ends runs an older version.
    pub is_of_older: bool,
    /// The frames that arrived in order.
    pub frames: Vec<ReceivedFrame>,
    /// The number of frames that arrived late or twice.
    pub late: u64,
    /// The number of rejected handshakes.
    pub refused: u64,
}

/// A frame that arrived in order.
#[derive(Debug)]
pub struct ReceivedFrame {
    /// The shard that sent it.
    pub shard: u32,
    /// The whole frame.
    pub bytes: Bytes,
    /// Its content.
    pub envelopes: Vec<Envelope>,
}

/// The acknowledgement of the frames of one shard's link, up to a sequence number.
#[derive(Clone, Copy)]
struct Ack {
    shard: u32,
    link: u64,
    sequence: u64,
}

/// The links of a process.
pub struct Links {
    own: Hello,
    start: u64,
    /// The members, once the state of the system group has named them.
    members: Option<Arc<Members>>,
    peers: BTreeMap<NodeId, Peer>,
    handshakes: HandshakeCache,
    /// The addresses of the other nodes when this process started, as the operator configured them.
    configured_addresses: Vec<String>,
    /// The number of peers that this process has ever had.
    added: u64,
    /// A buffer for the bytes of messages that are dropped.
    lost: Vec<u8>,
    /// A buffer for outgoing frames.
    frames: Vec<u8>,
    outbox_bytes_max: usize,
    /// When the links were last checked for acknowledgements.
    checked_ms: u64,
    /// The number of messages that were dropped because a queue was full.
    pub dropped_full: u64,
}

impl Links {
    /// Creates the links of the node's `start`th process. It has this number of shards, and
    /// supports this format.
    pub fn new(
        (cluster, epoch, node, incarnation): (ClusterId, u64, NodeId, Incarnation),
        members: &[(NodeId, usize)],
        (shards, format): (u32, u16),
        (start, address, configured_addresses): (u64, String, Vec<String>),
        outbox_bytes_max: usize,
    ) -> Links {
        let own = Hello {
            format,
            oldest: FORMAT_OLDEST,
            cluster,
            epoch,
            from: node,
            incarnation,
            to: node,
            shard: 0,
            shards,
            link: 0,
            members: 0,
            // Other nodes learn the address only from a handshake that names the process.
            process: start,
            address,
            refused: None,
        };
        let mut links = Links {
            own,
            start,
            members: None,
            peers: BTreeMap::new(),
            handshakes: HandshakeCache::default(),
            configured_addresses,
            added: 0,
            lost: Vec::new(),
            frames: Vec::new(),
            outbox_bytes_max,
            checked_ms: 0,
            dropped_full: 0,
        };
        links.link_to(members);
        links
    }

    /// Links to these members only. Returns the peers whose links were up and are closed.
    fn link_to(&mut self, members: &[(NodeId, usize)]) -> Vec<NodeId> {
        let mut down = Vec::new();
        self.peers.retain(|&id, peer| {
            let stays = members.contains(&(id, peer.host));
            if !stays && peer.up {
                down.push(id);
            }
            stays
        });
        let own = self.own.from;
        for &(id, host) in members.iter().filter(|(id, _)| *id != own) {
            self.add_peer(id, host);
        }
        down
    }

    fn add_peer(&mut self, id: NodeId, host: usize) {
        let (shards, bytes_max) = (self.own.shards, self.outbox_bytes_max);
        let link = self.start * LINKS_PER_START + self.added * LINKS_PER_PEER;
        self.added += u64::from(!self.peers.contains_key(&id));
        self.peers.entry(id).or_insert_with(|| Peer {
            host,
            listed: address_of(host),
            named: None,
            dialed: address_of(host),
            rotation: AddressRotation::default(),
            move_reported_ms: 0,
            up: false,
            up_ms: 0,
            redial: Redial::default(),
            dial_ms: 0,
            received_ms: 0,
            sent_ms: None,
            link,
            hellos: Vec::new(),
            start: 0,
            notices: Vec::new(),
            readers: BTreeMap::new(),
            out: (0..shards).map(|_| Outbox::bounded(bytes_max)).collect(),
            last: vec![None; shards as usize],
            has_last_waited: false,
            acks: Vec::new(),
            way: Default::default(),
            signs_of_load: 0,
        });
    }

    /// Updates the list of members. Returns the peers whose links are closed.
    pub fn set_members(&mut self, members: &Arc<Members>) -> Vec<NodeId> {
        (self.own.members, self.own.oldest) = (members.changes(), members.format());
        self.members = Some(Arc::clone(members));
        self.peers.values_mut().for_each(|peer| peer.hellos.clear());
        let down = self.link_to(&hosts_of(members));
        for member in members.iter() {
            if let Some(peer) = self.peers.get_mut(&member.id).filter(|peer| peer.listed != member.address) {
                member.address.clone_into(&mut peer.listed);
            }
        }
        down
    }

    /// Returns the peers whose address is not the one in the list of members. Each is returned only
    /// from time to time.
    pub fn moved_peers(&mut self, now_ms: u64) -> Vec<(NodeId, String)> {
        let mut moved = Vec::new();
        if self.members.as_ref().is_none_or(|members| members.format() < FORMAT_WITH_MOVES) {
            return moved;
        }
        for (&id, peer) in &mut self.peers {
            let is_due = now_ms >= peer.move_reported_ms + REPORT_MOVE_EVERY_MS;
            if peer.up && is_due && peer.dialed != peer.listed {
                peer.move_reported_ms = now_ms;
                moved.push((id, peer.dialed.clone()));
            }
        }
        moved
    }

    fn peer_status(&self, id: NodeId) -> PeerStatus {
        match &self.members {
            Some(members) => members.peer_status(id),
            None if self.peers.contains_key(&id) => PeerStatus::Member(None),
            None => PeerStatus::Unknown,
        }
    }

    /// Returns all peers.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.peers.keys().copied()
    }

    /// Returns the peer's host and the id of the last message that a shard sent to it, unless it
    /// was dropped.
    pub fn last_message_id(&self, host: usize, to: NodeId, shard: usize) -> Option<(usize, MessageId)> {
        let peer = self.peers.get(&to)?;
        let (sequence, place) = peer.last[shard]?;
        let (path, shard) = ((host, peer.host), shard as u32);
        Some((peer.host, MessageId::Envelope { path, link: peer.link, shard, sequence, place }))
    }

    /// Returns the peer's host, if the last message to it waits for a later frame.
    pub(crate) fn host_of_waiting(&self, to: NodeId) -> Option<usize> {
        self.peers.get(&to).filter(|peer| peer.has_last_waited).map(|peer| peer.host)
    }

    /// Queues a message of a shard. It is dropped if the link is down or its queue is full. Returns
    /// the encoded message.
    pub fn send(&mut self, to: NodeId, shard: usize, envelope: &Envelope) -> &[u8] {
        let Some(peer) = self.peers.get_mut(&to) else { return encoded(envelope, &mut self.lost) };
        peer.has_last_waited = false;
        match peer.out[shard].add(envelope) {
            Ok((0, bytes)) => {
                peer.has_last_waited = true;
                bytes
            }
            Ok((sequence, bytes)) => {
                let place = match peer.last[shard] {
                    Some((last, place)) if last == sequence => place + 1,
                    _ => 0,
                };
                peer.last[shard] = Some((sequence, place));
                bytes
            }
            Err(lost) => {
                self.dropped_full += u64::from(lost == SendError::Full);
                peer.last[shard] = None;
                encoded(envelope, &mut self.lost)
            }
        }
    }

    /// Like [`Links::send`], for a notice.
    pub fn send_notice(&mut self, to: NodeId, shard: usize, notice: &Notice) {
        let sent = self.peers.get_mut(&to).map(|peer| peer.out[shard].push_notice(notice));
        self.dropped_full += u64::from(sent == Some(Err(SendError::Full)));
    }

    /// Takes the notices that a peer's datagrams had.
    pub fn take_notices(&mut self, from: NodeId) -> Vec<Notice> {
        self.peers.get_mut(&from).map(|peer| std::mem::take(&mut peer.notices)).unwrap_or_default()
    }

    /// Reads a peer's datagram. Returns an error if the peer has a wrong identity or the datagram
    /// is invalid.
    pub fn receive(
        &mut self,
        now_ms: u64,
        (host, datagram): (usize, &Bytes),
        known: &mut KnownPeers,
    ) -> Result<(NodeId, Received), String> {
        let mut received = Received::default();
        let mut from = None;
        let mut rest = datagram.clone();
        let (meant_for, address, mut acks) = take_header(&mut rest)?;
        let is_here = address == self.own.address.as_bytes();
        while !rest.is_empty() {
            let fixed = rest.first_chunk::<FIXED_BYTES>().ok_or("a handshake is cut short")?;
            let length = Hello::length(fixed).map_err(|error| error.to_string())?;
            let hello = self.handshakes.decode(&rest[..length.min(rest.len())]).map_err(|error| error.to_string())?;
            rest.advance(length);
            let peer_status = self.peer_status(hello.from);
            let is_newer = hello.members > self.own.members && peer_status == PeerStatus::Unknown;
            if is_newer && hello.to == self.own.from {
                self.add_peer(hello.from, host);
            }
            let is_member = is_newer || matches!(peer_status, PeerStatus::Member(_));
            let is_peer = self.peers.contains_key(&hello.from) && is_member;
            if hello.to != self.own.from || !is_peer || !is_here {
                // It is for a previous node on this host, or from a node that is not a member yet,
                // or not any more.
                if !is_member && known.clone().judge(&self.own, peer_status, &hello, AUTHENTICATED).is_ok() {
                    return Err(format!("node {} is accepted, although it is {peer_status:?}", hello.from));
                }
                received.refused += 1;
                return Ok((hello.from, received));
            }
            match known.judge(&self.own, peer_status, &hello, AUTHENTICATED) {
                Ok(_) => {}
                Err(HandshakeError::Removed(_) | HandshakeError::TooOld { .. }) => {
                    received.refused += 1;
                    return Ok((hello.from, received));
                }
                Err(error) => return Err(error.to_string()),
            }
            from = Some(hello.from);
            let peer = self.peers.get_mut(&hello.from).ok_or("a stranger")?;
            for Ack { shard, sequence, .. } in acks.drain(..).filter(|ack| ack.link == peer.link) {
                peer.out[shard as usize].acknowledged(sequence, now_ms);
            }
            let mut frames = Vec::new();
            while let Some(header) = rest.first_chunk::<{ frame::HEADER_BYTES }>()
                && rest.starts_with(frame::MAGIC)
            {
                let length = frame::length(header).map_err(|error| error.to_string())?;
                frames.push(rest.split_to((frame::HEADER_BYTES + length).min(rest.len())));
            }
            if meant_for != self.start {
                received.late += frames.len() as u64;
                frames.clear();
            }
            peer.receive(now_ms, (&hello, self.own.common_format(&hello)), frames, &mut received)?;
        }
        Ok((from.ok_or("an empty datagram")?, received))
    }

    /// Returns the datagram of an impostor that knows the name and the disk of a member. Only one
    /// thing is wrong: the cluster or the disk. The datagram also contains a frame.
    pub fn forged_datagram(&self, peer: NodeId, of_another_cluster: bool, known: &KnownPeers) -> Option<Bytes> {
        let incarnation = *known.incarnations.get(&peer)?;
        let link = (self.peers.get(&peer)?.start + 1) * LINKS_PER_START;
        let mut hello = Hello { from: peer, incarnation, to: self.own.from, link, ..self.own.clone() };
        match of_another_cluster {
            true => hello.cluster.0 ^= 1,
            false => hello.incarnation.0 ^= 1,
        }
        let mut datagram = Vec::new();
        put_header(self.start, &self.own.address, &[], &mut datagram);
        datagram.extend_from_slice(&hello.encode());
        frame::encode(link, 1, &[], &mut datagram);
        Some(datagram.into())
    }

    /// Returns whether an outsider without the cluster secret would be accepted as a founding
    /// member that this node has never met.
    pub fn accepts_outsider_as(&self, peer: NodeId, known: &KnownPeers) -> bool {
        let mut known = known.clone();
        known.incarnations.remove(&peer);
        let hello = Hello { from: peer, incarnation: Incarnation(1), to: self.own.from, ..self.own.clone() };
        let origin = Origin { dialed: false, authenticated: false };
        known.judge(&self.own, self.peer_status(peer), &hello, origin).is_ok()
    }

    /// Breaks the link to a peer. Returns false if it was not up.
    pub fn disconnect(&mut self, now_ms: u64, peer: NodeId) -> bool {
        let Some(peer) = self.peers.get_mut(&peer).filter(|peer| peer.up) else { return false };
        peer.disconnect(now_ms);
        true
    }

    /// Closes the links on which nothing has arrived for too long. Returns their peers.
    pub fn close_silent(&mut self, now_ms: u64) -> Vec<NodeId> {
        let mut silent = Vec::new();
        for (&node, peer) in &mut self.peers {
            if peer.up && now_ms > peer.received_ms + SILENCE_MS_MAX {
                peer.disconnect(now_ms);
                silent.push(node);
            }
        }
        silent
    }

    /// Closes the links to processes that have ended. Returns their peers. `refuses` returns
    /// whether a host refuses connections, if that can be known.
    pub fn close_refused(&mut self, now_ms: u64, refuses: impl Fn(usize) -> Option<bool>) -> Vec<NodeId> {
        let mut closed = Vec::new();
        for (&node, peer) in &mut self.peers {
            if peer.up && refuses(peer.host) == Some(true) {
                peer.disconnect(now_ms);
                closed.push(node);
            }
        }
        closed
    }

    /// Dials peers whose links are down, if it is time. Returns the peers whose processes have
    /// ended. `refuses` returns whether a host refuses connections, if that can be known.
    pub fn dial(&mut self, now_ms: u64, refuses: impl Fn(usize) -> Option<bool>) -> Vec<NodeId> {
        let mut gone = Vec::new();
        for (&node, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.up) {
            if now_ms < peer.dial_ms {
                continue;
            }
            let (refused, takes_ms) = match refuses(peer.host) {
                Some(refused) => (refused, 0),
                None => (false, CONNECT_MS_MAX),
            };
            let failed = peer.redial.failed(refused);
            peer.rotation.failed();
            let others = peer.named.iter().chain(&self.configured_addresses).map(String::as_str);
            let others = others.filter(|address| host_of_address(address) == peer.host);
            peer.dialed = peer.rotation.next(&peer.listed, others).to_owned();
            peer.dial_ms = now_ms + takes_ms + failed.wait_ms;
            if failed.is_gone {
                gone.push(node);
            }
        }
        gone
    }

    /// Sends the datagrams of this tick.
    pub fn flush(&mut self, now_ms: u64, mut send: impl FnMut(NodeId, usize, Bytes)) {
        for (&to, peer) in &mut self.peers {
            let is_due = peer.out.iter().any(Outbox::is_due);
            let is_hello_due = peer.sent_ms.is_none_or(|sent_ms| now_ms >= sent_ms + HELLO_EVERY_MS);
            if !is_due && !is_hello_due && peer.acks.is_empty() {
                continue;
            }
            let mut datagram = Vec::with_capacity(HEADERS_BYTES * (1 + peer.out.len()));
            put_header(peer.start, &peer.dialed, &peer.acks, &mut datagram);
            peer.acks.clear();
            if peer.hellos.is_empty() {
                let hello = |shard| Hello { to, link: peer.link, shard, ..self.own.clone() }.encode();
                peer.hellos = (0..self.own.shards).map(hello).collect();
            }
            if !is_due {
                datagram.extend_from_slice(&peer.hellos[0]);
            }
            for (outbox, hello) in peer.out.iter_mut().zip(&peer.hellos).filter(|(outbox, _)| outbox.is_due()) {
                datagram.extend_from_slice(hello);
                // A datagram arrives at one moment, so on a slow link it must be short.
                for _ in 0..if peer.way.is_slow { 1 } else { TAKES_PER_TICK_MAX } {
                    outbox.take_at(now_ms, &mut self.frames);
                    if !peer.way.swallows {
                        datagram.extend_from_slice(&self.frames);
                    }
                    if !outbox.is_due() {
                        break;
                    }
                }
            }
            peer.sent_ms = Some(now_ms);
            send(to, peer.host, datagram.into());
        }
    }
}

/// Writes the beginning of a datagram: the process that it is for, its address, and the acknowledgements for it.
fn put_header(start: u64, address: &str, acks: &[Ack], datagram: &mut Vec<u8>) {
    datagram.extend_from_slice(&start.to_le_bytes());
    datagram.push(address.len() as u8);
    datagram.extend_from_slice(address.as_bytes());
    datagram.put_u16_le(acks.len() as u16);
    for ack in acks {
        datagram.put_u32_le(ack.shard);
        datagram.put_u64_le(ack.link);
        datagram.put_u64_le(ack.sequence);
    }
}

fn take_header(datagram: &mut Bytes) -> Result<(u64, Bytes, Vec<Ack>), &'static str> {
    let cut_short = "a datagram is cut short";
    let start = u64::from_le_bytes(*datagram.first_chunk().ok_or(cut_short)?);
    datagram.advance(size_of_val(&start));
    let length = usize::from(*datagram.first().ok_or(cut_short)?);
    datagram.advance(1);
    if length > datagram.len() {
        return Err(cut_short);
    }
    let address = datagram.split_to(length);
    let count = datagram.try_get_u16_le().map_err(|_| cut_short)?;
    let mut take_ack = || {
        let shard = datagram.try_get_u32_le().ok()?;
        Some(Ack { shard, link: datagram.try_get_u64_le().ok()?, sequence: datagram.try_get_u64_le().ok()? })
    };
    Ok((start, address, (0..count).map(|_| take_ack().ok_or(cut_short)).collect::<Result<_, _>>()?))
}

fn encoded<'a>(envelope: &Envelope, out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    frame::put_envelope(envelope, out);
    out
}

/// Returns the id of a message that has waited for its frame. Its sender could name it only by its content.
pub(crate) fn id_by_content(path: (usize, usize), envelope: &Envelope) -> MessageId {
    let sequence = xxhash_rust::xxh3::xxh3_64(encoded(envelope, &mut Vec::new()));
    MessageId::Envelope { path, link: 0, shard: 0, sequence, place: 0 }
}

impl ReceivedFrame {
    /// Returns the id of the message at this position, as its sender named it.
    pub fn message_id(&self, path: (usize, usize), place: usize) -> Option<MessageId> {
        let (link, sequence) = frame::link_and_sequence(self.bytes.first_chunk()?);
        Some(MessageId::Envelope { path, link, shard: self.shard, sequence, place })
    }
}
