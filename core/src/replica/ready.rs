//! Does what Raft asks for in each [`Ready`]: writes records to the log, sends messages, and passes
//! committed entries on to be applied.
//!
//! A message that confirms something leaves only when the records before it are on disk.

use std::collections::VecDeque;

use drey_types::{GroupId, Term};

use crate::log::{GroupCheckpoint, HardState, LogWriter, Record};
use crate::output::ReadRound;
use crate::raft::{Message, Ready};
use crate::replica::{Replica, Turn};

/// The most messages that join those of an earlier ready. Heartbeats and reads cause them for as long as a disk hangs.
/// Raft tolerates the loss of the others.
const WAITING_MESSAGES_MAX: usize = 256;

/// The progress of this replica's log, in memory and on disk.
pub(super) struct LogProgress {
    /// The last hard state that was given to the log. The one on disk may be older.
    hard_state: HardState,
    /// The log's mark after the last record of this replica.
    mark: u64,
    /// The term of the hard state on disk.
    durable_term: Term,
    unsynced: VecDeque<Unsynced>,
    unsynced_bytes: usize,
}

/// A ready whose records are not on disk yet.
struct Unsynced {
    mark: u64,
    number: u64,
    term: Term,
    /// The messages that wait for the records.
    messages: Vec<Message>,
    entry_bytes: usize,
}

impl Unsynced {
    fn bytes(&self) -> usize {
        self.entry_bytes + self.messages.capacity() * size_of::<Message>()
    }
}

impl LogProgress {
    pub(super) fn recovered(hard_state: HardState, mark: u64) -> LogProgress {
        LogProgress { hard_state, mark, durable_term: Term(0), unsynced: VecDeque::new(), unsynced_bytes: 0 }
    }

    pub(super) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(super) fn durable_term(&self) -> Term {
        self.durable_term
    }

    /// Returns whether everything that was given to the log is on disk.
    pub(super) fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Returns the size of the entries and messages that wait for the disk.
    pub(super) fn unsynced_bytes(&self) -> usize {
        self.unsynced_bytes
    }

    /// Keeps a ready until all records so far are on disk.
    fn await_sync(&mut self, number: u64, entry_bytes: usize, messages: Vec<Message>) {
        let LogProgress { mark, hard_state: HardState { term, .. }, .. } = *self;
        let unsynced = match self.unsynced.pop_back_if(|last| number == 0 && last.mark == mark) {
            Some(mut last) => {
                self.unsynced_bytes -= last.bytes();
                let room = WAITING_MESSAGES_MAX.saturating_sub(last.messages.len());
                last.messages.extend(messages.into_iter().take(room));
                Unsynced { term, ..last }
            }
            None => Unsynced { mark, number, term, messages, entry_bytes },
        };
        self.unsynced_bytes += unsynced.bytes();
        self.unsynced.push_back(unsynced);
    }

    pub(super) fn write_hard_state(&mut self, group: GroupId, hard_state: HardState, log: &mut LogWriter) {
        log.push(Record::HardState(group, hard_state));
        self.hard_state = hard_state;
        self.mark = log.mark();
    }

    /// Appends a record of this replica to the log.
    pub(super) fn write(&mut self, record: Record, log: &mut LogWriter) {
        log.push(record);
        self.mark = log.mark();
    }

    /// Notes that the last hard state is on disk.
    pub(super) fn hard_state_synced(&mut self) {
        self.durable_term = self.hard_state.term;
    }
}

impl Replica {
    /// Takes one ready after the other from Raft, until there is none.
    pub(super) fn process_readies(&mut self, turn: &mut Turn) {
        self.release_synced(turn);
        while !self.snapshots.is_install_running()
            && let Some(ready) = self.raft.ready()
        {
            self.process_ready(ready, turn);
            self.release_synced(turn);
        }
        self.notice_role(turn);
    }

    fn process_ready(&mut self, ready: Ready, turn: &mut Turn) {
        for (context, index) in ready.read_indexes {
            self.readiness.confirm(context, index);
            self.standby_lag.confirm(context, index);
            if self.reads.confirm(context, index, turn.now.mono_ms) {
                turn.read_rounds.push(ReadRound::Confirmed(self.group, index));
            }
        }
        let mut waiting = Vec::new();
        for message in ready.messages {
            match message.is_of_a_term_up_to(self.log.durable_term) {
                true => self.send_raft_message(message, turn),
                // A lone voter leads before its vote for itself is on disk. If a crash erased that
                // vote, it would lead again in the same term, and a learner would take new entries
                // for those that it has.
                false => waiting.push(message),
            }
        }
        if let Some(meta) = ready.snapshot {
            self.install(ready.number, meta, ready.hard_state, ready.messages_after_sync, turn);
            return;
        }
        if let Some(hard_state) = ready.hard_state {
            // The node may die between this record and the next one.
            let covers_unwritten = ready.entries.first().is_some_and(|first| first.index <= hard_state.commit);
            assert!(!covers_unwritten, "a commit index is written after its entries");
            self.log.write_hard_state(self.group, hard_state, turn.log);
        }
        let entry_bytes = ready.entries.iter().map(|entry| size_of_val(entry) + entry.data.len()).sum();
        if !ready.entries.is_empty() {
            self.see_stamps(&ready.entries, turn.now);
            let normal = ready.entries.iter().filter(|entry| entry.is_normal());
            turn.appended.extend(normal.map(|entry| (self.group, entry.data.clone())));
            self.log.write(Record::Append(self.group, ready.entries), turn.log);
        }
        if let Some(hard_state) = ready.hard_state_behind {
            self.log.write_hard_state(self.group, hard_state, turn.log);
        }
        for message in ready.messages_after_sync {
            match message.may_leave_before_sync(self.log.durable_term) {
                true => self.send_raft_message(message, turn),
                false => waiting.push(message),
            }
        }
        self.log.await_sync(ready.number, entry_bytes, waiting);
        for mut entry in ready.committed {
            entry.wants_replies = self.committed(entry.index, entry.term, turn);
            self.pace.committed(entry.commands.len());
            self.store.committed(entry);
        }
        if let Some(configuration) = ready.configuration {
            self.membership.configuration_changed(&configuration.voters());
            self.report_configuration(turn);
        }
    }

    /// Reports synced records to Raft, and sends the messages that waited for them.
    fn release_synced(&mut self, turn: &mut Turn) {
        let durable_mark = turn.log.durable_mark();
        while let Some(synced) = self.log.unsynced.pop_front_if(|first| first.mark <= durable_mark) {
            self.log.durable_term = synced.term;
            self.log.unsynced_bytes -= synced.bytes();
            self.raft.persisted(synced.number);
            for message in synced.messages {
                self.send_raft_message(message, turn);
            }
        }
        if self.log.is_synced() {
            self.continue_installing(durable_mark, turn);
        }
    }

    /// Describes what the log has of this replica, without its entries. The log must be
    /// [complete](Self::has_complete_log).
    pub(crate) fn checkpoint(&self) -> GroupCheckpoint {
        assert!(self.has_complete_log(), "the log in memory is ahead of the one on disk");
        GroupCheckpoint {
            hard_state: self.log.hard_state,
            truncated: self.raft.truncated(),
            last: self.raft.last_index(),
            intent: None,
        }
    }
}
