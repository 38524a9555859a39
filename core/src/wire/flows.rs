//! The messages that wait for room on a link. Each belongs to a flow, and the flows take turns, so that the large
//! values of one bucket delay neither other buckets nor other groups. Messages keep their order only within a flow.
//!
//! Control messages belong to no flow and never wait here.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use drey_machine::executor::message::Content;
use drey_types::encoding::writes::portions::Portions;
use drey_types::name::BucketName;
use drey_types::{GroupId, LogIndex, Term};
use xxhash_rust::xxh3::xxh3_64;

use super::Notice;
use super::envelope::{Body, Envelope};
use super::fragments::{self, Lane};

/// The number of flows among which the requests for all buckets are divided.
const REQUEST_FLOWS: u64 = 256;
/// The size of the waiting large messages above which further ones are lost.
const LARGE_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flow {
    /// A group's appends, and the announcements of its snapshots.
    Log(GroupId),
    Chunks(GroupId),
    /// The writes and tasks of the buckets with this hash.
    Requests(u64),
    Reads(GroupId),
    /// A group's replies that need no fragments, and those that may.
    Replies(GroupId),
    LongReplies(GroupId),
    Questions,
    Answers,
    Members,
    /// The messages that are so large that their own flow may overtake them.
    Large,
}

impl Flow {
    /// Returns the flow of an envelope, or `None` for a control message.
    pub(super) fn of_envelope(Envelope { group, body }: &Envelope) -> Option<Flow> {
        match body {
            Body::Raft(message) => message.continues_log().then_some(Flow::Log(*group)),
            Body::SnapshotChunk { .. } => Some(Flow::Chunks(*group)),
            Body::Forward { command, .. } => Some(Flow::of_requests(&command.bucket)),
            Body::Read { .. } => Some(Flow::Reads(*group)),
            Body::ForwardReply { .. } => Some(Flow::Replies(*group)),
            Body::Members(_) => Some(Flow::Members),
            Body::Transfer { .. }
            | Body::DiskSpace(_)
            | Body::Scrub { .. }
            | Body::Scrubbed { .. }
            | Body::Differs { .. }
            | Body::SnapshotAck { .. }
            | Body::ClockRequest { .. }
            | Body::ClockReport { .. } => None,
        }
    }

    /// Like [`Flow::of_envelope`], for a notice.
    pub(super) fn of_notice(notice: &Notice) -> Option<Flow> {
        match notice {
            Notice::Task(message) => Some(match &message.content {
                Content::Task { task, .. } => Flow::of_requests(&task.bucket),
                Content::Withdrawal(bucket) => Flow::of_requests(bucket),
                Content::Outcome(_) => Flow::Replies(message.group),
            }),
            Notice::Question(..) => Some(Flow::Questions),
            Notice::Answer(..) => Some(Flow::Answers),
            Notice::Shipped(_) | Notice::Copy(_) => None,
        }
    }

    fn of_requests(bucket: &BucketName) -> Flow {
        Flow::Requests(xxh3_64(bucket.as_bytes()) % REQUEST_FLOWS)
    }

    /// Returns the flow in which a message of this one waits, given its size.
    pub(super) fn for_size(self, bytes: usize) -> Flow {
        match self {
            Flow::Log(_) | Flow::Chunks(_) | Flow::Questions => self,
            _ if fragments::are_needed_for(bytes) => Flow::Large,
            Flow::Replies(group) if bytes > super::send_window::quantum_bytes() => Flow::LongReplies(group),
            _ => self,
        }
    }
}

/// Which other messages may share a frame with a message.
///
/// A large message travels alone, so that the receiver can keep it without a copy. Notices travel apart from
/// envelopes, because earlier releases keep the whole frame of each log entry in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    WithEnvelopes,
    WithNotices,
    Alone,
}

/// Names a message that its sender repeats while it is not answered. On a slow link, the copies would pile up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Chunk {
        transfer: u64,
        chunk: u64,
    },
    /// The term of an append, the entry that it follows, and its number of entries.
    Append(Term, LogIndex, usize),
}

impl Name {
    pub(super) fn of(body: &Body) -> Option<Name> {
        match body {
            Body::SnapshotChunk { transfer, chunk, .. } => Some(Name::Chunk { transfer: *transfer, chunk: *chunk }),
            Body::Raft(message) => message.appended().map(|(after, count)| Name::Append(message.term(), after, count)),
            _ => None,
        }
    }
}

/// An encoded message with its header.
#[derive(Debug)]
pub(super) struct Waiting {
    pub bytes: Portions,
    pub packing: Packing,
    pub name: Option<Name>,
}

/// What the next turn of a flow sends.
pub(super) enum Slice {
    Whole(Bytes, Packing),
    Fragment { lane: Lane, message_bytes: usize, offset: usize, bytes: Bytes },
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Waiting>,
    bytes: usize,
    /// What it has sent in its present turn.
    turn_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Flows {
    queues: BTreeMap<Flow, Queue>,
    turns: VecDeque<Flow>,
    /// For each lane, the flow whose first message is partly sent in it.
    lanes: [Option<Flow>; Lane::COUNT],
    /// For each lane, the size of the waiting messages that would be cut in it.
    bytes: [usize; Lane::COUNT],
}

impl Flows {
    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn has(&self, flow: Flow) -> bool {
        self.queues.contains_key(&flow)
    }

