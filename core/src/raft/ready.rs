//! The work that Raft hands out: what to write, to send and to apply, and in which order.

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_types::{LogIndex, NodeId, Term};
use raft::eraftpb::{Entry, EntryType};

use super::configuration::Configuration;
use super::convert::{from_raft, meta_of, read_index_of};
use super::message::Message;
use super::node::RaftNode;
use crate::log::{HardState, LogEntry};
use crate::storage_jobs::SnapshotMeta;

/// The work that Raft hands out at once.
#[derive(Default)]
pub(crate) struct Ready {
    /// Identifies it for [`RaftNode::persisted`]. It is 0 if raft-rs had only messages and read indexes.
    pub number: u64,
    /// To be written first.
    pub hard_state: Option<HardState>,
    /// To be written after `hard_state`.
    pub entries: Vec<LogEntry>,
    /// To be written after `entries`: a commit index that may cover them.
    pub hard_state_behind: Option<HardState>,
    /// To be installed in the place of log and state. Then the only other fields that are set are
    /// the messages and `hard_state`.
    pub snapshot: Option<SnapshotMeta>,
    /// May be sent at once.
    pub messages: Vec<Message>,
    /// May be sent once all records up to this ready are on disk.
    pub messages_after_sync: Vec<Message>,
    /// To be applied.
    pub committed: Vec<Committed>,
    /// The configuration after `committed`, if these entries changed it.
    pub configuration: Option<Configuration>,
    /// The answered read indexes: context and index.
    pub read_indexes: Vec<(u128, LogIndex)>,
}

impl RaftNode {
    /// Returns what is to be done, if anything. The entries in it are in the in-memory log from
    /// then on.
    pub(crate) fn ready(&mut self) -> Option<Ready> {
        if !self.raw.has_ready() {
            return None;
        }
        // raft-rs remembers each of its readies until the log is synced, which a hanging disk delays without a bound.
        // So heartbeats and reads get none.
        let mut messages = std::mem::take(&mut self.raw.raft.msgs);
        let read_indexes = self.raw.raft.read_states.drain(..).filter_map(read_index_of).collect();
        let mut ready = Ready { read_indexes, ..Default::default() };
        if self.is_leader() {
            self.add_commit_terms(&mut messages);
            ready.messages = messages.into_iter().map(Message).collect();
        } else {
            ready.messages_after_sync = messages.into_iter().map(Message).collect();
        }
        if self.raw.has_ready() {
            self.take_changes(&mut ready);
        } else {
            ready.hard_state = self.hard_state_to_write(None, false);
        }
        if ready.hard_state_behind.is_none() && self.written.commit < self.last_change {
            // A power loss may have left the entries, but not the hard state that followed them.
            ready.hard_state_behind = self.commit_to_write(LogIndex(u64::MAX));
        }
        self.adjust_election();
        Some(ready)
    }

    /// Takes what is to be written and applied.
    fn take_changes(&mut self, ready: &mut Ready) {
        let mut raw = self.raw.ready();
        ready.number = raw.number();

        if raw.snapshot().is_empty() {
            let entries = raw.take_entries();
            self.raw.raft.mut_store().append(&entries);
            ready.entries = entries.into_iter().map(from_raft).collect();
        } else {
            self.raw.raft.mut_store().restore(raw.snapshot());
            let meta = meta_of(raw.snapshot());
            (self.last_handed_out, self.last_change) = (meta.index, meta.index);
            self.timeout.voters_changed();
            ready.snapshot = Some(meta);
        }
        let first = ready.entries.first().map(|entry| entry.index);
        ready.hard_state = self.hard_state_to_write(first, ready.snapshot.is_some());
        ready.hard_state_behind = ready.entries.last().and_then(|last| self.commit_to_write(last.index));
        let committed = raw.take_committed_entries();
        self.raw.advance_append_async(raw);

        for entry in committed {
            self.take_committed(entry, ready);
        }
    }

    /// Returns the hard state to write before the entries, which may be of its term. It is due when
    /// the term, the vote or the lost entries have changed. Its commit index covers only entries before the new ones,
    /// since those may go into a later batch of the log.
    fn hard_state_to_write(&mut self, first_entry: Option<LogIndex>, with_snapshot: bool) -> Option<HardState> {
        let before_entries = first_entry.map_or(LogIndex(u64::MAX), |first| LogIndex(first.0 - 1));
        let mut new = self.hard_state_up_to(before_entries);
        if first_entry.is_some() || with_snapshot {
            // What ends the loss is not on disk yet.
            new.lost = new.lost.or(self.written.lost);
        }
        let promise_changed = HardState { commit: self.written.commit, ..new } != self.written;
        let is_due = promise_changed || (with_snapshot && new != self.written);
        is_due.then(|| {
            self.written = new;
            new
        })
    }

    /// Returns the hard state to write after the entries, if it has changed. A new commit index
    /// alone is not worth a write, because the leader sends it again. It is written with entries,
    /// and when it covers a configuration change. So a member that acknowledges an entry knows,
    /// even after a crash, which of the changes before it were committed when the entry was sent.
    fn commit_to_write(&mut self, up_to: LogIndex) -> Option<HardState> {
        let new = self.hard_state_up_to(up_to);
        (new != self.written).then(|| {
            self.written = new;
            new
        })
    }

    fn hard_state_up_to(&self, index: LogIndex) -> HardState {
        let now = self.raw.raft.hard_state();
        HardState {
            term: Term(now.term),
            vote: (now.vote != 0).then_some(NodeId(now.vote)),
            commit: LogIndex(now.commit.min(index.0)),
            lost: self.still_lost(),
        }
    }

    fn take_committed(&mut self, entry: Entry, ready: &mut Ready) {
        self.last_handed_out = LogIndex(entry.index);
        let mut configuration = None;
        let commands = match entry.get_entry_type() {
            EntryType::EntryNormal => entry.data,
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                self.last_change = self.last_handed_out;
                if let Some(changed) = self.apply_configuration_change(&entry) {
                    let changed = Configuration::sorted(changed);
                    self.timeout.voters_changed();
                    configuration = Some(changed.encode());
                    ready.configuration = Some(changed);
                }
                Bytes::new()
            }
        };
        ready.committed.push(Committed {
            index: LogIndex(entry.index),
            term: Term(entry.term),
            commands,
            wants_replies: false,
            configuration,
        });
    }

    /// Tells Raft that everything up to the ready with this number is on disk.
    pub(crate) fn persisted(&mut self, number: u64) {
        self.raw.on_persist_ready(number);
        self.adjust_election();
    }

    /// Tells Raft that all entries up to `index` are applied.
    pub(crate) fn applied(&mut self, index: LogIndex) {
        self.raw.advance_apply_to(index.0);
        self.adjust_election();
    }
}
