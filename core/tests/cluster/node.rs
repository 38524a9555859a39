//! A node: its shards, driven by `turn`, on a simulated disk and a memory store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_core::copies::{ChunkStart, CopyStatus, CopyWarning, SpoolBlock, SpoolDone, SpoolJob};
use drey_core::executor::{FinishedRound, Round};
use drey_core::log::{SegmentId, rewrite};
use drey_core::machine::Machine;
use drey_core::machine::apply::AppliedClock;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Command, Operation, Reply, Request, ShardStatus};
use drey_core::placement::{SYSTEM_GROUP, all_groups, shard_of};
use drey_core::recovery::quorum_loss::SoleMember;
use drey_core::storage_jobs::{StorageJob, StorageWorker};
use drey_core::store::{Read, Store};
use drey_core::system::Founder;
use drey_core::wire::frame::FrameReader;
use drey_core::wire::{Envelope, Notice};
use drey_core::{
    ClusterId, Config, Effects, GroupId, Inbox, Input, LogIndex, NodeId, Output, RequestId, Shard, ShardId, Tick,
    Ticket, start_shard, turn,
};

use super::disk::{Disk, Done, Torn};
use super::network::Frame;
use super::rounds;
use super::store::SharedStore;

/// The ids of requests that shards submit themselves begin here.
const SUBMITTED: u64 = 1 << 62;

/// The time that wall clocks show when a test begins.
pub(crate) const WALL_MS: u64 = 1_700_000_000_000;

/// The settings that all nodes of a cluster have in common.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub groups: u32,
    /// Grows with each recovery from a lost quorum.
    pub epoch: u64,
    pub format: u16,
    pub founders: Vec<Founder>,
    pub timing: Timing,
    pub log: LogLimits,
    pub transfer: TransferLimits,
    pub scrub: ScrubLimits,
    pub voters_max: usize,
    pub has_spool: bool,
    pub backlog_bytes_max: usize,
}

/// A node, running or stopped.
pub(crate) struct Node {
    pub id: u64,
    pub shards: u32,
    pub disk: Disk,
    pub store: SharedStore,
    /// While set, the storage thread does nothing.
    pub store_held: bool,
    /// While set, the shards do not get the results of their rounds.
    pub rounds_held: bool,
    /// While set, the jobs of the spool fail.
    pub spool_failing: bool,
    pub now: Tick,
    starts: u64,
    /// The number of writes that its shards have submitted themselves.
    submitted: u64,
    /// The newest format that its version supports.
    pub format: u16,
    settings: Settings,
    running: Option<Running>,
}

struct Running {
    shards: Vec<Executor>,
    readers: BTreeMap<(u64, u32), FrameReader>,
    /// The segments of earlier starts, until all shards have carried over their groups.
    earlier: Vec<SegmentId>,
    carried: BTreeSet<u32>,
}

struct Executor {
    shard: Shard,
    worker: StorageWorker<SharedStore>,
    inbox: Inbox,
    jobs: VecDeque<StorageJob>,
    finished_rounds: Vec<FinishedRound>,
    spool: BTreeMap<Ticket, SpoolBlock>,
}

impl Executor {
    fn run_spool_job(&mut self, job: SpoolJob, fails: bool) {
        let done = match job {
            SpoolJob::Write(ticket, _) | SpoolJob::Read(ticket) if fails => {
                SpoolDone::Failed(ticket, "input/output error".into())
            }
            SpoolJob::Write(ticket, block) => {
                self.spool.insert(ticket, block);
                SpoolDone::Written(ticket)
            }
            SpoolJob::Read(ticket) => SpoolDone::Read(ticket, self.spool[&ticket].clone()),
            SpoolJob::Delete(ticket) => return assert!(self.spool.remove(&ticket).is_some(), "deleted once"),
        };
        self.inbox.spool_done(done);
    }
}

/// What others can observe of a node's turn.
pub(crate) enum Seen {
    Sent {
        shard: u32,
        to: u64,
        envelopes: Vec<Envelope>,
    },
    SentNotice {
        shard: u32,
        to: u64,
        message: Notice,
    },
    /// A line for the trace about a round.
    Round(String),
    Output(Box<Output>),
    /// A line for the trace.
    Note(String),
    /// The first and the last entry of a job that applies entries.
    Applies(GroupId, LogIndex, LogIndex),
    Warning(CopyWarning),
}

#[derive(Default)]
struct Performed {
    outputs: Vec<Output>,
    spool_jobs: Vec<SpoolJob>,
    seeks: Vec<(Ticket, ChunkStart)>,
    warnings: Vec<CopyWarning>,
    notices: Vec<(NodeId, Notice)>,
    rounds: Vec<Round>,
}

impl Effects for Performed {
    fn perform(&mut self, output: Output) {
        self.outputs.push(output);
    }

