//! Fuzzes the frames that a peer sends after a valid handshake. No node may panic or stop.
//!
//! Three nodes run. The frames have a valid header and checksum, which every sender can compute.
//! They contain either bytes of the input, or a frame that another node has just sent, with some
//! bytes replaced. Between the frames, the nodes do their usual work.

#![no_main]

use bytes::Bytes;
use drey_core::format::{FORMAT, FORMAT_OLDEST};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Write};
use drey_core::wire::frame::{self, FrameReader, HEADER_BYTES};
use drey_core::{Input, NodeId};
use libfuzzer_sys::fuzz_target;

// This target uses only a part of the harness.
#[allow(dead_code)]
#[path = "../../core/tests/cluster/mod.rs"]
mod cluster;

use cluster::Cluster;

const NODES: u64 = 3;
/// The bytes of an envelope before its body: group, kind and length.
const ENVELOPE_HEADER_BYTES: usize = 9;
/// Offset of the checksum in a frame's header. The checksum covers everything else.
const CHECKSUM_AT: usize = HEADER_BYTES - 4;
const STEPS_MAX: usize = 200;

fuzz_target!(|data: &[u8]| {
    let mut input = Choices(data);
    let mut cluster = Cluster::new();
    cluster.trace.mute = true;
    cluster.settings.log.segment_bytes = 64 << 10;
    cluster.settings.log.segments_kept = 2;
    cluster.add_nodes(NODES, 1);
    // The number of ticks decides whether there is a leader.
    cluster.run(usize::from(input.byte() % 32));
    for _ in 0..STEPS_MAX {
        if input.0.is_empty() {
            break;
        }
        step(&mut cluster, &mut input);
    }
    for id in 1..=NODES {
        assert_eq!(cluster.node(id).failed(), None, "node {id}");
    }
});

/// The input as a source of choices. It yields zeros after its end.
struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    fn byte(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        first
    }

    fn node(&mut self) -> u64 {
        1 + u64::from(self.byte()) % NODES
    }

    /// Takes as many bytes as the next byte says, or what is left.
    fn part(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte()).min(self.0.len());
        let (part, rest) = self.0.split_at(length);
        self.0 = rest;
        part
    }
}

fn step(cluster: &mut Cluster, input: &mut Choices) {
    match input.byte() % 8 {
        0 => {
            let id = input.node();
            cluster.tick(id);
        }
        1 => {
            let id = input.node();
            cluster.work(id);
        }
        2 => {
            cluster.deliver(None);
        }
        3 => {
            let id = input.node();
            put(cluster, id, input.byte());
        }
        4 => damage_one(cluster, input),
        _ => {
            let (from, to, format) = (input.node(), input.node(), input.byte());
            // No node has a link to itself. The fourth node is not a member yet.
            let from = if from == to { NODES + 1 } else { from };
            let body = [&[input.byte() & 1, 0, 0, 0, input.byte()], &[0; 4][..], input.part()].concat();
            arrive(cluster, (from, to), format, with_length(body));
        }
    }
}

fn put(cluster: &mut Cluster, id: u64, number: u8) {
    let key = Key::new(vec![b'k', number]).expect("a key");
    let value = vec![number; 64 * usize::from(number)].into();
    let write = Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false };
    cluster.write(id, 10_000, Command { bucket: BucketName::DEFAULT, id: None, write });
}

/// Delivers a frame in flight with some bytes replaced, and then the original.
fn damage_one(cluster: &mut Cluster, input: &mut Choices) {
    let pair = (input.node(), input.node());
    for (pair, frame) in cluster.network.take(Some(pair)) {
        let mut envelopes = frame.bytes[HEADER_BYTES..].to_vec();
        for _ in 0..input.byte() % 8 {
            let (high, low, byte) = (input.byte(), input.byte(), input.byte());
            let at = usize::from(u16::from_be_bytes([high, low]));
            if let Some(replaced) = envelopes.get_mut(at) {
                *replaced = byte;
            }
        }
        arrive(cluster, pair, input.byte(), envelopes);
        cluster.node(pair.1).receive(pair.0, frame);
        cluster.turn(pair.1, false);
    }
}

/// Inserts the length of the body into the envelope.
fn with_length(mut envelope: Vec<u8>) -> Vec<u8> {
    let length = (envelope.len() - ENVELOPE_HEADER_BYTES) as u32;
    envelope[5..ENVELOPE_HEADER_BYTES].copy_from_slice(&length.to_le_bytes());
    envelope
}

/// Delivers envelopes to a node, as the first frame of a new link.
fn arrive(cluster: &mut Cluster, (from, to): (u64, u64), format: u8, envelopes: Vec<u8>) {
    let mut bytes = Vec::new();
    frame::encode(1, 1, &[], &mut bytes);
    bytes[4..8].copy_from_slice(&(envelopes.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&envelopes);
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[..CHECKSUM_AT]), &bytes[HEADER_BYTES..]);
    bytes[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());

    let format = FORMAT_OLDEST + u16::from(format) % (FORMAT - FORMAT_OLDEST + 1);
    let mut notices = Vec::new();
    let Ok(read) = FrameReader::of(format).receive(Bytes::from(bytes), &mut notices) else { return };
    for notice in notices {
        cluster.node(to).inbox(0).notice(NodeId(from), notice);
    }
    for envelope in read.expect("the first frame of its link") {
        cluster.node(to).inbox(0).add(Input::Message(NodeId(from), envelope));
    }
    cluster.turn(to, false);
}
