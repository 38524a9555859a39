//! Counts what happens in runs apart from faults: every kind of message, request, error, input,
//! output, storage job and event. A kind that never occurs was not tested. Each is counted where it
//! takes effect: a message when a shard receives it, a reply when a node sends it.

#[cfg(feature = "mutations")]
use std::collections::BTreeMap;

#[cfg(feature = "mutations")]
use drey_core::mutation::{Mutation, Reached};
use drey_core::operation::{Operation, Reply, Request};
use drey_core::raft::MessageKind;
use drey_core::storage_jobs::StorageJob;
use drey_core::wire::{Body, Envelope};
use drey_core::{Error, Event, Input, Output};
use drey_model::Tally;

use super::operations::Operations;

/// Defines the kinds of one category, numbered in order. The matches name every kind, so that none
/// can be forgotten.
macro_rules! kinds {
    ($($(#[$doc:meta])* $category:ident of $type:ty { $($name:ident = $pattern:pat,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        enum $category { $($name,)* }

        impl $category {
            const NAMES: &'static [&'static str] = &[$(stringify!($name),)*];

            #[inline]
            fn of(value: &$type) -> $category {
                match value { $($pattern => $category::$name,)* }
            }
        }
    )*};
}

kinds! {
    /// Inputs of a shard.
    Inputs of Input {
        Request = Input::Request(..),
        Message = Input::Message(..),
        PeerUp = Input::PeerUp(..),
        PeerDown = Input::PeerDown(_),
        PeerGone = Input::PeerGone(_),
        Members = Input::Members(_),
        HandOver = Input::HandOver,
        DiskSpace = Input::DiskSpace(_),
        Settings = Input::Settings(_),
        LogSynced = Input::LogSynced(_),
        LogFailed = Input::LogFailed(..),
        SegmentReady = Input::SegmentReady(_),
        Storage = Input::Storage(_),
        Tick = Input::Tick,
    }
    /// Outputs of a shard.
    Outputs of Output {
        WriteLog = Output::WriteLog(..),
        PrepareSegment = Output::PrepareSegment(_),
        ReleaseSegment = Output::ReleaseSegment(_),
        ReleaseEarlierEpochs = Output::ReleaseEarlierEpochs,
        Send = Output::Send(..),
        Storage = Output::Storage(_),
        Members = Output::Members(_),
        Link = Output::Link(_),
        Submit = Output::Submit(_),
        Wake = Output::Wake(_),
        Reply = Output::Reply(..),
        Report = Output::Report(_),
    }
    /// Jobs of its storage thread.
    Jobs of StorageJob {
        Apply = StorageJob::Apply { .. },
        Read = StorageJob::Read { .. },
        Persist = StorageJob::Persist,
        Purge = StorageJob::Purge { .. },
        SnapshotOpen = StorageJob::SnapshotOpen { .. },
        SnapshotRead = StorageJob::SnapshotRead { .. },
        SnapshotClose = StorageJob::SnapshotClose { .. },
        SnapshotStage = StorageJob::SnapshotStage { .. },
        SnapshotForget = StorageJob::SnapshotForget { .. },
        SnapshotInstall = StorageJob::SnapshotInstall { .. },
        KeepDivergentData = StorageJob::KeepDivergentData { .. },
        Scrub = StorageJob::Scrub { .. },
    }
    /// Events that it reports.
    Events of Event {
        BecameLeader = Event::BecameLeader(..),
        BecameFollower = Event::BecameFollower(..),
        MembershipChanged = Event::MembershipChanged(..),
        JoinTimedOut = Event::JoinTimedOut(_),
        FormatRaised = Event::FormatRaised(_),
        MessageRejected = Event::MessageRejected(..),
        LogDiskStalled = Event::LogDiskStalled,
        LogDiskRecovered = Event::LogDiskRecovered(_),
        DiskSpaceChanged = Event::DiskSpaceChanged(..),
        Damaged = Event::Damaged(_),
        RolledBack = Event::RolledBack(..),
        Diverged = Event::Diverged { .. },
        DivergentDataKept = Event::DivergentDataKept(..),
        ReplicasDiffer = Event::ReplicasDiffer { .. },
        FullResync = Event::FullResync(_),
        Failed = Event::Failed(_),
        SnapshotStarted = Event::SnapshotStarted(..),
        SnapshotResumed = Event::SnapshotResumed(..),
        SnapshotSent = Event::SnapshotSent(..),
        SnapshotInstalled = Event::SnapshotInstalled(..),
        LogTruncated = Event::LogTruncated(..),
        ClockJumped = Event::ClockJumped { .. },
    }
    /// Messages between replicas.
    Bodies of Body {
        Raft = Body::Raft(_),
        Forward = Body::Forward { .. },
        Read = Body::Read { .. },
        ForwardReply = Body::ForwardReply { .. },
        Transfer = Body::Transfer { .. },
        Members = Body::Members(_),
        SnapshotChunk = Body::SnapshotChunk { .. },
        SnapshotAck = Body::SnapshotAck { .. },
        ClockRequest = Body::ClockRequest { .. },
        ClockReport = Body::ClockReport { .. },
        DiskSpace = Body::DiskSpace(_),
        Scrub = Body::Scrub { .. },
        Scrubbed = Body::Scrubbed { .. },
        Differs = Body::Differs { .. },
    }
    /// Messages of Raft.
    RaftMessages of MessageKind {
        Append = MessageKind::Append,
        AppendResponse = MessageKind::AppendResponse,
        Heartbeat = MessageKind::Heartbeat,
        HeartbeatResponse = MessageKind::HeartbeatResponse,
        RequestPreVote = MessageKind::RequestPreVote,
        RequestPreVoteResponse = MessageKind::RequestPreVoteResponse,
        RequestVote = MessageKind::RequestVote,
        RequestVoteResponse = MessageKind::RequestVoteResponse,
        Snapshot = MessageKind::Snapshot,
        TimeoutNow = MessageKind::TimeoutNow,
        ReadIndex = MessageKind::ReadIndex,
        ReadIndexResponse = MessageKind::ReadIndexResponse,
        Foreign = MessageKind::Foreign,
    }
    /// Requests of clients.
    Requests of Operation {
        Write = Operation::Write(_),
        Read = Operation::Read(..),
        Transfer = Operation::Transfer(..),
        Status = Operation::Status,
        PauseWrites = Operation::PauseWrites(_),
    }
    /// Errors that clients receive.
    Errors of Error {
        BucketNotFound = Error::BucketNotFound(_),
        BucketExists = Error::BucketExists(_),
        InvalidArgument = Error::InvalidArgument(_),
        ConditionFailed = Error::ConditionFailed,
        NoLeader = Error::NoLeader,
        NotReady = Error::NotReady(_),
        OutcomeUnknown = Error::OutcomeUnknown,
        SessionExpired = Error::SessionExpired,
        Overloaded = Error::Overloaded(_),
        QuotaExceeded = Error::QuotaExceeded(_),
        Refused = Error::Refused(_) | Error::FutureVersion(_) | Error::NoHistory(_) | Error::Importing(_),
        DeadlineExceeded = Error::DeadlineExceeded,
        Compacted = Error::Compacted(_),
        DataLoss = Error::DataLoss(_) | Error::ReplyLost(_),
        NotFound = Error::NotFound(_) | Error::Keyspace(_),
        Unauthenticated = Error::Unauthenticated(_),
        PermissionDenied = Error::PermissionDenied(_),
        Explained = Error::Explained { .. },
    }
}