    fn send_notice(&mut self, peer: NodeId, notice: Notice) {
        self.notices.push((peer, notice));
    }

    fn run_round(&mut self, round: Round) {
        self.rounds.push(round);
    }

    fn spool(&mut self, job: SpoolJob) {
        self.spool_jobs.push(job);
    }

    fn seek_snapshot(&mut self, ticket: Ticket, start: ChunkStart) {
        self.seeks.push((ticket, start));
    }

    fn warn_of_copy(&mut self, warning: CopyWarning) {
        self.warnings.push(warning);
    }
}

impl Node {
    pub(crate) fn new(id: u64, shards: u32, settings: Settings) -> Node {
        Node {
            id,
            shards,
            disk: Disk::default(),
            store: SharedStore::new(),
            store_held: false,
            rounds_held: false,
            spool_failing: false,
            now: Tick { mono_ms: 1_000_000, wall_ms: WALL_MS },
            starts: 0,
            submitted: 0,
            format: settings.format,
            settings,
            running: None,
        }
    }

    pub(crate) fn config(&self, shard: u32) -> Config {
        Config {
            node: NodeId(self.id),
            cluster: ClusterId(7),
            epoch: self.settings.epoch,
            shard: ShardId(shard),
            shards: self.shards,
            groups: self.settings.groups,
            voters_max: self.settings.voters_max,
            changes_bytes_max: 1 << 20,
            format: self.format,
            founders: self.settings.founders.clone(),
            timing: self.settings.timing,
            log: self.settings.log,
            transfer: self.settings.transfer,
            scrub: self.settings.scrub,
        }
    }

    /// Returns the cluster's data format, as far as this node knows it.
    pub(crate) fn cluster_format(&self) -> u16 {
        let shards = self.running.iter().flat_map(|running| &running.shards);
        let members = shards.filter_map(|executor| executor.worker.group(SYSTEM_GROUP)?.members());
        members.map(|members| members.format()).max().unwrap_or_default()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts the node on its disk and store.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        self.starts += 1;
        let found = self.disk.recover(&self.config(0).log_config()).map_err(|damage| damage.to_string())?;
        let mut shards = Vec::new();
        for number in 0..self.shards {
            let seed = self.id * 1000 + self.starts;
            let (mut shard, worker) = start_shard(self.config(number), seed, self.now, &found, self.store.clone())
                .map_err(|error| error.to_string())?;
            shard.limit_backlog(
                drey_core::budget::Budget::of_one(self.settings.backlog_bytes_max),
                self.settings.backlog_bytes_max,
            );
            if self.settings.has_spool {
                shard.enable_spool();
            }
            shards.push(Executor {
                shard,
                worker,
                inbox: Inbox::default(),
                jobs: VecDeque::new(),
                finished_rounds: Vec::new(),
                spool: BTreeMap::new(),
            });
        }
        let running = Running { shards, readers: BTreeMap::new(), earlier: found.segments, carried: BTreeSet::new() };
        self.running = Some(running);
        Ok(())
    }

    /// Makes a stopped node the only member, like `drey start --recover`. Returns the new epoch.
    pub(crate) fn continue_alone(&mut self) -> Result<u64, String> {
        let config = self.config(0);
        let found = self.disk.scan(&config.log_config()).map_err(|damage| damage.to_string())?;
        let (node, epoch) = (config.node, config.epoch + 1);
        let survivor = SoleMember { node, epoch, groups: config.groups, founders: config.founders };
        let mut logs = BTreeMap::new();
        for group in all_groups(config.groups) {
            let recovered = survivor.recover(group, found.groups.get(&group).cloned(), &mut self.store)?;
            logs.insert(group, recovered.log);
        }
        self.store.persist().map_err(|error| error.to_string())?;
        let (segment, bytes) = rewrite(config.cluster, node, found.next_epoch, &logs);
        self.disk.add(segment, bytes);
        self.settings.founders.retain(|founder| founder.id == node);
        self.settings.epoch = epoch;
        Ok(epoch)
    }

    /// The cluster's epoch, as far as this node knows.
    pub(crate) fn epoch(&self) -> u64 {
        self.settings.epoch
    }

    /// Loses the power. The store keeps the first `keep` of the batches that were not persisted.
    pub(crate) fn crash(&mut self, torn: Torn, keep: Option<usize>) {
        self.running = None;
        self.disk.crash(torn);
        self.disk.held = false;
        self.disk.failing = false;
        self.store_held = false;
        self.rounds_held = false;
        self.store.crash(keep);
    }

    /// Creates a node that joins, and learns everything from the others.
    pub(crate) fn joined(id: u64, shards: u32, settings: Settings) -> Node {
        Node::new(id, shards, Settings { founders: Vec::new(), ..settings })
    }

