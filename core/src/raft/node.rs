//! One member of a Raft group: its elections, and the messages and proposals that it takes.

use std::collections::{BTreeMap, VecDeque};

use drey_types::limits::UNCOMMITTED_BYTES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::{GroupId, LogIndex, NodeId, Term};
use raft::eraftpb::MessageType;
use raft::{RawNode, ReadOnlyOption, StateRole};

use super::configuration::Configuration;
use super::convert::{from_raft, to_raft};
use super::divergence::Divergence;
use super::election_timeout::ElectionTimeout;
use super::fast_paths::Quickest;
use super::log_in_memory::LogInMemory;
use super::message::Message;
use super::validation::{self, Receiver, Refused};
use crate::log::{HardState, LogEntry};
use crate::storage_jobs::SnapshotMeta;

/// The maximum number of appends to one follower that it has not answered.
const APPENDS_IN_FLIGHT_MAX: usize = 256;
/// The maximum payload of the committed entries in one [`Ready`](super::Ready).
const COMMITTED_BYTES_MAX: u64 = 4 << 20;

/// The settings and the recovered state of a member.
pub(crate) struct RaftConfig {
    pub node: NodeId,
    pub group: GroupId,
    /// Distinguishes the election timeouts of different starts.
    pub seed: u64,
    /// See [`RaftNode::see_time`].
    pub earliest_term: Term,
    /// See [`RaftNode::see_time`].
    pub highest_term: Term,
    /// The election timeout is between `election_ticks` and `2 * election_ticks`.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    pub hard_state: HardState,
    pub truncated: (LogIndex, Term),
    pub entries: Vec<LogEntry>,
    pub applied: LogIndex,
    pub configuration: Configuration,
    /// The largest payload of an entry that the log can hold.
    pub entry_bytes_max: usize,
    /// The maximum payload of one append message.
    pub append_bytes_max: u64,
}

/// Why an entry was not proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposeError {
    NotLeader,
    TooMuchUncommitted,
}

/// One member of a group. Each method that may change Raft's role ends with
/// [`Self::adjust_election`].
pub(crate) struct RaftNode {
    pub(super) raw: RawNode<LogInMemory>,
    entry_bytes_max: usize,
    pub(super) timeout: ElectionTimeout,
    /// The lowest term in which this member campaigns.
    pub(super) earliest_term: u64,
    /// The highest accepted term.
    pub(super) highest_term: u64,
    /// How this member's committed entries differ from its leader's.
    pub(super) divergence: Option<Divergence>,
    /// The snapshot that must replace a diverged history.
    pub(super) replacement: Option<SnapshotMeta>,
    /// The last acknowledged entry that was found missing: see [`RaftNode::still_lost`].
    pub(super) lost: Option<(LogIndex, Term)>,
    /// The hard state that was last handed out to be written.
    pub(super) written: HardState,
    /// The last entry that was handed out to be applied.
    pub(super) last_handed_out: LogIndex,
    /// The last of these that changed the configuration. After a start, the applied index.
    pub(super) last_change: LogIndex,
    /// Ticks since the start.
    pub(super) ticks: u64,
    /// As leader: the tick in which each member last sent something.
    pub(super) heard: BTreeMap<NodeId, u64>,
    /// The commit indexes of the last ticks, the latest first.
    pub(super) recent_commits: VecDeque<LogIndex>,
    pub(super) quickest: Quickest,
}

impl RaftNode {
    pub(crate) fn new(config: RaftConfig) -> Result<RaftNode, String> {
        let hard_state = raft::eraftpb::HardState {
            term: config.hard_state.term.0,
            vote: config.hard_state.vote.map_or(0, |node| node.0),
            commit: config.hard_state.commit.0.max(config.applied.0),
            ..Default::default()
        };
        let entries = config.entries.into_iter().map(to_raft);
        let log = LogInMemory::new(hard_state.clone(), config.configuration.0.clone(), config.truncated, entries);
        if hard_state.commit > log.last() {
            return Err(format!(
                "group {}: entries up to {} were committed here, but the log ends at {}: it was lost or rolled back",
                config.group,
                hard_state.commit,
                log.last()
            ));
        }
        let raft_config = raft::Config {
            id: config.node.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: config.applied.0,
            max_size_per_msg: config.append_bytes_max,
            max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX as u64,
            check_quorum: true,
            pre_vote: true,
            // With batching, raft-rs appends entries to a pending append of another index. A turn
            // proposes at most one entry anyway.
            batch_append: false,
            read_only_option: ReadOnlyOption::Safe,
            ..Default::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&raft_config, log, &logger).map_err(|error| error.to_string())?;
        let mut node = RaftNode {
            raw,
            entry_bytes_max: config.entry_bytes_max,
            timeout: ElectionTimeout::new(config.group, config.seed, config.election_ticks),
            earliest_term: config.earliest_term.0,
            highest_term: config.highest_term.0,
            divergence: None,
            replacement: None,
            lost: config.hard_state.lost,
            written: config.hard_state,
            last_handed_out: config.applied,
            last_change: config.applied,
            ticks: 0,
            heard: BTreeMap::new(),
            recent_commits: VecDeque::new(),
            quickest: Quickest::default(),
        };
        node.adjust_election();
        Ok(node)
    }

