//! Performs the outputs of a shard: writes its log, passes jobs to its storage thread, and sends
//! messages to peers.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drey_core::copies::{ChunkStart, CopyWarning, SpoolJob};
use drey_core::executor::Round;
use drey_core::log::{BLOCK_BYTES, LogConfig, LogWrite, SegmentId};
use drey_core::operation::{Command, Operation};
use drey_core::system::Members;
use drey_core::wire::{Body, Envelope, Notice};
use drey_core::{DiskSpace, DiskSpaceLevel, Effects, Event, GroupId, Input, NodeId, Output, ReadRound, Ticket};

use super::current_members::CurrentMembers;
use super::handle::ShardHandle;
use super::mail::Mail;
use super::storage_jobs::StorageJobs;
use crate::extension::questions::Questions;
use crate::files::log_files::{LogDirectory, LogFileError, Segment};
use crate::metrics::ReadRounds;
use crate::node::shared::StopReason;
use crate::peers::link::{PeerLink, Urgency};
use crate::runtime;

/// The pause before a log segment that could not be created is tried again, for instance on a full
/// disk.
const PREPARE_RETRY: Duration = Duration::from_millis(500);

const SUBMIT_TIMEOUT_MS: u64 = 2_000;

/// What the log of a node says about a replica that lacks acknowledged entries.
pub(crate) const LOST_ENTRIES: &str = "acknowledged log entries are missing: the disk was rolled back. The node votes \
    only for members that have them, until it has copied them. If all those are lost, use `drey start --recover`";

/// Performs one shard's outputs.
pub(crate) struct ShardEffects {
    pub handle: Rc<ShardHandle>,
    pub links: BTreeMap<NodeId, Rc<PeerLink>>,
    pub storage: StorageJobs,
    /// `None` if the node keeps its log in memory. Core has all that a running node needs of the
    /// log, so nothing is written then.
    pub log_directory: Option<LogDirectory>,
    pub log_config: LogConfig,
    pub segments: Rc<RefCell<HashMap<SegmentId, Segment>>>,
    /// Segments of earlier epochs. The last shard that needs them releases them.
    pub earlier_segments: Vec<SegmentId>,
    pub read_rounds: ReadRounds,
    pub members: CurrentMembers,
    pub questions: Questions,
    /// The time of the current turn.
    pub now_ms: u64,
}

impl Effects for ShardEffects {
    fn perform(&mut self, output: Output) {
        match output {
            Output::WriteLog(ticket, write) => self.write_log(ticket, &write),
            Output::PrepareSegment(segment) => self.prepare(segment),
            Output::ReleaseSegment(segment) => self.release(vec![segment]),
            Output::ReleaseEarlierEpochs => {
                if self.handle.node.shared.need_earlier_epochs.fetch_sub(1, Ordering::AcqRel) == 1 {
                    self.release(self.earlier_segments.clone());
                }
            }
            Output::Send(peer, envelope @ Envelope { body: Body::Forward { .. }, .. }) => {
                if let Some(link) = self.links.get(&peer) {
                    link.forward(envelope, &self.handle.node.shared);
                }
            }
            Output::Send(peer, mut envelope) => {
                let Some(link) = self.links.get(&peer) else { return };
                self.handle.round_trips.start(peer, &mut envelope, &self.handle.metrics);
                if !link.send(&envelope, Urgency::Now, &self.handle.node.shared) {
                    self.handle.round_trips.lost(peer);
                }
            }
            Output::Storage(job) => self.storage.push(job),
            Output::Members(members) => {
                if let Some(members) = self.members.take_own(members) {
                    self.send_members(members);
                }
            }
            Output::Link(members) => self.link(&members),
            Output::Submit(command) => self.submit(command),
            Output::Wake(after_ms) => {
                let handle = Rc::clone(&self.handle);
                runtime::spawn(async move {
                    runtime::sleep(Duration::from_millis(after_ms)).await;
                    handle.push(Input::Tick);
                });
            }
            Output::Reply(id, answer) => self.handle.answer(id, answer),
            Output::Report(event) => {
                self.handle.metrics.reported(&event);
                self.report(&event);
            }
        }
    }

