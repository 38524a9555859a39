//! A shard: the replicas of some of a node's groups, and the log that they share.
//!
//! A shard is a state machine. [`Shard::step`] takes one input, [`Shard::finish`] ends a turn, and
//! both append outputs for the caller to perform. The [crate's front page](crate) has the rules.
//!
//! # Where to find what
//!
//! - [`start`] recovers a shard from disk. [`turn`] has the loop's body: inputs in, outputs out.
//! - Inputs: [`forwarding`] takes requests and brings writes to their group's leader, [`reads`]
//!   does the same for reads, [`peers`] takes messages and changes of links, [`completions`] the
//!   results of the log and the store, and [`ticks`] lets time pass.
//! - [`replicas`] knows which of them a turn must visit.
//! - [`requests`] has the unanswered requests, [`watches`] those that wait for a change, and
//!   [`queued_writes`] the expensive ones that wait for their turn. [`retries`] answers a write that was
//!   applied before.
//! - [`execution`] runs tasks, and repeats them after the loss of a leader.
//! - The cluster's members: [`members`] learns them, [`known_members`] decides which source is
//!   right, [`system_leader`] has the tasks of the system group's leader.
//! - Leadership: [`leadership`] transfers it, [`leader_balance`](crate::leader_balance) decides which member should lead.
//! - Disks: [`disk_space`], [`disk_stall`], and [`log_retention`], which keeps the log short.
//! - [`copies`] has what the replicas share to bring other members up to date.
//! - [`scrub`] chooses the group whose replicas are compared next.
//! - [`status`] and [`unfinished_work`] describe the shard.

mod backups;
mod completions;
mod copies;
mod disk_space;
mod disk_stall;
mod execution;
mod forwarding;
mod known_members;
mod leadership;
mod log_retention;
mod members;
mod peers;
mod queued_writes;
mod reads;
mod replicas;
mod requests;
mod retries;
mod scrub;
pub(crate) mod start;
mod status;
mod system_leader;
mod ticks;
pub(crate) mod turn;
mod unfinished_work;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drey_types::budget::Budget;
use drey_types::disk_space::DiskSpaces;
use drey_types::error::Error;
use drey_types::system::Members;
use drey_types::{GroupId, NodeId, RequestId, Tick, Ticket};

use crate::config::Config;
use crate::input::Input;
use crate::log::LogWriter;
use crate::output::{Event, Output, ReadRound};
use crate::replica::backlog::Backlog;
use crate::replica::proposals::Answer;
use crate::replica::read_index::ReadForLeader;
use crate::replica::snapshot::pacing::Transfers;
use crate::replica::{Replica, Turn};
use crate::scheduler::queue::Queue;
use crate::shard::disk_stall::LogDisk;
use crate::shard::known_members::KnownMembers;
use crate::shard::leadership::LeaderBalance;
use crate::shard::log_retention::Retention;
use crate::shard::replicas::Replicas;
use crate::shard::requests::{Pending, Requests, Stage};
use crate::shard::system_leader::SystemLeader;

/// One executor's part of a node: the replicas of its groups.
pub struct Shard {
    config: Config,
    replicas: Replicas,
    backlog: Backlog,
    /// Why this shard has stopped, if it has.
    failed: Option<String>,

    log: LogWriter,
    log_disk: LogDisk,
    retention: Retention,
    disk_spaces: DiskSpaces,
    /// When this shard last transferred its leadership because of low disk space.
    low_space_transfer_ms: u64,

    requests: Requests,
    requests_refused: u64,
    queues: BTreeMap<GroupId, Queue>,
    retries: retries::Retries,
    execution: execution::Execution,
    /// Writes are refused: see [`drey_types::operation::Operation::PauseWrites`].
    writes_paused: bool,
    /// The number of open views of the store, and of scans that were refused one.
    views: (u64, u64),

    /// The peers that this node has a link to.
    peers_up: BTreeSet<NodeId>,
    /// The format of the link to each of them.
    formats: BTreeMap<NodeId, u16>,
    members: Option<Arc<Members>>,
    /// See [`Shard::require_member_changes`].
    required_member_changes: Option<u64>,
    /// On the shard with the system group: where `members` comes from.
    known_members: KnownMembers,
    /// New members that the other shards of this node do not know yet.
    members_to_tell: Option<Arc<Members>>,
    system_leader: SystemLeader,
    balance: LeaderBalance,
    /// The snapshots that this shard sends.
    transfers: Transfers,

    last_tick_ms: u64,
    /// The time at which a replica wants a turn.
    wake_ms: Option<u64>,
    /// The time of the turn that was requested from the caller.
    next_wake_ms: Option<u64>,
    /// The number of the last ticket.
    tickets: u64,

    /// Answers that are sent before the end of the turn.
    answers: Vec<Answer>,
    reads_for_leaders: Vec<ReadForLeader>,
    read_rounds: Vec<ReadRound>,
    /// The commands of the entries that the last turn has appended to the log.
    appended: Vec<(GroupId, Bytes)>,
}

impl Shard {
    /// Sets the memory for the entries that are not applied yet. Those of the groups that the shard leads may always
    /// take `led_floor_bytes`.
    pub fn limit_backlog(&mut self, budget: Budget, led_floor_bytes: usize) {
        self.backlog.set_budget(budget, led_floor_bytes);
    }

    /// Lets the entries that slow members and the backup need use memory that the shards share.
    pub fn share_catch_up_memory(&mut self, budget: Budget) {
        self.retention.budget = budget;
    }