    /// Advances the time by one tick.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        self.record_commit();
        let term = self.raw.raft.term;
        let timed_out = self.raw.raft.election_elapsed + 1 >= self.timeout.ticks();
        if timed_out && (self.abstains() || self.must_sync_first()) && !self.is_leader() {
            // This member does not campaign, but others may.
            (self.raw.raft.leader_id, self.raw.raft.election_elapsed) = (raft::INVALID_ID, 0);
            return self.adjust_election();
        }
        if timed_out {
            self.raise_lone_voters_term();
        }
        self.raw.tick();
        if self.raw.raft.term != term {
            self.timeout.term_changed();
        } else if timed_out && self.raw.raft.state != StateRole::Leader {
            self.timeout.expired();
        }
        self.adjust_election();
    }

    /// Starts an election now, if this member is a voter.
    pub(crate) fn campaign(&mut self) {
        // raft-rs checks this only when the timeout expires. A member that was removed meanwhile
        // could win, without being in the configuration that it would lead.
        let may_win = self.raw.raft.promotable() || is_on(Mutation::RemovedCampaigns);
        if !may_win || self.abstains() || self.must_sync_first() {
            return;
        }
        self.raise_lone_voters_term();
        // An error means that it cannot campaign now, which is like losing the election.
        let _ = self.raw.campaign();
        self.adjust_election();
    }

    /// Hands the leadership to a member, which campaigns as soon as it has all entries. Nothing can
    /// be proposed meanwhile.
    pub(crate) fn transfer_leadership(&mut self, to: NodeId) {
        self.raw.transfer_leader(to.0);
        self.adjust_election();
    }

    /// Asks the leader for a snapshot to replace this follower's state. The follower takes no
    /// entries until it has arrived. Acknowledged writes stay safe, since the snapshot includes the
    /// log's last entry. Does nothing if a snapshot is on its way already, if there is no leader,
    /// or if the log has no entry of the leader's term.
    pub(crate) fn request_snapshot(&mut self) {
        let _ = self.raw.request_snapshot();
        self.adjust_election();
    }

    /// Gives up the leadership.
    pub(crate) fn step_down(&mut self) {
        let raft = &mut self.raw.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
        self.adjust_election();
    }

    /// Whether it is requesting votes. If it campaigned again, it would lose those that it has.
    pub(crate) fn is_candidate(&self) -> bool {
        self.raw.raft.state == StateRole::Candidate
    }

    /// Whether other members have entries on disk, as a quorum, that this leader has not. With
    /// another leader, they could proceed without this member.
    pub(crate) fn holds_up_others(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.is_leader() && log.committed > log.persisted
    }

    /// Forgets a leader that is probably dead, so that this member votes for another one at once.
    /// If the leader is alive, its next heartbeat restores it.
    pub(crate) fn forget_leader(&mut self) {
        if !self.is_leader() {
            self.raw.raft.leader_id = 0;
        }
        self.adjust_election();
    }

    /// Handles a message from a peer.
    pub(crate) fn step(&mut self, from: NodeId, mut message: Message) -> Result<(), Refused> {
        let receiver = Receiver {
            id: NodeId(self.raw.raft.id),
            term: self.raw.raft.term,
            term_max: self.highest_term,
            leader: self.raw.raft.leader_id,
            last_index: self.raw.raft.raft_log.last_index(),
            entry_bytes_max: self.entry_bytes_max,
        };
        validation::check(&receiver, from, &message.0)?;
        if let Some(refusal) = self.refuse_outdated(&message.0) {
            self.raw.raft.msgs.push(refusal);
            return Ok(());
        }
        if self.reveals_lost_entries(&message.0) {
            let lost = self.notice_lost_entries(&message.0);
            self.adjust_election();
            return lost.map_or(Ok(()), |index| Err(Refused::RolledBack(index)));
        }
        if self.abstains_from(&message.0) || !self.has_read_index(&message.0) {
            return Ok(());
        }
        if message.0.get_msg_type() == MessageType::MsgReadIndex && !self.is_leader() {
            // raft-rs would forward the request in the name of its sender, which peers refuse. The
            // reader repeats the request.
            return Ok(());
        }
        if !self.agrees_with(&mut message.0) {
            self.adjust_election();
            return Ok(());
        }
        self.reset_rolled_back_follower(&message.0);
        self.note_confirmation(&message.0);
        let (is_append, term, commit) = (message.is_append(), message.0.term, message.0.commit);
        if !self.answer_read_index(&mut message.0) {
            self.step_without_repeated_ack(message.0);
        }
        if is_append {
            self.compare_with_committed(term, commit);
        }
        self.adjust_election();
        match self.is_leader() {
            true => drop(self.heard.insert(from, self.ticks)),
            false => self.heard.clear(),
        }
        Ok(())
    }

    /// Proposes an entry. A later leader may still overwrite it: the returned term and index
    /// identify it.
    pub(crate) fn propose(&mut self, commands: Vec<u8>) -> Result<(Term, LogIndex), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        let before = self.raw.raft.raft_log.last_index();
        let outcome = self.raw.propose(Vec::new(), commands);
        self.adjust_election();
        let last = self.raw.raft.raft_log.last_index();
        match outcome {
            Ok(()) if last > before => Ok((Term(self.raw.raft.term), LogIndex(last))),
            // A leader that is handing over refuses, too. For the caller, that is like having no
            // leader.
            _ if self.raw.raft.lead_transferee.is_some() => Err(ProposeError::NotLeader),
            _ => Err(ProposeError::TooMuchUncommitted),
        }
    }

    /// Requests a read index. The answer may never come: then request it again, with another
    /// context.
    pub(crate) fn read_index(&mut self, context: u128) {
        self.raw.read_index(context.to_le_bytes().to_vec());
        self.adjust_election();
    }

    /// Returns whether the leader is known to have committed an entry of its term. Before that, it tells no read index.
    pub(crate) fn may_get_read_index(&self) -> bool {
        self.raw.raft.commit_to_current_term()
    }

    /// Drops entries up to `index` from memory.
    pub(crate) fn truncate(&mut self, index: LogIndex) {
        self.raw.raft.mut_store().truncate(index);
    }

    /// As leader: the payload of the entries that are not committed yet, in bytes.
    pub(crate) fn uncommitted_bytes(&self) -> u64 {
        // raft-rs keeps the count of a former leader until it leads again.
        if self.is_leader() { self.raw.raft.uncommitted_size() as u64 } else { 0 }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        Some(NodeId(self.raw.raft.leader_id)).filter(|leader| leader.0 != 0)
    }

    pub(crate) fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The term of the last entry. A log that ends with an entry of a leader's term has everything
    /// that the leader had when it wrote that entry.
    pub(crate) fn last_term(&self) -> Term {
        Term(self.raw.raft.raft_log.last_term())
    }

    /// The promises of this member: its term, and its vote in that term.
    pub(crate) fn promises(&self) -> (Term, Option<NodeId>) {
        let now = self.raw.raft.hard_state();
        (Term(now.term), (now.vote != 0).then_some(NodeId(now.vote)))
    }

    pub(crate) fn committed(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.committed)
    }

    pub(crate) fn truncated(&self) -> (LogIndex, Term) {
        self.raw.store().truncated()
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.raw.store().last())
    }

    /// The entries from `first` to `last`, both included.
    pub(crate) fn entries(&self, first: LogIndex, last: LogIndex) -> Vec<LogEntry> {
        self.raw.store().entries_between(first, last).cloned().map(from_raft).collect()
    }

    /// Returns about how many bytes the entries after `index` have.
    pub(crate) fn bytes_behind(&self, index: LogIndex) -> u64 {
        self.bytes_between(index, self.last_index())
    }

    /// Returns about how many bytes the entries after `index` have, up to `last`.
    pub(crate) fn bytes_between(&self, index: LogIndex, last: LogIndex) -> u64 {
        self.raw.store().bytes_between(index, last)
    }

    /// Corrects what raft-rs has decided about elections: a new candidate's term, and the election
    /// timeout.
    pub(super) fn adjust_election(&mut self) {
        self.raise_candidates_term();
        self.timeout.update(&mut self.raw.raft);
    }
}
