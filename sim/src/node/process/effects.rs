//! Performs the effects that a shard asks for, with delays that are drawn from the plan. The
//! process may end between two effects.

use std::collections::VecDeque;
use std::sync::Arc;

use drey_core::config::Config;
use drey_core::log::BLOCK_BYTES;
use drey_core::operation::{Command, Reply};
use drey_core::storage_jobs::StorageJob;
use drey_core::system::Members;
use drey_core::{Error, Event, GroupId, NodeId, Output, RequestId};
use xxhash_rust::xxh3::xxh3_64;

use crate::checkers::Violation;
use crate::faults::Fault;
use crate::node::disk::Disk;
use crate::node::links::{Links, id_by_content};
use crate::node::process::{Completion, PREPARE_RETRY_MS, Pending};
use crate::node::{CrashKind, CrashPoint, PlannedCrash};
use crate::plan::StoragePlan;
use crate::rng::Rng;
use crate::timeline::{Event as TimelineEvent, EventKind, describe};
use crate::trace::coverage::work_of;
use crate::trace::fingerprint::OutputFingerprint;
use crate::workloads::random_writes;
use crate::world::shared::Shared;

/// The buckets of workloads that may have a maximum size.
const BOUNDED_BUCKETS: [&str; 5] = ["hoard", "cache", "collections", "queues", "sometimes-history"];

/// The most effects that are performed after a write of terms and votes before the process ends.
const EFFECTS_AFTER_PROMISE_MAX: u64 = 6;
/// The shortest delay of a slow disk or store.
const SLOW_MS_MIN: u64 = 100;

/// Performs the effects of one turn of a shard.
pub struct EffectRunner<'a> {
    /// The host.
    pub host: usize,
    /// The node.
    pub node: NodeId,
    /// The number of the shard.
    pub number: usize,
    /// The settings of the shard, apart from its number.
    pub config: &'a Config,
    /// The speed of disk and store.
    pub storage: &'a StoragePlan,
    /// Whether the disk has no space for another segment.
    pub is_full: bool,
    /// No log write is synced before this time.
    pub disk_hangs_until_ms: &'a mut u64,
    /// Draws the delays.
    pub rng: &'a mut Rng,
    /// The jobs of the shard's storage thread.
    pub jobs: &'a mut VecDeque<StorageJob>,
    /// When the storage thread has finished all of them.
    pub busy_until_ms: &'a mut u64,
    /// The links to the peers.
    pub links: &'a mut Links,
    /// The effects in progress.
    pub pending: &'a mut Pending,
    /// The node's log disk.
    pub disk: &'a mut Disk,
    /// The state that all hosts share.
    pub shared: &'a mut Shared,
    /// When the shard was last told that a log write is synced.
    pub synced_ms: u64,
    /// How the process will end, if that is planned.
    pub doom: &'a mut Option<PlannedCrash>,
    /// When the process ends after its disk has hung, and how.
    pub stall: &'a mut Option<(u64, CrashKind)>,
    /// How the process ended.
    pub died: &'a mut Option<CrashKind>,
    /// The time and the kind of the process's latest work.
    pub last_work: &'a mut (u64, &'static str),
    /// Replies to clients.
    pub answers: Vec<(RequestId, Result<Reply, Error>)>,
    /// The groups of which the node has become the only voter.
    pub left_alone_in: Vec<GroupId>,
    /// The list of members, if it changed.
    pub new_members: Option<Arc<Members>>,
    /// Peers whose links were closed because they are not members any more.
    pub removed_peers: Vec<NodeId>,
    /// Writes of the node itself.
    pub submitted: Vec<Command>,
    /// The number of shards that have copied what they need from earlier epochs.
    pub carried: &'a mut usize,
}

