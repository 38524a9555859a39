//! What goes into a shard and comes out of it.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use std::sync::Arc;

use bytes::Bytes;

use super::convert::{Convert, mirror};
use super::{Command, Envelope, ReadOp, Reply, StorageDone, StorageJob};
use crate::config::LiveSettings;
use crate::copies::ChunkStart;
use crate::copies::{CopyWarning, SpoolJob};
use crate::disk_space::DiskSpace;
use crate::error::Error;
use crate::executor::Round;
use crate::internal as typed;
use crate::log::{LogOutput, LogWrite, SegmentId};
use crate::operation::ReadMode;
use crate::output::{Event, ReadRound};
use crate::shard::Shard;
use crate::shard::turn::Inbox;
use crate::system::Members;
use crate::types::{GroupId, NodeId, RequestId, Tick, Ticket};
use crate::wire::Notice;

/// A request with its deadline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    pub deadline_ms: u64,
    pub operation: Operation,
}

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[deprecated(
    note = "it stays as released, and lacks newer operations: use the calls of `drey_io::Bucket` or `drey_client`"
)]
pub enum Operation {
    Write(Command),
    Read(GroupId, ReadMode, ReadOp),
    Transfer(GroupId, NodeId),
    Status,
    PauseWrites(bool),
}

/// An input.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    Request(RequestId, Request),
    Message(NodeId, Envelope),
    PeerUp(NodeId, u16),
    PeerDown(NodeId),
    PeerGone(NodeId),
    Members(Arc<Members>),
    HandOver,
    LogSynced(Ticket),
    LogFailed(Ticket, String),
    SegmentReady(SegmentId),
    Storage(StorageDone),
    DiskSpace(DiskSpace),
    Settings(LiveSettings),
    Tick,
}

/// An output.
#[derive(Debug)]
pub enum Output {
    WriteLog(Ticket, LogWrite),
    PrepareSegment(SegmentId),
    ReleaseSegment(SegmentId),
    ReleaseEarlierEpochs,
    Send(NodeId, Envelope),
    Storage(StorageJob),
    Members(Arc<Members>),
    Link(Arc<Members>),
    Submit(Command),
    Wake(u64),
    Reply(RequestId, Result<Reply, Error>),
    Report(Event),
}

mirror! { struct Request { deadline_ms, operation.convert() } }
mirror! {
    enum Operation {
        Write(command.convert()),
        Read(group, mode, op.convert()),
        Transfer(group, node),
        Status,
        PauseWrites(flag),
    }
}
mirror! {
    enum Input {
        Request(id, request.convert()),
        Message(node, envelope.convert()),
        PeerUp(node, format),
        PeerDown(node),
        PeerGone(node),
        Members(members),
        HandOver,
        LogSynced(ticket),
        LogFailed(ticket, text),
        SegmentReady(segment),
        Storage(done.convert()),
        DiskSpace(space),
        Settings(settings),
        Tick,
    }
}
mirror! {
    enum Output {
        WriteLog(ticket, write),
        PrepareSegment(segment),
        ReleaseSegment(segment),
        ReleaseEarlierEpochs,
        Send(node, envelope.convert()),
        Storage(job.convert()),
        Members(members),
        Link(members),
        Submit(command.convert()),
        Wake(number),
        Reply(id, reply.convert()),
        Report(event),
    }
}

impl From<LogOutput> for Output {
    fn from(output: LogOutput) -> Output {
        typed::Output::from(output).into()
    }
}

impl Operation {
    /// Returns the group that the operation is for, if there are `groups` groups. None: any shard
    /// can do it.
    pub fn group(&self, groups: u32) -> Option<GroupId> {
        match self {
            Operation::Write(command) => Some(command.group(groups)),
            Operation::Read(group, ..) | Operation::Transfer(group, _) => Some(*group),
            Operation::Status | Operation::PauseWrites(_) => None,
        }
    }
}

impl Shard {
    /// Takes one input. Outputs may follow now or at [`Self::finish`].
    pub fn step(&mut self, now: Tick, input: Input, out: &mut Vec<Output>) {
        let mut outputs = Vec::new();
        self.receive(now, input.into(), &mut outputs);
        out.extend(outputs.into_iter().map(Output::from));
    }