/// Returns the kind of work that an output is. Heartbeats are none.
pub fn work_of(output: &Output) -> Option<&'static str> {
    Some(match output {
        Output::Send(_, Envelope { body: Body::Raft(message), .. }) => match RaftMessages::of(&message.kind()) {
            RaftMessages::Heartbeat | RaftMessages::HeartbeatResponse => return None,
            kind => RaftMessages::NAMES[kind as usize],
        },
        Output::Send(_, envelope) => Bodies::NAMES[Bodies::of(&envelope.body) as usize],
        Output::Storage(job) => Jobs::NAMES[Jobs::of(job) as usize],
        Output::Report(event) => Events::NAMES[Events::of(event) as usize],
        output => Outputs::NAMES[Outputs::of(output) as usize],
    })
}

/// The counts of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Turns of shards.
    pub turns: u64,
    /// Starts of nodes.
    pub starts: u64,
    /// Installed snapshots.
    pub snapshots: u64,
    /// Log truncations.
    pub truncations: u64,
    /// Messages that the guard rejected.
    pub refused_messages: u64,
    /// Seals that were written at starts.
    pub seals: u64,
    inputs: [u64; Inputs::NAMES.len()],
    outputs: [u64; Outputs::NAMES.len()],
    jobs: [u64; Jobs::NAMES.len()],
    events: [u64; Events::NAMES.len()],
    bodies: [u64; Bodies::NAMES.len()],
    raft_messages: [u64; RaftMessages::NAMES.len()],
    requests: [u64; Requests::NAMES.len()],
    errors: [u64; Errors::NAMES.len()],
    operations: Operations,
    /// What has become of the writes that the reference model has judged.
    pub(crate) outcomes: Tally,
    /// How often the site of each mutation was reached, by the mutation's number, file and line.
    #[cfg(feature = "mutations")]
    sites: BTreeMap<(u8, &'static str, u32), u64>,
}

/// The name of a category, and the counts of its kinds.
pub type Counted = (&'static str, Vec<(&'static str, u64)>);