    fn send_lazily(&mut self, peer: NodeId, envelope: Envelope) {
        if let Some(link) = self.links.get(&peer) {
            link.send(&envelope, Urgency::Soon, &self.handle.node.shared);
        }
    }

    fn send_notice(&mut self, peer: NodeId, notice: Notice) {
        if let Some(link) = self.links.get(&peer) {
            link.send_notice(&notice, &self.handle.node.shared);
        }
    }

    fn run_round(&mut self, round: Round) {
        self.storage.push_round(round);
    }

    fn spool(&mut self, job: SpoolJob) {
        self.storage.copies.start(job, &self.handle);
    }

    fn seek_snapshot(&mut self, ticket: Ticket, start: ChunkStart) {
        self.storage.seek_snapshot(ticket, start);
    }

    fn warn_of_copy(&mut self, CopyWarning { group, peer, problem }: CopyWarning) {
        tracing::warn!(shard = self.handle.shard.0, group = group.0, peer = peer.0, "{problem}");
    }

    fn announce(&mut self, group: GroupId, commands: Bytes) {
        self.storage.prefetch(group, commands, self.now_ms);
    }

    fn observe(&mut self, round: ReadRound) {
        self.read_rounds.observe(round, &self.handle.metrics);
        if let ReadRound::Confirmed(group, committed) = round {
            self.handle.node.shipped().record_read_index(group, committed);
        }
    }
}

impl ShardEffects {
    /// Passes the results of other threads to the inbox.
    pub(crate) fn begin_turn(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for stored in self.handle.stored.borrow_mut().drain(..) {
            self.storage.take(stored, now_ms, &self.handle);
        }
        for request in self.handle.questions.take() {
            self.questions.take(request, &self.links, &self.handle.node.shared, now_ms);
        }
        self.questions.send(&self.links, &self.handle.node.shared, now_ms);
        self.questions.finish(now_ms);
        // This turn takes all that has arrived.
        self.handle.arrived.lower();
    }

    /// Sends the messages of the turn that has ended, and starts its storage jobs.
    pub(crate) fn flush(&mut self) {
        self.links.values().for_each(|link| link.flush(&self.handle.node.shared));
        self.storage.flush(self.now_ms, &self.handle);
        self.handle.flush_replies();
    }

    /// Passes a new list of members to all shards.
    pub(super) fn send_members(&self, members: Arc<Members>) {
        self.handle.node.shared.roster.learn(Arc::clone(&members));
        for (shard, mailbox) in self.handle.node.mailboxes.iter().enumerate() {
            if shard == self.handle.shard.0 as usize {
                self.handle.push(Input::Members(Arc::clone(&members)));
                continue;
            }
            let (mailbox, members) = (mailbox.clone(), Arc::clone(&members));
            runtime::spawn_boxed(async move {
                // A closed mailbox means that the node is stopping.
                let _ = mailbox.send_when_free(Mail::Members(members)).await;
            });
        }
    }

    /// Opens links to all other members, and closes the links to and from removed members.
    pub(crate) fn link(&mut self, members: &Members) {
        let own = NodeId(self.handle.node.shared.identity.node);
        let wanted =
            |id: NodeId, link: &PeerLink| members.get(id).is_some_and(|member| member.address == link.address());
        let gone: Vec<NodeId> = self.links.iter().filter(|(id, link)| !wanted(**id, link)).map(|(id, _)| *id).collect();
        for id in gone {
            if let Some(link) = self.links.remove(&id) {
                link.end(&self.handle);
                self.handle.round_trips.forget(id, &self.handle.metrics);
            }
        }
        for member in members.iter().filter(|member| member.id != own) {
            let link = || PeerLink::start(Rc::clone(&self.handle), member.clone());
            self.links.entry(member.id).or_insert_with(link);
        }
        self.handle
            .incoming_links
            .borrow()
            .iter()
            .filter(|(from, _)| members.is_gone(*from))
            .for_each(|(_, stop)| stop.notify());
    }