impl EffectRunner<'_> {
    pub(super) fn perform(&mut self, output: Output) {
        if self.begin(&output) {
            self.start(output);
        }
    }

    /// Records an effect. Returns whether the process lives to start it.
    pub(super) fn begin(&mut self, output: &Output) -> bool {
        if self.died.is_some() || self.dies_before(output) {
            self.shared.trace.hash_only(&OutputFingerprint(output));
            return false;
        }
        self.shared.coverage.output(output);
        if let Some(work) = work_of(output) {
            *self.last_work = (self.shared.now_ms, work);
        }
        let fingerprint = (self.node, self.number, OutputFingerprint(output));
        match output {
            // Replies, log writes and frames are recorded separately.
            Output::Send(..) | Output::WriteLog(..) | Output::Reply(..) => self.shared.trace.hash_only(&fingerprint),
            _ => {
                let text = format_args!("n{}.{} -> {output:?}", self.node, self.number);
                self.shared.trace.event_hashed_as(&fingerprint, text);
            }
        }
        let host = self.host;
        self.shared.trace.timeline_event(|| describe::output(host, output));
        true
    }

    pub(super) fn start(&mut self, output: Output) {
        let host = self.host;
        let performed = match output {
            Output::WriteLog(ticket, write) => {
                let mut bytes = vec![0; write.len()];
                write.encode_into(&mut bytes);
                let (node, number) = (self.node, self.number);
                let hash = xxh3_64(&bytes);
                self.shared.trace.event_hashed_as(&hash, format_args!("n{node}.{number} -> {ticket:?} {write:?}"));
                let due_ms = self.synced_ms(write.len());
                let fails = self.storage.one_fails_in > 0 && self.rng.below(self.storage.one_fails_in) == 0;
                let started = self.disk.write(write.segment, write.offset, bytes, hash);
                let completion = if fails { Completion::LogFails } else { Completion::Log };
                started.map(|op| self.pending.push(due_ms, completion(number, ticket, op)))
            }
            Output::PrepareSegment(segment) if self.is_full => {
                self.shared.faults.record(Fault::NoRoomForSegment);
                self.pending.push(self.shared.now_ms + PREPARE_RETRY_MS, Completion::Retry(self.number, segment));
                Ok(())
            }
            Output::PrepareSegment(segment) => {
                let due_ms = self.synced_ms(0);
                let started = self.disk.prepare_for(&self.config.log_config(), segment, &mut self.shared.faults);
                started.map(|op| self.pending.push(due_ms, Completion::Segment(self.number, segment, op)))
            }
            Output::ReleaseSegment(segment) => {
                self.disk.delete(segment);
                Ok(())
            }
            Output::ReleaseEarlierEpochs => {
                *self.carried += 1;
                Ok(())
            }
            Output::Send(to, envelope) => {
                let bytes = self.links.send(to, self.number, &envelope);
                self.shared.trace.hash_only(&bytes);
                let (links, number) = (&*self.links, self.number);
                let waiting = links.host_of_waiting(to).filter(|_| self.shared.trace.has_timeline());
                let waiting = waiting.map(|peer| (peer, id_by_content((host, peer), &envelope)));
                self.shared.trace.waited.extend(waiting.map(|(_, message_id)| message_id));
                self.shared.trace.timeline_event(|| {
                    let (topic, text) = describe::envelope(&envelope);
                    let event = match waiting.or_else(|| links.last_message_id(host, to, number)) {
                        Some((peer, message_id)) => {
                            TimelineEvent::new(host, topic, text).with_kind(EventKind::Sent(peer, message_id))
                        }
                        None => TimelineEvent::new(host, topic, format!("unsent to n{to}: {text}")),
                    };
                    Some(event.in_group(envelope.group))
                });
                Ok(())
            }
            Output::Storage(mut job) => {
                if let StorageJob::Purge { limit, .. } = &mut job {
                    *limit = self.storage.purge_keys_max.min(*limit);
                }
                let start_ms = self.shared.now_ms.max(*self.busy_until_ms);
                *self.busy_until_ms = start_ms + job_ms(self.storage, self.rng, self.shared);
                self.jobs.push_back(job);
                self.pending.push(*self.busy_until_ms, Completion::Job(self.number));
                Ok(())
            }
            Output::Members(members) => {
                self.new_members = Some(members);
                Ok(())
            }
            Output::Link(members) => {
                self.removed_peers.extend(self.links.set_members(&members));
                Ok(())
            }
            Output::Submit(command) => {
                self.submitted.push(command);
                Ok(())
            }
            Output::Wake(after_ms) => {
                self.pending.push(self.shared.now_ms + after_ms, Completion::Wake(self.number));
                Ok(())
            }
            Output::Reply(id, answer) => {
                // Drills and the workloads with bounded buckets reach other quotas, and judge them.
                if let Err(Error::QuotaExceeded(why)) = &answer
                    && !BOUNDED_BUCKETS.iter().any(|name| why.contains(&format!("bucket {name:?}")))
                    && !why.contains(&format!("bucket \"{}", random_writes::bucket_name("")))
                    && !self.shared.exchange.drilled.contains_key(&id)
                {
                    self.shared.check_space_refusal(why);
                }
                self.answers.push((id, answer));
                Ok(())
            }
            Output::Report(event) => {
                self.handle_event(event);
                Ok(())
            }
        };
        if let Err(seen) = performed {
            let seen = format!("node {} shard {}: {seen}", self.node, self.number);
            self.shared.record_violation(Violation::new("the log's rules for its files", seen));
        }
    }

    /// Returns whether the process ends instead of performing this effect. If it is to end after
    /// this one, that is arranged.
    fn dies_before(&mut self, output: &Output) -> bool {
        let Some(doom) = self.doom else { return false };
        doom.effects = doom.effects.saturating_sub(1);
        if doom.effects > 0 {
            return false;
        }
        let awaited = match doom.behind {
            CrashPoint::Anything => None,
            CrashPoint::Write => Some(matches!(output, Output::WriteLog(..) | Output::PrepareSegment(_))),
            CrashPoint::FirstWrite => {
                Some(matches!(output, Output::WriteLog(_, write) if write.offset == BLOCK_BYTES as u64))
            }
            CrashPoint::Promise => Some(matches!(output, Output::WriteLog(_, write) if write.is_promise())),
        };
        if let Some(is_it) = awaited {
            if is_it && doom.stalls_ms > 0 {
                let until_ms = self.shared.now_ms + doom.stalls_ms;
                *self.disk_hangs_until_ms = until_ms;
                *self.stall = Some((until_ms, doom.death));
                *self.doom = None;
            } else if is_it {
                // The process ends before the next effect. After a write of terms and votes it is
                // one of the next, because messages are sent after such a write.
                doom.effects =
                    if doom.behind == CrashPoint::Promise { self.rng.below(EFFECTS_AFTER_PROMISE_MAX) } else { 0 };
                doom.behind = CrashPoint::Anything;
            }
            return false;
        }
        self.shared.record_fault(
            self.host,
            Fault::DiedInTurn,
            format_args!("node {} shard {}: {doom:?}", self.node, self.number),
        );
        *self.died = Some(doom.death);
        true
    }

    /// Returns when a write of this length will be synced.
    fn synced_ms(&mut self, bytes: usize) -> u64 {
        let written_ms = bytes as u64 / self.storage.log_bytes_per_ms;
        (self.shared.now_ms + written_ms + self.sync_ms()).max(*self.disk_hangs_until_ms)
    }

    fn sync_ms(&mut self) -> u64 {
        let StoragePlan { sync_ms_max, slow_sync, slow_ms_max, .. } = *self.storage;
        delay_ms((sync_ms_max, slow_sync, slow_ms_max), Fault::SlowDisk, self.rng, self.shared)
    }

    /// Checks that a shard considers its log disk stalled only if no write was synced for an
    /// election timeout. It gives up its leadership then.
    fn disk_stalled(&mut self) {
        self.shared.faults.record(Fault::DiskHangs);
        let since_ms = self.shared.now_ms - self.synced_ms;
        if since_ms < self.config.timing.election_ms() {
            let seen = format!("node {} shard {}: its last write was synced {since_ms} ms ago", self.node, self.number);
            self.shared.record_violation(Violation::new("a disk that works is not taken for one that hangs", seen));
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::BecameLeader(group, term) => {
                let result = self.shared.cluster_checker.leads(group, term.0, self.node);
                self.shared.record_result(result);
            }
            Event::MembershipChanged(group, voters, learners) => {
                self.left_alone_in.extend((voters == [self.node]).then_some(group));
                self.shared.configuration_changed(group, &voters, &learners);
            }
            Event::JoinTimedOut(member) => self.shared.member_timed_out(member),
            Event::FormatRaised(format) => self.shared.format_raised(self.host, format),
            Event::MessageRejected(..) => self.shared.coverage.refused_messages += 1,
            Event::SnapshotStarted(group, peer, _) => drop(self.shared.offered.insert((group, peer))),
            Event::SnapshotInstalled(..) => self.shared.coverage.snapshots += 1,
            Event::LogDiskStalled => self.disk_stalled(),
            Event::LogTruncated(..) => self.shared.coverage.truncations += 1,
            Event::RolledBack(group, ..) => self.shared.found_rolled_back(group, self.node),
            Event::Diverged { group, .. } => self.shared.found_diverged(group, self.node),
            Event::DivergentDataKept(group, _) => self.shared.divergence.mark_replaced(group, self.node),
            Event::FullResync(group) => {
                self.shared.healing.insert((group, self.node));
                // It acts on a scrub at any earlier index, whose report was checked.
                self.shared.replicas_differ(group, 0, &[self.node], true);
            }
            Event::ReplicasDiffer { group, index, replicas, majority } => {
                self.shared.replicas_differ(group, index.0, &replicas, majority);
            }
            // A failure is found by asking the shard.
            Event::Failed(_)
            | Event::Damaged(_)
            | Event::LogDiskRecovered(_)
            | Event::DiskSpaceChanged(..)
            | Event::BecameFollower(..)
            | Event::SnapshotResumed(..)
            | Event::SnapshotSent(..)
            | Event::ClockJumped { .. } => {}
        }
    }
}

/// Draws the time that a storage job or a slow read takes.
pub(super) fn job_ms(storage: &StoragePlan, rng: &mut Rng, shared: &mut Shared) -> u64 {
    let StoragePlan { job_ms_max, slow_job, slow_ms_max, .. } = *storage;
    delay_ms((job_ms_max, slow_job, slow_ms_max), Fault::SlowStore, rng, shared)
}

fn delay_ms((mostly_max, slow, slow_max): (u64, u32, u64), fault: Fault, rng: &mut Rng, shared: &mut Shared) -> u64 {
    if !rng.chance(slow) {
        return rng.between(0, mostly_max);
    }
    shared.faults.record(fault);
    rng.between(SLOW_MS_MIN, slow_max)
}