    /// Returns the number of the shard that has a group.
    pub(crate) fn shard_of(&self, group: GroupId) -> u32 {
        shard_of(group, self.shards).0
    }

    /// Returns the inbox of a shard. The node must be running.
    pub(crate) fn inbox(&mut self, shard: u32) -> &mut Inbox {
        let running = self.running.as_mut().expect("the node runs");
        &mut running.shards[shard as usize].inbox
    }

    /// Returns the status of each shard.
    pub(crate) fn statuses(&mut self) -> Vec<(u32, ShardStatus)> {
        let now = self.now;
        let shards = self.running.iter_mut().flat_map(|running| &mut running.shards);
        let status = |(number, executor): (usize, &mut Executor)| {
            let request = Request { deadline_ms: u64::MAX, operation: Operation::Status };
            let mut out = Vec::new();
            executor.shard.receive(now, Input::Request(RequestId(0), request), &mut out);
            match out.pop() {
                Some(Output::Reply(_, Ok(Reply::Status(status)))) => (number as u32, status),
                other => panic!("not a status: {other:?}"),
            }
        };
        shards.enumerate().map(status).collect()
    }

    /// Returns the copies that it sends or receives, and the number of blocks in its spools.
    pub(crate) fn copies(&self) -> (Vec<CopyStatus>, usize) {
        let shards = || self.running.iter().flat_map(|running| &running.shards);
        (
            shards().flat_map(|executor| executor.shard.copies()).collect(),
            shards().map(|executor| executor.spool.len()).sum(),
        )
    }

    /// Returns why a shard has stopped serving, if one has.
    pub(crate) fn failed(&self) -> Option<String> {
        let shards = &self.running.as_ref()?.shards;
        shards.iter().find_map(|executor| executor.shard.failed().map(str::to_owned))
    }

    /// Passes an input to all shards.
    pub(crate) fn tell(&mut self, input: &Input) {
        for executor in self.running.iter_mut().flat_map(|running| &mut running.shards) {
            executor.inbox.add(input.clone());
        }
    }

    pub(crate) fn require_member_changes(&mut self, changes: Option<u64>) {
        for executor in self.running.iter_mut().flat_map(|running| &mut running.shards) {
            executor.shard.require_member_changes(changes);
        }
    }

    /// Receives a frame. Returns false if it was ignored.
    pub(crate) fn receive(&mut self, from: u64, frame: Frame) -> bool {
        let shards = self.shards;
        let Some(running) = &mut self.running else { return false };
        let reader = running.readers.entry((from, frame.shard)).or_default();
        let read = reader.receive(frame.bytes, &mut Vec::new()).expect("frames arrive as they were sent");
        for envelope in read.iter().flatten() {
            let shard = shard_of(envelope.group, shards).0 as usize;
            running.shards[shard].inbox.add(Input::Message(NodeId(from), envelope.clone()));
        }
        if let Some(message) = frame.notice
            && read.is_some()
        {
            let shard = shard_of(message.group(), shards).0 as usize;
            running.shards[shard].inbox.notice(NodeId(from), message);
        }
        read.is_some()
    }

    /// Completes the jobs of the disk and the storage thread, and the rounds, unless they are held.
    pub(crate) fn work(&mut self) {
        let Some(running) = &mut self.running else { return };
        for done in self.disk.work() {
            let (shard, input) = match done {
                Done::Synced { shard, ticket } => (shard, Input::LogSynced(ticket)),
                Done::Prepared { shard, segment } => (shard, Input::SegmentReady(segment)),
                Done::Failed { shard, ticket } => (shard, Input::LogFailed(ticket, "input/output error".into())),
            };
            running.shards[shard as usize].inbox.add(input);
        }
        for executor in &mut running.shards {
            while !self.store_held
                && let Some(job) = executor.jobs.pop_front()
            {
                // The released result lacks the work of long writes.
                executor.inbox.add(Input::Storage(executor.worker.perform(job)));
            }
            if !self.rounds_held {
                executor.finished_rounds.drain(..).for_each(|round| executor.inbox.round_finished(round));
            }
        }
    }

    /// Runs a turn of each shard that has something to do, or of all shards if `all` is set.
    pub(crate) fn turn(&mut self, all: bool) -> Vec<Seen> {
        let mut seen = Vec::new();
        for number in 0..self.shards {
            let now = self.now;
            let Some(running) = &mut self.running else { continue };
            let executor = &mut running.shards[number as usize];
            if executor.inbox.is_empty() && !all {
                continue;
            }
            let mut performed = Performed::default();
            turn(&mut executor.shard, now, &mut executor.inbox, &mut Vec::new(), &mut performed);
            performed.seeks.into_iter().for_each(|(ticket, start)| executor.worker.seek_snapshot(ticket, start));
            performed.spool_jobs.into_iter().for_each(|job| executor.run_spool_job(job, self.spool_failing));
            seen.extend(performed.warnings.into_iter().map(Seen::Warning));
            for round in performed.rounds {
                let (finished, lines) = rounds::run(round, &executor.worker);
                executor.finished_rounds.push(finished);
                seen.extend(lines.into_iter().map(Seen::Round));
            }
            self.perform(number, performed.outputs, &mut seen);
            for (to, message) in performed.notices {
                seen.push(Seen::SentNotice { shard: number, to: to.0, message });
            }
        }
        seen
    }

