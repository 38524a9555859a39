//! The state of a link to one peer.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::format::FORMAT;
use drey_core::wire::address_rotation::AddressRotation;
use drey_core::wire::handshake::Hello;
use drey_core::wire::outbox::Outbox;
use drey_core::wire::redial::Redial;
use drey_core::wire::{Notice, frame};

use super::ways::Way;
use super::{Ack, LINKS_PER_START, Received, ReceivedFrame};

/// The link to a peer.
pub(super) struct Peer {
    pub(super) host: usize,
    /// Its address in the list of members, the address that it names itself, and the one that is
    /// dialed.
    pub(super) listed: String,
    pub(super) named: Option<String>,
    pub(super) dialed: String,
    pub(super) rotation: AddressRotation,
    pub(super) move_reported_ms: u64,
    pub(super) up: bool,
    /// If the link is up: since when.
    pub(super) up_ms: u64,
    /// If the link is down: the delays between attempts to dial, and the time of the next one.
    pub(super) redial: Redial,
    pub(super) dial_ms: u64,
    pub(super) received_ms: u64,
    pub(super) sent_ms: Option<u64>,
    /// This node's number of the link.
    pub(super) link: u64,
    /// The encoded handshake of each of this node's shards. Empty after it has changed.
    pub(super) hellos: Vec<Vec<u8>>,
    /// The number of the peer's process, which its link numbers contain.
    pub(super) start: u64,
    pub(super) readers: BTreeMap<u32, frame::FrameReader>,
    /// The notices that have arrived.
    pub(super) notices: Vec<Notice>,
    /// The send queues of this node's shards.
    pub(super) out: Vec<Outbox>,
    /// For each shard of this node: the frame that contains its last message, and the position
    /// there. `None`: it was dropped.
    pub(super) last: Vec<Option<(u64, usize)>>,
    pub(super) has_last_waited: bool,
    /// The acknowledgements to send: the peer's shard, its link, and the last frame.
    pub(super) acks: Vec<Ack>,
    pub(super) way: Way,
    pub(super) signs_of_load: u64,
}

impl Peer {
    pub(super) fn receive(
        &mut self,
        now_ms: u64,
        (hello, format): (&Hello, u16),
        frames: Vec<Bytes>,
        received: &mut Received,
    ) -> Result<(), String> {
        let start = hello.link / LINKS_PER_START;
        if start < self.start {
            // The sending process has ended.
            received.late += frames.len() as u64;
            return Ok(());
        }
        if start > self.start {
            self.acks.clear();
            if self.up {
                self.disconnect(now_ms);
                received.down = true;
            }
            self.readers.clear();
            self.start = start;
        }
        self.received_ms = now_ms;
        // The peer can be reached at the address that it names.
        if self.dialed != hello.address {
            (self.dialed, self.named) = (hello.address.clone(), Some(hello.address.clone()));
        }
        if !self.up && self.way.connects() {
            (self.up, self.up_ms) = (true, now_ms);
            self.out.iter_mut().for_each(|outbox| outbox.up_with_flow_control(self.link, format));
            received.up = true;
            (received.format, received.is_of_older) = (format, format != FORMAT);
        }
        let reader = self.readers.entry(hello.shard).or_insert_with(|| frame::FrameReader::of(format));
        for frame in frames {
            match reader.receive(frame.clone(), &mut self.notices).map_err(|error| error.to_string())? {
                Some(envelopes) => received.frames.push(ReceivedFrame { shard: hello.shard, bytes: frame, envelopes }),
                None => received.late += 1,
            }
        }
        self.signs_of_load += u64::from(reader.has_sign_of_load());
        if let Some((link, sequence)) = reader.take_acknowledgement(now_ms) {
            self.acks.push(Ack { shard: hello.shard, link, sequence });
        }
        Ok(())
    }

    pub(super) fn disconnect(&mut self, now_ms: u64) {
        self.way.link_broke(now_ms - self.up_ms);
        self.up = false;
        self.dial_ms = now_ms + self.redial.broke(now_ms - self.up_ms);
        self.link += 1;
        self.hellos.clear();
        self.out.iter_mut().for_each(Outbox::down);
        self.last.fill(None);
    }
}