    /// Submits an internal write. Nothing waits for its outcome.
    fn submit(&self, command: Command) {
        let handle = Rc::clone(&self.handle);
        runtime::spawn_boxed(async move {
            if let Err(error) =
                handle.request(crate::ClientId::default(), Operation::Write(command), SUBMIT_TIMEOUT_MS).await
            {
                tracing::debug!(%error, "an internal write failed, and will be retried");
            }
        });
    }

    fn write_log(&self, ticket: Ticket, write: &LogWrite) {
        let handle = Rc::clone(&self.handle);
        if self.log_directory.is_none() {
            return handle.push(Input::LogSynced(ticket));
        }
        let Some(segment) = self.segments.borrow().get(&write.segment).cloned() else {
            return handle.push(Input::LogFailed(ticket, format!("segment {:?} is not open", write.segment)));
        };
        let bytes = write.len();
        handle.metrics.log_writes.begin();
        let done = move |result: Result<Duration, LogFileError>| {
            handle.push(match result {
                Ok(took) => {
                    handle.metrics.log_syncs.record(took);
                    handle.metrics.log_writes.end(bytes, took);
                    Input::LogSynced(ticket)
                }
                Err(error) => Input::LogFailed(ticket, error.to_string()),
            });
        };
        segment.write_then(write.offset, write.len(), |buffer| write.encode_into(buffer), done);
    }

    fn prepare(&self, id: SegmentId) {
        let handle = Rc::clone(&self.handle);
        let Some(directory) = self.log_directory.clone() else { return handle.push(Input::SegmentReady(id)) };
        let segments = Rc::clone(&self.segments);
        let mut header = vec![0; BLOCK_BYTES];
        self.log_config.header(id).encode_into(&mut header);
        runtime::spawn_boxed(async move {
            let segment = loop {
                match directory.create(&id.to_string(), header.clone()).await {
                    Ok(segment) => break segment,
                    Err(error) => tracing::error!(%error, "cannot create a log segment"),
                }
                runtime::sleep(PREPARE_RETRY).await;
            };
            segments.borrow_mut().insert(id, segment);
            handle.push(Input::SegmentReady(id));
        });
    }

    fn release(&self, ids: Vec<SegmentId>) {
        let Some(directory) = self.log_directory.clone() else { return };
        ids.iter().for_each(|id| drop(self.segments.borrow_mut().remove(id)));
        runtime::spawn_boxed(async move {
            for id in ids {
                if let Err(error) = directory.release(&id.to_string()).await {
                    tracing::warn!(%error, "cannot release a log segment");
                }
            }
        });
    }