    fn perform(&mut self, number: u32, outputs: Vec<Output>, seen: &mut Vec<Seen>) {
        let config = self.config(number).log_config();
        let mut sent: BTreeMap<u64, Vec<Envelope>> = BTreeMap::new();
        for output in outputs {
            let running = self.running.as_mut().expect("it just took a turn");
            match output {
                Output::WriteLog(ticket, write) => {
                    let (bytes, at, segment) = (write.len(), write.offset, write.segment.number);
                    seen.push(Seen::Note(format!("writes {bytes} bytes at {at} of log segment {segment}")));
                    self.disk.write(number, ticket, &write);
                }
                Output::PrepareSegment(segment) => self.disk.prepare(number, config, segment),
                Output::ReleaseSegment(segment) => {
                    seen.push(Seen::Note(format!("releases log segment {}", segment.number)));
                    self.disk.remove(segment);
                }
                Output::ReleaseEarlierEpochs => {
                    assert!(running.carried.insert(number), "said once");
                    if running.carried.len() == self.shards as usize {
                        std::mem::take(&mut running.earlier).into_iter().for_each(|segment| self.disk.remove(segment));
                    }
                }
                Output::Send(to, envelope) => sent.entry(to.0).or_default().push(envelope),
                Output::Members(members) => self.tell(&Input::Members(members)),
                Output::Submit(command) => self.submit(command),
                // Here, time passes in whole ticks, and each tick has a turn.
                Output::Wake(_) => {}
                Output::Reply(RequestId(id), _) if id >= SUBMITTED => {}
                Output::Storage(job) => {
                    seen.extend(matches!(job, StorageJob::Persist).then(|| Seen::Note("persists its store".into())));
                    if let StorageJob::Apply { group, entries } = &job {
                        seen.push(Seen::Applies(*group, entries[0].index, entries[entries.len() - 1].index));
                    }
                    running.shards[number as usize].jobs.push_back(job);
                }
                other => seen.push(Seen::Output(Box::new(other))),
            }
        }
        seen.extend(sent.into_iter().map(|(to, envelopes)| Seen::Sent { shard: number, to, envelopes }));
    }

    /// Submits a write for the node itself. Its reply is ignored.
    fn submit(&mut self, command: Command) {
        self.submitted += 1;
        let id = RequestId(SUBMITTED + self.submitted);
        let shard = self.shard_of(command.group(self.settings.groups));
        let deadline_ms = self.now.mono_ms + 1_000;
        let request = Request { deadline_ms, operation: Operation::Write(command) };
        self.inbox(shard).add_request(id, request).expect("there is room");
    }

    /// Returns what a group's clock shows and when a key is due, according to the store.
    pub(crate) fn clock(&self, group: GroupId) -> Option<AppliedClock> {
        let running = self.running.as_ref()?;
        running.shards[self.shard_of(group) as usize].worker.group(group).map(Machine::clock)
    }

    /// Returns how many keys of a bucket are in the store, expired or not.
    pub(crate) fn stored_keys(&self, group: GroupId, bucket: &BucketName) -> usize {
        let Some(running) = &self.running else { return 0 };
        let machine = running.shards[self.shard_of(group) as usize].worker.group(group).expect("the group is here");
        let created = machine.buckets()[bucket].created_version;
        let (start, end) = machine.generation().data(created).range(&KeyRange::default());
        let mut count = 0;
        let scanned = self.store.scan(&start, &end, false, &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        scanned.expect("a memory store does not fail");
        count
    }

    /// Whether a shard, the disk or the store has something to do and is not held.
    pub(crate) fn is_busy(&self) -> bool {
        let Some(running) = &self.running else { return false };
        let busy = |executor: &Executor| {
            !executor.inbox.is_empty()
                || (!self.store_held && !executor.jobs.is_empty())
                || (!self.rounds_held && !executor.finished_rounds.is_empty())
        };
        running.shards.iter().any(busy) || self.disk.has_work()
    }

    /// Returns the hash of a group's applied state.
    pub(crate) fn state_hash(&self, group: GroupId) -> Option<u64> {
        let running = self.running.as_ref()?;
        let executor = &running.shards[self.shard_of(group) as usize];
        Some(executor.worker.state_hash(group).expect("a memory store does not fail"))
    }
}
