//! The messages between nodes.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use std::sync::Arc;

use bytes::Bytes;

use super::convert::{Convert, mirror};
use super::{Command, ReadOp, Reply};
use crate::clock_report::ClockReport;
use crate::disk_space::DiskSpaceLevel;
use crate::error::Error;
use crate::raft::Message;
use crate::storage_jobs::SnapshotMeta;
use crate::system::Members;
use crate::types::{GroupId, LogIndex, NodeId, Term};
use crate::wire::Notice;
use crate::wire::frame::{self, FrameError, FrameReader};
use crate::wire::outbox::{Outbox, SendError};

/// A message between the replicas of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    pub group: GroupId,
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    Raft(Message),
    Forward { id: u64, deadline_in_ms: u64, command: Command },
    Read { id: u64, deadline_in_ms: u64, op: ReadOp },
    ForwardReply { id: u64, reply: Result<Reply, Error> },
    Transfer { to: NodeId },
    Members(Arc<Members>),
    DiskSpace(DiskSpaceLevel),
    Scrub { index: LogIndex, term: Term, position: Bytes, bytes_max: u64 },
    Scrubbed { index: LogIndex, term: Term, hash: u64 },
    Differs { term: Term },
    SnapshotChunk { transfer: u64, meta: SnapshotMeta, chunk: u64, last: bool, data: Bytes },
    SnapshotAck { transfer: u64, chunk: u64, accepted: bool },
    ClockRequest { round: Term },
    ClockReport { round: Term, told: ClockReport },
}

impl Convert<Arc<crate::internal::Command>> for Command {
    fn convert(self) -> Arc<crate::internal::Command> {
        Arc::new(self.into())
    }
}

impl Convert<Command> for Arc<crate::internal::Command> {
    fn convert(self) -> Command {
        Arc::unwrap_or_clone(self).into()
    }
}

mirror! { struct Envelope { group, body.convert() } }
mirror! {
    enum Body {
        Raft(message),
        Forward { id, deadline_in_ms, command.convert() },
        Read { id, deadline_in_ms, op.convert() },
        ForwardReply { id, reply.convert() },
        Transfer { to },
        Members(members),
        DiskSpace(level),
        Scrub { index, term, position, bytes_max },
        Scrubbed { index, term, hash },
        Differs { term },
        SnapshotChunk { transfer, meta, chunk, last, data },
        SnapshotAck { transfer, chunk, accepted },
        ClockRequest { round },
        ClockReport { round, told },
    }
}

/// Appends a frame with these envelopes.
pub fn encode(link: u64, sequence: u64, envelopes: &[Envelope], out: &mut Vec<u8>) {
    let open = frame::begin(link, sequence, out);
    envelopes.iter().for_each(|envelope| encode_envelope(envelope, out));
    frame::finish(open, out);
}

/// Appends an envelope as a part of a frame.
pub fn encode_envelope(envelope: &Envelope, out: &mut Vec<u8>) {
    frame::put_envelope(&envelope.clone().into(), out);
}

impl FrameReader {
    /// Reads a complete frame with its header. None: it arrived twice or late, and must be ignored.
    pub fn read(&mut self, frame: Bytes) -> Result<Option<Vec<Envelope>>, FrameError> {
        self.read_with_notices(frame, &mut Vec::new())
    }

    /// Like [`FrameReader::read`], and appends the frame's notices.
    pub fn read_with_notices(
        &mut self,
        frame: Bytes,
        notices: &mut Vec<Notice>,
    ) -> Result<Option<Vec<Envelope>>, FrameError> {
        self.receive(frame, notices).map(Convert::convert)
    }
}

impl Outbox {
    /// Adds an envelope to the last frame, or to a new one. Returns the frame's number on its link,
    /// or 0 if the envelope waits for a later frame, and the encoded envelope.
    pub fn push(&mut self, envelope: &Envelope) -> Result<(u64, &[u8]), SendError> {
        self.add(&envelope.clone().into())
    }
}
