//! Members for unit tests.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use drey_types::{GroupId, LogIndex, NodeId, Term};

use super::configuration::Configuration;
use super::node::{RaftConfig, RaftNode};
use crate::log::{HardState, LogEntry};

/// Describes a member whose log is truncated up to its last entry, at index 5 and of term 3.
pub(super) fn config(id: u64, voters: &[u64]) -> RaftConfig {
    RaftConfig {
        node: NodeId(id),
        group: GroupId(1),
        seed: 1,
        earliest_term: Term(0),
        highest_term: Term(1 << 40),
        election_ticks: 10,
        heartbeat_ticks: 1,
        hard_state: HardState { term: Term(3), vote: None, commit: LogIndex(5), lost: None },
        truncated: (LogIndex(5), Term(3)),
        entries: Vec::new(),
        applied: LogIndex(5),
        configuration: Configuration::of(voters.iter().copied().map(NodeId)),
        entry_bytes_max: 1 << 20,
        append_bytes_max: 1 << 20,
    }
}

/// Creates a member of a group of three. `log` says how many entries each term has. Only the first
/// entry is truncated, and all entries up to `commit` are applied.
pub(super) fn with_log(id: u64, log: &[(usize, u64)], commit: u64) -> RaftNode {
    let terms = log.iter().flat_map(|&(count, term)| std::iter::repeat_n(Term(term), count));
    let entry =
        |(index, term)| LogEntry { index: LogIndex(index), term, kind: 0, context: Bytes::new(), data: Bytes::new() };
    let mut entries: Vec<LogEntry> = (1..).zip(terms).map(entry).collect();
    let (first, last) = (entries.remove(0), entries.last().unwrap().term);
    RaftNode::new(RaftConfig {
        hard_state: HardState { term: last, vote: None, commit: LogIndex(commit), lost: None },
        truncated: (first.index, first.term),
        entries,
        applied: LogIndex(commit),
        ..config(id, &[1, 2, 3])
    })
    .unwrap()
}