    /// Returns the size of the waiting messages. Of the large ones, only a fragment counts.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.bytes[Lane::Usual as usize] + self.bytes[Lane::Large as usize].min(fragments::bytes_max())
    }

    /// Adds a message, unless too much waits, and returns its bytes. Above `bytes_max`, only short flows may still grow.
    pub(super) fn push(&mut self, flow: Flow, message: Waiting, bytes_max: usize) -> Option<&[u8]> {
        if let Some(Name::Chunk { transfer, .. }) = message.name {
            self.drop_other_transfers(flow, transfer);
        }
        let same = self.queues.get(&flow).zip(message.name).and_then(|(queue, name)| queue.position_of(name));
        if let Some(at) = same {
            return Some(self.queues[&flow].messages[at].bytes.encoded());
        }
        let size = message.bytes.len();
        let lane = Lane::of(size);
        let waiting_bytes = self.bytes[lane as usize];
        let is_short = || self.queues.get(&flow).is_none_or(|queue| queue.bytes + size <= bytes_max / 16);
        let has_room = match lane {
            Lane::Usual => waiting_bytes <= bytes_max || (waiting_bytes <= 2 * bytes_max && is_short()),
            Lane::Large => waiting_bytes <= LARGE_BYTES_MAX && size <= fragments::MESSAGE_BYTES_MAX,
        };
        if !has_room {
            return None;
        }
        if !self.has(flow) {
            self.turns.push_back(flow);
        }
        self.bytes[lane as usize] += size;
        let queue = self.queues.entry(flow).or_default();
        queue.bytes += size;
        queue.messages.push_back(message);
        queue.messages.back().map(|message| message.bytes.encoded())
    }

    /// Drops the chunks of a group's former transfer.
    fn drop_other_transfers(&mut self, flow: Flow, transfer: u64) {
        let is_other =
            |message: &Waiting| matches!(message.name, Some(Name::Chunk { transfer: id, .. }) if id != transfer);
        while self.queues.get(&flow).and_then(|queue| queue.messages.front()).is_some_and(is_other) {
            self.pop(flow);
        }
    }

    /// Removes the first message of a flow.
    fn pop(&mut self, flow: Flow) {
        let queue = self.queues.get_mut(&flow).expect("the flow has messages");
        let size = queue.messages.pop_front().expect("an empty flow is removed").bytes.len();
        let lane = Lane::of(size) as usize;
        queue.bytes -= size;
        self.bytes[lane] -= size;
        self.lanes[lane].take_if(|user| *user == flow);
        if queue.messages.is_empty() {
            self.queues.remove(&flow);
            self.turns.retain(|other| *other != flow);
        }
    }

    /// Takes the next bytes to send. The flows divide `room` among them, but each may send a `quantum`. Without a
    /// quantum, only large messages are cut.
    pub(super) fn next(&mut self, room: usize, quantum: Option<usize>) -> Option<Slice> {
        let share = (room / self.turns.len().max(1)).max(quantum.unwrap_or(usize::MAX));
        // The flow that uses a lane can always continue, so this loop ends.
        loop {
            let flow = *self.turns.front()?;
            let queue = self.queues.get_mut(&flow).expect("a flow with a turn has messages");
            let Waiting { bytes: message, packing, .. } = &mut queue.messages[0];
            let lane = Lane::of(message.len());
            let is_whole = lane == Lane::Usual && message.offset() == 0 && message.len() <= share;
            let is_blocked = !is_whole && self.lanes[lane as usize].is_some_and(|user| user != flow);
            if is_blocked || queue.turn_bytes >= share.min(fragments::bytes_max()) {
                queue.turn_bytes = 0;
                self.turns.rotate_left(1);
                continue;
            }
            let offset = message.offset();
            let bytes = message.peek(if is_whole { share } else { share.min(fragments::bytes_max()) });
            message.advance(bytes.len());
            let is_last = message.offset() == message.len();
            let slice = if is_whole {
                queue.turn_bytes += bytes.len();
                Slice::Whole(bytes, *packing)
            } else {
                // A fragment ends the turn, so that another flow gets the lane after the last one.
                queue.turn_bytes = usize::MAX;
                self.lanes[lane as usize] = Some(flow);
                Slice::Fragment { lane, message_bytes: message.len(), offset, bytes }
            };
            if is_last {
                self.pop(flow);
            }
            return Some(slice);
        }
    }
}

impl Queue {
    /// Returns the place of a waiting message with this name. Raft repeats only its last append.
    fn position_of(&self, name: Name) -> Option<usize> {
        let searched = if matches!(name, Name::Append(..)) { 1 } else { self.messages.len() };
        self.messages.iter().enumerate().rev().take(searched).find(|(_, it)| it.name == Some(name)).map(|(at, _)| at)
    }
}
