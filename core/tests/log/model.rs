//! A simple model of what the log should contain.

use std::collections::BTreeMap;

use drey_core::GroupId;
use drey_core::log::{GroupLog, LogEntry, Record};
use drey_core::{LogIndex, Term};

pub(super) type Groups = BTreeMap<GroupId, GroupLog>;

/// The smallest change of a group. A crash keeps all steps up to some point.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A record without entries.
    Record(Record),
    /// Adds one entry, and removes everything behind it.
    Append(GroupId, LogEntry),
}

/// Returns the steps of a record. A record that only repeats something has none.
pub(super) fn steps(record: &Record) -> Vec<Step> {
    match record {
        Record::Append(group, entries) => entries.iter().map(|entry| Step::Append(*group, entry.clone())).collect(),
        Record::Carried(..) => vec![],
        // It may truncate. Everything else in it is repeated.
        Record::Checkpoint(group, checkpoint) => {
            vec![Step::Record(Record::Truncated(*group, checkpoint.truncated.0, checkpoint.truncated.1))]
        }
        other => vec![Step::Record(other.clone())],
    }
}

pub(super) fn apply(groups: &mut Groups, step: &Step) {
    match step {
        Step::Append(group, entry) => {
            let log = groups.entry(*group).or_default();
            log.entries.retain(|old| old.index < entry.index);
            log.entries.push(entry.clone());
        }
        Step::Record(record) => {
            let log = groups.entry(record.group()).or_default();
            match record {
                Record::HardState(_, state) => log.hard_state = *state,
                Record::Truncated(_, index, term) => {
                    log.truncated = (*index, *term);
                    log.entries.retain(|entry| entry.index > *index);
                }
                Record::SnapshotIntent(_, meta) => log.intent = Some(meta.clone()),
                Record::SnapshotDone(_, meta) => {
                    log.entries.clear();
                    log.truncated = (meta.index, meta.term);
                    log.intent = None;
                }
                Record::Append(..) | Record::Carried(..) | Record::Checkpoint(..) => {
                    unreachable!("made of other steps")
                }
            }
        }
    }
}

/// The term of the last entry, which may be truncated.
pub(super) fn last_term(log: &GroupLog) -> Term {
    log.entries.last().map_or(log.truncated.1, |entry| entry.term)
}

/// The term of an entry, or of the last truncated one.
pub(super) fn term_at(log: &GroupLog, index: LogIndex) -> Term {
    log.entries.iter().find(|entry| entry.index == index).map_or(log.truncated.1, |entry| entry.term)
}