    /// Ends a turn: lets time pass, proposes the new writes, and starts what is to be written,
    /// sent, applied and read.
    pub fn finish(&mut self, now: Tick, out: &mut Vec<Output>) {
        let mut outputs = Vec::new();
        self.end_turn(now, &mut outputs);
        out.extend(outputs.into_iter().map(Output::from));
    }
}

impl Inbox {
    /// Adds an input that is no request.
    pub fn push(&mut self, input: Input) {
        self.add(input.into());
    }

    /// Adds a request, or refuses it if there are too many.
    pub fn request(&mut self, id: RequestId, request: Request) -> Result<(), Error> {
        self.add_request(id, request.into())
    }
}

/// Runs one turn. `out` is a reusable buffer. It is empty before and after.
pub fn turn(shard: &mut Shard, now: Tick, inbox: &mut Inbox, out: &mut Vec<Output>, effects: &mut impl Effects) {
    let mut outputs = out.drain(..).map(typed::Output::from).collect();
    typed::turn(shard, now, inbox, &mut outputs, &mut Releasing(effects));
}

/// Performs outputs. The real node and the simulator implement this differently.
pub trait Effects {
    /// Starts to perform an output, without waiting for its end.
    fn perform(&mut self, output: Output);

    /// Observes a read index round, before the outputs of the same turn.
    fn observe(&mut self, _: ReadRound) {}

    /// Performs an [`Output::Send`] that no request waits for. The message may wait a moment for
    /// others to the same peer, which saves waking that peer.
    fn send_lazily(&mut self, peer: NodeId, envelope: Envelope) {
        self.perform(Output::Send(peer, envelope));
    }

    /// Announces the commands of an entry that is not committed yet, so that
    /// [their keys](crate::storage_jobs::StateView::keys_to_fetch) can be fetched meanwhile.
    fn announce(&mut self, _: GroupId, _commands: Bytes) {}

    /// Sends a notice, on the same link as [`Output::Send`]. Only a shard that gets tasks has any.
    fn send_notice(&mut self, _peer: NodeId, _: Notice) {}

    /// Starts to [run a round](crate::executor). Only a shard that gets tasks has any.
    fn run_round(&mut self, _: Round) {}

    /// Starts a job of the spool. Only a shard [with a spool](crate::Shard::enable_spool) has any.
    /// Completed by [`Inbox::spool_done`](crate::Inbox::spool_done).
    #[doc(hidden)]
    fn spool(&mut self, _: SpoolJob) {}

    /// Lets an open snapshot continue at another chunk, before its next storage job. None of its
    /// jobs is under way. Only a shard with a spool asks for this.
    #[doc(hidden)]
    fn seek_snapshot(&mut self, _: Ticket, _: ChunkStart) {}

    /// Writes a warning to the node's log.
    #[doc(hidden)]
    fn warn_of_copy(&mut self, _: CopyWarning) {}
}

/// Passes the engine's outputs on as released ones.
struct Releasing<'a, E>(&'a mut E);

impl<E: Effects> typed::Effects for Releasing<'_, E> {
    fn perform(&mut self, output: typed::Output) {
        self.0.perform(output.into());
    }

    fn observe(&mut self, round: ReadRound) {
        self.0.observe(round);
    }

    fn send_lazily(&mut self, peer: NodeId, envelope: typed::Envelope) {
        self.0.send_lazily(peer, envelope.into());
    }

    fn announce(&mut self, group: GroupId, commands: Bytes) {
        self.0.announce(group, commands);
    }

    fn send_notice(&mut self, peer: NodeId, notice: Notice) {
        self.0.send_notice(peer, notice);
    }

    fn run_round(&mut self, round: Round) {
        self.0.run_round(round);
    }

    fn spool(&mut self, job: SpoolJob) {
        self.0.spool(job);
    }

    fn seek_snapshot(&mut self, ticket: Ticket, start: ChunkStart) {
        self.0.seek_snapshot(ticket, start);
    }

    fn warn_of_copy(&mut self, warning: CopyWarning) {
        self.0.warn_of_copy(warning);
    }
}