    /// Takes one input. Outputs may follow now or at [`Self::end_turn`].
    pub fn receive(&mut self, now: Tick, input: Input, out: &mut Vec<Output>) {
        if self.failed.is_some() {
            return self.step_failed(input, out);
        }
        match input {
            Input::Request(id, request) => self.request(now, id, request, out),
            Input::Message(from, envelope) => self.message(now, from, envelope, out),
            Input::PeerUp(peer, format) => self.peer_up(now, peer, format, out),
            Input::PeerDown(peer) => self.peer_down(now, peer, out),
            Input::PeerGone(peer) => {
                self.for_each_replica(now, out, |replica, turn| replica.peer_gone(peer, turn.now.mono_ms));
            }
            Input::Members(members) => self.set_members(members, out),
            Input::HandOver => self.transfer_all_leadership(),
            Input::LogSynced(ticket) => {
                if let Err(why) = self.log.synced(ticket) {
                    return self.fail(why.to_string(), out);
                }
                let change = self.log_disk.synced(now);
                self.report_log_disk(change, out);
            }
            Input::LogFailed(_, why) => self.fail(format!("cannot write the log: {why}"), out),
            Input::SegmentReady(segment) => {
                if let Err(why) = self.log.segment_ready(segment) {
                    self.fail(why.to_string(), out);
                }
            }
            Input::Storage(done) => self.storage_done(now, done, out),
            Input::DiskSpace(space) => self.update_disk_space(space, out),
            Input::Settings(settings) => self.config.change(settings),
            Input::Tick => {}
        }
        self.send_answers(out);
    }

    /// Ends a turn: lets time pass, proposes the new writes, and starts what is to be written,
    /// sent, applied and read.
    pub fn end_turn(&mut self, now: Tick, out: &mut Vec<Output>) {
        if self.failed.is_some() {
            return;
        }
        self.appended.clear();
        let has_ticked = self.tick(now);
        // A write that is answered as not proposed must not be proposed in the same turn.
        self.send_answers(out);
        self.advance_execution(now, has_ticked, out);
        self.send_to_leaders(now, out);
        self.form_rounds(now, out);
        self.show_fences();
        if has_ticked {
            self.do_periodic_tasks(now, out);
        }
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        replicas.finish(&mut turn);
        self.start_rounds(now);
        self.send_reads_to_leaders(now, out);
        self.tell_members(out);
        // This runs in every turn. With one segment per tick, an idle shard would take long to
        // clear the log after a burst.
        self.shorten_log(now, out);
        if has_ticked {
            self.log.idle();
        }
        let tickets = &mut self.tickets;
        let mut next_ticket = || {
            *tickets += 1;
            Ticket(*tickets)
        };
        self.log.turn(&mut next_ticket, out);
        let change = self.log_disk.end_turn(self.log.is_waiting(), now, &self.config.timing);
        self.report_log_disk(change, out);
        self.request_wake(now, out);
        self.send_answers(out);
        if !self.execution.answers.is_empty() {
            out.push(Output::Wake(0));
        }
    }

    /// Calls a function for one replica, if this shard has it.
    fn with_replica(
        &mut self,
        now: Tick,
        group: GroupId,
        out: &mut Vec<Output>,
        call: impl FnOnce(&mut Replica, &mut Turn),
    ) {
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        if let Some(replica) = replicas.get_mut(&group) {
            call(replica, &mut turn);
        }
    }

    /// Calls a function for each replica.
    fn for_each_replica(&mut self, now: Tick, out: &mut Vec<Output>, mut call: impl FnMut(&mut Replica, &mut Turn)) {
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        replicas.values_mut().for_each(|replica| call(replica, &mut turn));
    }

    /// Borrows the replicas apart from everything that they need from their shard.
    fn replicas_and_turn<'a>(&'a mut self, now: Tick, out: &'a mut Vec<Output>) -> (&'a mut Replicas, Turn<'a>) {
        let turn = Turn {
            now,
            config: &self.config,
            cluster_format: self.cluster_format(),
            leader_rank: self.balance.rank,
            are_links_loaded: now.mono_ms < self.balance.links_loaded_until_ms,
            peers_up: &self.peers_up,
            formats: &self.formats,
            log: &mut self.log,
            out,
            answers: &mut self.answers,
            reads_for_leaders: &mut self.reads_for_leaders,
            read_rounds: &mut self.read_rounds,
            appended: &mut self.appended,
            tickets: &mut self.tickets,
            log_sync_wait_ms: self.log_disk.wait_ms(now),
            disk_spaces: &mut self.disk_spaces,
            backlog: &mut self.backlog,
            wake_ms: &mut self.wake_ms,
            transfers: &mut self.transfers,
        };
        (&mut self.replicas, turn)
    }

    /// Stops the shard, and answers all requests. Proposed writes may survive on other members.
    fn fail(&mut self, why: String, out: &mut Vec<Output>) {
        self.answers.clear();
        for id in self.requests.all() {
            let Some(Pending { stage, forwarder: None, .. }) = self.requests.remove(id) else { continue };
            let error = match stage {
                Stage::Here | Stage::Peer { .. } => Error::OutcomeUnknown,
                _ => Error::NotReady(why.clone()),
            };
            out.extend((id < RequestId::OWN).then_some(Output::Reply(id, Err(error))));
        }
        out.extend(self.execution.abandon().into_iter().map(|id| Output::Reply(id, Err(Error::OutcomeUnknown))));
        out.push(Output::Report(Event::Failed(why.clone())));
        self.failed = Some(why);
    }

    fn step_failed(&mut self, input: Input, out: &mut Vec<Output>) {
        if let (Input::Request(id, _), Some(why)) = (input, &self.failed) {
            out.push(Output::Reply(id, Err(Error::NotReady(why.clone()))));
        }
    }
}