    fn report(&self, event: &Event) {
        let shard = self.handle.shard.0;
        match event {
            Event::Failed(why) => {
                tracing::error!(shard, why, "the shard has stopped");
                self.handle.node.shared.end(StopReason::Failed(why.clone()));
                self.handle.arrived.notify();
            }
            Event::Damaged(why) => {
                tracing::error!(shard, why, "the files are damaged");
                self.handle.node.shared.end(StopReason::Damaged(why.clone()));
                self.handle.arrived.notify();
            }
            Event::RolledBack(group, leader, index) => {
                tracing::error!(shard, group = group.0, leader = leader.0, index = index.0, "{LOST_ENTRIES}");
            }
            Event::Diverged { group, leader, common, committed } => {
                tracing::error!(
                    shard,
                    group = group.0,
                    leader = leader.0,
                    common = common.map(|index| index.0),
                    committed = committed.0,
                    "committed log entries differ from the leader's: a disk was rolled back. Copying the leader's \
                     data; the different keys of this node are kept for `drey recover`"
                );
            }
            Event::DivergentDataKept(group, sum) => {
                tracing::error!(
                    shard,
                    group = group.0,
                    keys = sum.keys,
                    bytes = sum.bytes,
                    left_out = sum.left_out,
                    "kept the keys that the leader does not have: stop this node, and run `drey recover`"
                );
            }
            Event::FullResync(group) => {
                tracing::error!(
                    shard,
                    group = group.0,
                    "the data of this replica differs from a majority: copying it again from the leader"
                );
            }
            Event::ReplicasDiffer { group, index, replicas, majority } => {
                let consequence = match majority {
                    true => "the listed replicas differ from a majority",
                    false => "no majority agrees: compare them with a backup, and remove the wrong members",
                };
                tracing::error!(
                    shard,
                    group = group.0,
                    index = index.0,
                    ?replicas,
                    "the replicas of a group differ: {consequence}"
                );
            }
            Event::LogDiskStalled => {
                tracing::warn!(shard, "the log's disk does not respond: transferring leadership to other members");
            }
            Event::DiskSpaceChanged(space, level) => disk_space_changed(shard, *space, *level),
            Event::LogDiskRecovered(waited_ms) => tracing::warn!(shard, waited_ms, "the log's disk responds again"),
            Event::MembershipChanged(group, voters, learners) => {
                let [voters, learners] = [voters, learners].map(|ids| ids.iter().map(|id| id.0).collect::<Vec<_>>());
                tracing::info!(shard, group = group.0, ?voters, ?learners, "membership changed");
            }
            Event::MessageRejected(from, group, why) => {
                tracing::warn!(shard, from = from.0, group = group.0, why, "rejected a message from a peer");
            }
            Event::JoinTimedOut(member) => {
                tracing::warn!(member = member.0, "the new member did not start in time, and was removed");
            }
            Event::FormatRaised(format) => {
                tracing::info!(format, "all members support this data format: the cluster uses it from now on");
            }
            Event::BecameLeader(group, term) => tracing::info!(shard, group = group.0, term = term.0, "became leader"),
            Event::BecameFollower(group, term, leader) => {
                tracing::debug!(
                    shard,
                    group = group.0,
                    term = term.0,
                    leader = leader.map(|leader| leader.0),
                    "became follower"
                );
            }
            Event::SnapshotStarted(group, peer, index) => {
                tracing::info!(shard, group = group.0, peer = peer.0, index = index.0, "sending snapshot");
            }
            Event::SnapshotResumed(group, peer, index) => {
                tracing::info!(shard, group = group.0, peer = peer.0, index = index.0, "resuming snapshot");
            }
            Event::SnapshotSent(group, peer, index, bytes, took_ms) => {
                tracing::info!(shard, group = group.0, peer = peer.0, index = index.0, bytes, took_ms, "sent snapshot");
            }
            Event::SnapshotInstalled(group, index) => {
                tracing::info!(shard, group = group.0, index = index.0, "installed snapshot");
            }
            Event::ClockJumped { group, from_ms, to_ms } => {
                let hours = (to_ms - from_ms) / 3_600_000;
                tracing::warn!(
                    shard,
                    group = group.0,
                    from_ms,
                    to_ms,
                    "the group's clock moved forward by more than {hours} h, as most nodes' wall clocks show: keys \
                     that expired in the meantime were deleted"
                );
            }
            Event::LogTruncated(group, index) => {
                tracing::debug!(shard, group = group.0, index = index.0, "truncated the log");
            }
        }
    }
}

fn disk_space_changed(shard: u32, DiskSpace { free_bytes, reserve_bytes }: DiskSpace, level: DiskSpaceLevel) {
    if shard > 0 {
        // All shards report this event, but one log line is enough.
        return;
    }
    match level {
        DiskSpaceLevel::Enough => {
            tracing::warn!(free_bytes, reserve_bytes, "the disk has space again: writes continue")
        }
        DiskSpaceLevel::Low => tracing::error!(
            free_bytes,
            reserve_bytes,
            "disk space is low: transferring leadership to other members. Writes that need space are refused unless \
             a majority of the members has enough. Free some space, or use a larger disk"
        ),
        DiskSpaceLevel::Exhausted => tracing::error!(
            free_bytes,
            reserve_bytes,
            "the disk is full: this node accepts no data until there is space. Free some space, or use a larger disk"
        ),
    }
}