impl Coverage {
    /// Counts an input of one shard.
    pub fn input(&mut self, input: &Input) {
        self.inputs[Inputs::of(input) as usize] += 1;
    }

    /// Counts an input of several shards.
    pub fn inputs(&mut self, input: &Input, shards: usize) {
        self.inputs[Inputs::of(input) as usize] += shards as u64;
    }

    /// Counts a message from a peer.
    pub fn message(&mut self, envelope: &Envelope) {
        self.inputs[Inputs::Message as usize] += 1;
        self.bodies[Bodies::of(&envelope.body) as usize] += 1;
        if let Body::Raft(message) = &envelope.body {
            self.raft_messages[RaftMessages::of(&message.kind()) as usize] += 1;
        }
    }

    /// Counts a request of a client.
    pub fn request(&mut self, request: &Request) {
        self.inputs[Inputs::Request as usize] += 1;
        self.requests[Requests::of(&request.operation) as usize] += 1;
        if let Operation::Read(_, _, read) = &request.operation {
            self.operations.read(read);
        }
    }

    /// Counts the answer to a request.
    pub(crate) fn answer(&mut self, answer: &Result<Reply, Error>) {
        self.operations.answer(answer);
        if let Err(error) = answer {
            self.error(error);
        }
    }

    /// Counts an output of a shard.
    pub fn output(&mut self, output: &Output) {
        self.outputs[Outputs::of(output) as usize] += 1;
        if let Output::Storage(StorageJob::Apply { entries, .. }) = output {
            entries.iter().for_each(|entry| self.operations.entry(entry));
        }
        match output {
            Output::Storage(job) => self.jobs[Jobs::of(job) as usize] += 1,
            Output::Report(event) => self.events[Events::of(event) as usize] += 1,
            _ => {}
        }
    }

    /// Counts an error that a client receives.
    pub fn error(&mut self, error: &Error) {
        self.errors[Errors::of(error) as usize] += 1;
        if let Error::Explained { error, .. } = error {
            self.error(error);
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Coverage) {
        self.turns += other.turns;
        self.starts += other.starts;
        self.snapshots += other.snapshots;
        self.truncations += other.truncations;
        self.refused_messages += other.refused_messages;
        self.seals += other.seals;
        let sum = |own: &mut [u64], other: &[u64]| own.iter_mut().zip(other).for_each(|(own, other)| *own += other);
        sum(&mut self.inputs, &other.inputs);
        sum(&mut self.outputs, &other.outputs);
        sum(&mut self.jobs, &other.jobs);
        sum(&mut self.events, &other.events);
        sum(&mut self.bodies, &other.bodies);
        sum(&mut self.raft_messages, &other.raft_messages);
        sum(&mut self.requests, &other.requests);
        sum(&mut self.errors, &other.errors);
        self.operations.add(&other.operations);
        self.outcomes.add(&other.outcomes);
        #[cfg(feature = "mutations")]
        other.sites.iter().for_each(|(site, times)| *self.sites.entry(*site).or_default() += times);
    }

    /// Counts how often sites of mutations were reached.
    #[cfg(feature = "mutations")]
    pub fn reached(&mut self, sites: Vec<Reached>) {
        for Reached { mutation, site, times } in sites {
            *self.sites.entry((mutation.number(), site.file(), site.line())).or_default() += times;
        }
    }

    /// Returns for each mutation the sites that were reached, and how often.
    #[cfg(feature = "mutations")]
    pub fn sites(&self) -> Vec<(Mutation, Vec<(String, u64)>)> {
        let of = |mutation: Mutation| {
            let own = self.sites.iter().filter(|((number, ..), _)| *number == mutation.number());
            (mutation, own.map(|((_, file, line), times)| (format!("{file}:{line}"), *times)).collect())
        };
        Mutation::ALL.iter().copied().map(of).collect()
    }

    /// Returns all counts by category and kind.
    pub fn categories(&self) -> Vec<Counted> {
        let named = |names: &'static [&'static str], counts: &[u64]| {
            names.iter().copied().zip(counts.iter().copied()).collect::<Vec<_>>()
        };
        let own = [
            ("message", named(Bodies::NAMES, &self.bodies)),
            ("raft message", named(RaftMessages::NAMES, &self.raft_messages)),
            ("request", named(Requests::NAMES, &self.requests)),
            ("error", named(Errors::NAMES, &self.errors)),
            ("input", named(Inputs::NAMES, &self.inputs)),
            ("output", named(Outputs::NAMES, &self.outputs)),
            ("storage job", named(Jobs::NAMES, &self.jobs)),
            ("event", named(Events::NAMES, &self.events)),
        ];
        own.into_iter().chain(self.operations.categories()).collect()
    }
}
