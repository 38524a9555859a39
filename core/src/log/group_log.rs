//! A group's part of the log: the state that all its records add up to. Recovery computes it, and a
//! replica starts with it.

use std::collections::BTreeMap;

use drey_types::{GroupId, LogIndex, Term};

use super::{GroupCheckpoint, HardState, LogEntry, Record, SegmentId};
use crate::storage_jobs::SnapshotMeta;

/// The state of a group's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupLog {
    /// The last hard state.
    pub hard_state: HardState,
    /// The last truncated entry and its term; (0, 0) if nothing was truncated.
    pub truncated: (LogIndex, Term),
    /// The entries behind it, without gaps.
    pub entries: Vec<LogEntry>,
    /// A snapshot whose installation began, without a record of its end.
    pub intent: Option<SnapshotMeta>,
}

impl GroupLog {
    /// The index of the last entry, which may be truncated.
    pub fn last(&self) -> LogIndex {
        self.entries.last().map_or(self.truncated.0, |entry| entry.index)
    }

    /// Returns whether the log ends during the installation of a snapshot with this last entry.
    pub fn was_installing(&self, last: (LogIndex, Term)) -> bool {
        self.intent.as_ref().is_some_and(|intent| last == (intent.index, intent.term))
    }

    /// Decides whether an unfinished installation of a snapshot has succeeded, by the last entry
    /// that the store has applied.
    pub(crate) fn end_installation(&mut self, stored: (LogIndex, Term)) {
        if self.was_installing(stored) {
            // The crash came after the store had switched to the snapshot, but before its record
            // was written. The previous state may have been further ahead.
            self.truncated = stored;
            self.hard_state.commit = stored.0;
            self.entries.clear();
        }
        self.intent = None;
    }

    /// Returns the records that repeat this state in a new chain. They must be pushed together,
    /// before any other record of the group.
    pub fn checkpoint_records(&self, group: GroupId) -> Vec<Record> {
        let checkpoint = GroupCheckpoint {
            hard_state: self.hard_state,
            truncated: self.truncated,
            last: self.last(),
            intent: self.intent.clone(),
        };
        let mut records = vec![Record::Checkpoint(group, checkpoint)];
        if !self.entries.is_empty() {
            records.push(Record::Carried(group, self.entries.clone()));
        }
        records
    }
}

/// A group's log while its records are merged. Gaps may still be filled.
#[derive(Debug)]
pub(super) struct GroupLogBuilder {
    hard_state: HardState,
    truncated: (LogIndex, Term),
    entries: BTreeMap<LogIndex, LogEntry>,
    intent: Option<SnapshotMeta>,
    /// The segment of the last record.
    pub(super) seen: SegmentId,
}

impl GroupLogBuilder {
    pub(super) fn new(seen: SegmentId) -> GroupLogBuilder {
        GroupLogBuilder {
            hard_state: HardState::default(),
            truncated: Default::default(),
            entries: BTreeMap::new(),
            intent: None,
            seen,
        }
    }

    /// Applies the next record of this group.
    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::HardState(_, hard_state) => self.hard_state = hard_state,
            Record::Append(_, entries) => {
                if let Some(first) = entries.first() {
                    self.entries.split_off(&first.index);
                }
                self.insert(entries);
            }
            Record::Carried(_, entries) => self.insert(entries),
            Record::Truncated(_, index, term) => self.truncate(index, term),
            Record::SnapshotIntent(_, meta) => self.intent = Some(meta),
            Record::SnapshotDone(_, meta) => {
                self.entries.clear();
                self.truncated = (meta.index, meta.term);
                self.intent = None;
            }
            Record::Checkpoint(_, checkpoint) => {
                self.hard_state = checkpoint.hard_state;
                self.truncate(checkpoint.truncated.0, checkpoint.truncated.1);
                // If `last` is the highest possible index, there is nothing behind it.
                if let Some(behind) = checkpoint.last.0.checked_add(1) {
                    self.entries.split_off(&LogIndex(behind));
                }
                self.intent = checkpoint.intent;
            }
        }
    }

    fn insert(&mut self, entries: Vec<LogEntry>) {
        self.entries.extend(entries.into_iter().map(|entry| (entry.index, entry)));
    }

    fn truncate(&mut self, index: LogIndex, term: Term) {
        self.truncated = (index, term);
        while self.entries.first_entry().is_some_and(|first| *first.key() <= index) {
            self.entries.pop_first();
        }
    }

    /// Returns the group's state. None if the entries cannot be those of a Raft log: they have
    /// gaps, or their terms decrease.
    pub(super) fn finish(self) -> Option<GroupLog> {
        let (mut index, mut term) = self.truncated;
        for entry in self.entries.values() {
            if index.0.checked_add(1) != Some(entry.index.0) || entry.term < term {
                return None;
            }
            (index, term) = (entry.index, entry.term);
        }
        Some(GroupLog {
            hard_state: self.hard_state,
            truncated: self.truncated,
            entries: self.entries.into_values().collect(),
            intent: self.intent,
        })
    }
}
