//! Installs a snapshot: the log gets a record of the intent, the store replaces its state, and the
//! log gets a record of the end. A crash at any point leaves either the old state or the new one.
//!
//! Usually, Raft has accepted the snapshot and continues after it. But raft-rs never goes back
//! before its commit index. So if the leader's state replaces a committed history that contradicts
//! it, this member's Raft node starts again with the new state, as after a restart. It keeps its
//! term and its vote. Before that, the store keeps a copy of the data that only this member has.

use drey_machine::apply::{AppliedClock, Committed};
use drey_machine::entry::EntryCommands;
use drey_types::LogIndex;
use drey_types::operation::Write;
use drey_types::system::Permission;

use crate::log::{HardState, Record};
use crate::output::{Event, Output};
use crate::raft::{Configuration, Message, RaftNode};
use crate::replica::start::raft_config;
use crate::replica::{Replica, Turn};
use crate::storage_jobs::job::StorageJob;
use crate::storage_jobs::{DivergentData, SnapshotMeta};

/// The installation of a snapshot.
pub(super) struct Install {
    kind: InstallKind,
    meta: SnapshotMeta,
    hard_state: Option<HardState>,
    /// The messages to send at the end.
    messages: Vec<Message>,
    step: InstallStep,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InstallKind {
    /// Raft has accepted the snapshot in the ready with this number.
    Ready(u64),
    /// The snapshot replaces a history that contradicts the leader's.
    Replacement,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum InstallStep {
    /// The store keeps a copy of the data that would be lost.
    KeepingDivergentData,
    /// The log syncs the record of the intent, up to this mark.
    Intent(u64),
    /// The store replaces its state.
    Storing,
    /// The log syncs the record of the end, up to this mark.
    Done(u64),
}

impl Install {
    /// Returns whether the log has been given the record of the intent.
    pub(super) fn has_intent(&self) -> bool {
        self.step != InstallStep::KeepingDivergentData
    }
}

impl Replica {
    /// Installs a snapshot that Raft has accepted. Its ready is done when the store has it, too.
    pub(in crate::replica) fn install(
        &mut self,
        number: u64,
        meta: SnapshotMeta,
        hard_state: Option<HardState>,
        messages: Vec<Message>,
        turn: &mut Turn,
    ) {
        let kind = InstallKind::Ready(number);
        self.snapshots.install = Some(Install { kind, meta, hard_state, messages, step: InstallStep::Storing });
        self.log_intent(turn);
    }

    /// Replaces this replica's state, which contradicts the leader's.
    pub(in crate::replica) fn replace_state(&mut self, meta: SnapshotMeta, turn: &mut Turn) {
        let (term, vote) = self.raft.promises();
        let hard_state = Some(HardState { term, vote, commit: meta.index, lost: None });
        let kind = InstallKind::Replacement;
        let step = InstallStep::KeepingDivergentData;
        self.snapshots.install = Some(Install { kind, meta, hard_state, messages: Vec::new(), step });
        let handed = self.handed_to_store();
        // The log may have been truncated since the difference was found.
        let common = self.raft.last_common().filter(|common| *common >= self.raft.truncated().0);
        let writes = common.and_then(|common| self.writes_between(common, handed));
        let behind = self.raft.entries(LogIndex(handed.0 + 1), self.raft.last_index());
        let tail = behind.into_iter().map(|entry| Committed {
            index: entry.index,
            term: entry.term,
            commands: if entry.is_normal() { entry.data } else { Default::default() },
            wants_replies: false,
            configuration: None,
        });
        turn.out.push(Output::Storage(StorageJob::KeepDivergentData {
            group: self.group,
            tail: tail.collect(),
            writes,
        }));
    }

    /// The maximum number of writes in the entries after `after`, up to `last`. The keys that
    /// expire with an entry count as one write. None: an entry skips versions, so the number does
    /// not tell which versions the writes have.
    fn writes_between(&self, after: LogIndex, last: LogIndex) -> Option<u64> {
        let entries = self.raft.entries(LogIndex(after.0 + 1), last);
        // Nor does a piece tell what its write is.
        if entries.iter().any(|entry| EntryCommands::new(entry.data.clone()).is_ok_and(|it| it.piece.is_some())) {
            return None;
        }
        let mut writes = entries.len() as u64;
        for command in entries.into_iter().flat_map(|entry| EntryCommands::readable(entry.data)) {
            // A write that administers a bucket can skip versions, unless it only creates or drops one.
            let is_plain = matches!(command.write, Write::CreateBucket { .. } | Write::DropBucket { .. });
            if command.write.permission() == Some(Permission::Admin) && !is_plain {
                return None;
            }
            writes += 1;
        }
        Some(writes)
    }

    /// The store has kept a copy of a part of the data. `sum` covers all parts so far.
    pub(crate) fn divergent_data_kept(&mut self, more: bool, sum: DivergentData, turn: &mut Turn) {
        if more {
            let (tail, writes) = (Vec::new(), None);
            return turn.out.push(Output::Storage(StorageJob::KeepDivergentData { group: self.group, tail, writes }));
        }
        turn.out.push(Output::Report(Event::DivergentDataKept(self.group, sum)));
        self.log_intent(turn);
    }

    fn log_intent(&mut self, turn: &mut Turn) {
        let Some(install) = &mut self.snapshots.install else { return };
        turn.log.push(Record::SnapshotIntent(self.group, install.meta.clone()));
        install.step = InstallStep::Intent(turn.log.mark());
    }

    /// Takes the next step if the log is durable up to the mark that it waits for.
    pub(in crate::replica) fn continue_installing(&mut self, durable_mark: u64, turn: &mut Turn) {
        let Some(install) = &mut self.snapshots.install else { return };
        match install.step {
            InstallStep::Intent(mark) if mark <= durable_mark => {
                install.step = InstallStep::Storing;
                let (group, meta) = (self.group, install.meta.clone());
                turn.out.push(Output::Storage(StorageJob::SnapshotInstall { group, meta }));
            }
            InstallStep::Done(mark) if mark <= durable_mark => {
                let install = self.snapshots.install.take().expect("its step was just read");
                self.end_installation(install, turn);
            }
            _ => {}
        }
    }

    fn end_installation(&mut self, install: Install, turn: &mut Turn) {
        let index = install.meta.index;
        self.log.hard_state_synced();
        self.store.snapshot_installed(index);
        self.snapshots.receiving.clear();
        self.scrub.state_replaced();
        self.health.state_replaced();
        match install.kind {
            InstallKind::Ready(number) => {
                self.raft.persisted(number);
                self.raft.applied(index);
            }
            InstallKind::Replacement => self.restart_raft(&install.meta, turn),
        }
        for message in install.messages {
            self.send_raft_message(message, turn);
        }
        turn.out.push(Output::Report(Event::SnapshotInstalled(self.group, index)));
    }

    /// Starts a new Raft node, with a log that begins after the snapshot.
    fn restart_raft(&mut self, meta: &SnapshotMeta, turn: &mut Turn) {
        let restarted = Configuration::decode(&meta.configuration).map_err(str::to_owned).and_then(|configuration| {
            self.membership.state_replaced(configuration.steady_voters(), &turn.config.founders);
            let mut config = raft_config(turn.config, self.group, self.seed, turn.now, configuration);
            config.hard_state = self.log.hard_state();
            (config.truncated, config.applied) = ((meta.index, meta.term), meta.index);
            RaftNode::new(config)
        });
        match restarted {
            Ok(raft) => self.raft = raft,
            Err(why) => {
                let why = format!("group {}: Raft cannot continue from the installed snapshot: {why}", self.group);
                turn.out.push(Output::Report(Event::Damaged(why)));
            }
        }
    }

    /// The store has the snapshot on disk.
    pub(crate) fn snapshot_stored(&mut self, clock: AppliedClock, turn: &mut Turn) {
        let install = self.snapshots.install.as_mut().expect("only an installation has the store take a snapshot");
        self.clock.saw(install.meta.term, clock.stamp, turn.now);
        self.store.snapshot_stored(clock);
        let hard_state = install.hard_state.take().unwrap_or(self.log.hard_state());
        // The commit index may go back. So the hard state comes first: a crash between the two
        // records must not leave a commit index after the log's end.
        self.log.write_hard_state(self.group, hard_state, turn.log);
        self.log.write(Record::SnapshotDone(self.group, install.meta.clone()), turn.log);
        install.step = InstallStep::Done(turn.log.mark());
        self.purge.request();
    }
}
