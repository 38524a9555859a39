//! Fuzzes a shard with everything that peers and callers may send. The input is a sequence of
//! messages, requests, completions and clock ticks. The shard must neither panic nor stop, unless a
//! leader sends it entries that it cannot read.

#![no_main]

use std::collections::VecDeque;

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_core::format::FORMAT;
use drey_core::limits::VOTERS_MAX;
use drey_core::log::RecoveredLog;
use drey_core::operation::{Command, Operation, ReadMode, ReadOp, Request};
use drey_core::raft::Message;
use drey_core::storage_jobs::{StorageJob, StorageWorker};
use drey_core::store::MemoryStore;
use drey_core::system::Founder;
use drey_core::wire::frame::FrameReader;
use drey_core::wire::{Body, Envelope};
use drey_core::{
    ClusterId, Config, Effects, GroupId, Inbox, Input, NodeId, Output, RequestId, Shard, ShardId, Tick, start_shard,
    turn,
};
use libfuzzer_sys::fuzz_target;

/// A shard with its clock, disk and storage worker.
struct TestShard {
    shard: Shard,
    worker: StorageWorker<MemoryStore>,
    inbox: Inbox,
    now: Tick,
    pending: PendingEffects,
    requests: u64,
}

/// Effects that the shard requested and that are not complete yet.
#[derive(Default)]
struct PendingEffects {
    disk: VecDeque<Input>,
    jobs: VecDeque<StorageJob>,
}

impl Effects for PendingEffects {
    fn perform(&mut self, output: Output) {
        match output {
            Output::WriteLog(ticket, write) => {
                let mut bytes = vec![0; write.len()];
                write.encode_into(&mut bytes);
                self.disk.push_back(Input::LogSynced(ticket));
            }
            Output::PrepareSegment(segment) => self.disk.push_back(Input::SegmentReady(segment)),
            Output::Storage(job) => self.jobs.push_back(job),
            _ => {}
        }
    }
}

/// The input as a source of choices. It yields zeros after its end.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn byte(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        first
    }

    /// Takes as many bytes as the next byte says, or what is left.
    fn part(&mut self) -> &'a [u8] {
        let length = usize::from(self.byte()).min(self.0.len());
        let (part, rest) = self.0.split_at(length);
        self.0 = rest;
        part
    }
}

impl TestShard {
    fn new() -> TestShard {
        let config = Config {
            node: NodeId(1),
            cluster: ClusterId(7),
            epoch: 0,
            shard: ShardId(0),
            shards: 1,
            groups: 1,
            voters_max: VOTERS_MAX,
            changes_bytes_max: 1 << 20,
            format: FORMAT,
            founders: [1, 2, 3].map(Founder::numbered).to_vec(),
            timing: Timing::default(),
            log: LogLimits { segment_bytes: 64 << 10, segments_kept: 2, catch_up_bytes_max: 64 << 10 },
            transfer: TransferLimits::default(),
            scrub: ScrubLimits::default(),
        };
        let now = Tick { mono_ms: 1000, wall_ms: 0 };
        let log = RecoveredLog {
            next_epoch: 1,
            groups: Default::default(),
            segments: Vec::new(),
            seals: Vec::new(),
            tails: Vec::new(),
        };
        let (shard, worker) = start_shard(config, 1, now, &log, MemoryStore::new()).expect("an empty start");
        let mut inbox = Inbox::default();
        inbox.add(Input::PeerUp(NodeId(2), FORMAT));
        TestShard { shard, worker, inbox, now, pending: PendingEffects::default(), requests: 0 }
    }

    fn step(&mut self, bytes: &mut Bytes) {
        let kind = bytes.byte();
        let peer = NodeId(2 + u64::from(kind >> 7));
        match kind & 0x0f {
            0 => self.now.mono_ms += u64::from(bytes.byte()),
            1 => self.inbox.extend_with(self.pending.disk.pop_front()),
            2 => {
                let job = self.pending.jobs.pop_front();
                let done = job.map(|job| Input::Storage(self.worker.perform(job)));
                self.inbox.extend_with(done);
            }
            3 if kind & 0x20 != 0 => self.inbox.add(Input::HandOver),
            3 => self.inbox.add(Input::PeerUp(peer, FORMAT)),
            4 if kind & 0x20 != 0 => self.inbox.add(Input::PeerGone(peer)),
            4 => self.inbox.add(Input::PeerDown(peer)),
            5 => {
                if let Ok(command) = Command::decode(bytes.part().to_vec().into()) {
                    self.request(Operation::Write(command), bytes.byte());
                }
            }
            6 => {
                let mode = if bytes.byte() & 1 == 0 { ReadMode::Linearizable } else { ReadMode::Local };
                let op = ReadOp::ListBuckets { prefix: String::new() };
                self.request(Operation::Read(GroupId(u32::from(bytes.byte() & 1)), mode, op), bytes.byte());
            }
            7 => {
                // The frame needs a valid checksum, since the reader rejects all others. A faulty
                // peer can compute it as well.
                if let Ok(Some(envelopes)) =
                    FrameReader::of(FORMAT).receive(bytes.part().to_vec().into(), &mut Vec::new())
                {
                    envelopes.into_iter().for_each(|envelope| self.inbox.add(Input::Message(peer, envelope)));
                }
            }
            _ => {
                if let Ok(message) = Message::decode(bytes.part().to_vec().into()) {
                    let envelope = Envelope { group: GroupId(u32::from(kind >> 4) & 1), body: Body::Raft(message) };
                    self.inbox.add(Input::Message(peer, envelope));
                }
            }
        }
        if kind & 0x40 == 0 {
            turn(&mut self.shard, self.now, &mut self.inbox, &mut Vec::new(), &mut self.pending);
        }
    }

    fn request(&mut self, operation: Operation, deadline: u8) {
        self.requests += 1;
        let deadline_ms = self.now.mono_ms + u64::from(deadline) * 100;
        // A full inbox may refuse the request.
        let _ = self.inbox.add_request(RequestId(self.requests), Request { deadline_ms, operation });
    }
}

/// Adds an optional input to an inbox.
trait ExtendWith {
    fn extend_with(&mut self, input: Option<Input>);
}

impl ExtendWith for Inbox {
    fn extend_with(&mut self, input: Option<Input>) {
        input.into_iter().for_each(|input| self.add(input));
    }
}

fuzz_target!(|data: &[u8]| {
    let mut test = TestShard::new();
    let mut bytes = Bytes(data);
    while !bytes.0.is_empty() {
        test.step(&mut bytes);
    }
    let is_unreadable = |why: &&str| !why.contains("start a newer version");
    assert_eq!(test.shard.failed().filter(is_unreadable), None);
});
