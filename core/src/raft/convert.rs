//! Conversions between raft-rs's types and drey's.

use drey_types::{LogIndex, Term};
use raft::eraftpb::Entry;

use super::configuration::Configuration;
use super::protobuf::entry_type;
use crate::log::LogEntry;
use crate::storage_jobs::SnapshotMeta;

pub(super) fn to_raft(entry: LogEntry) -> Entry {
    Entry {
        entry_type: entry_type(entry.kind).unwrap_or_default(),
        term: entry.term.0,
        index: entry.index.0,
        data: entry.data,
        context: entry.context,
        ..Default::default()
    }
}

pub(super) fn from_raft(entry: Entry) -> LogEntry {
    LogEntry {
        index: LogIndex(entry.index),
        term: Term(entry.term),
        kind: entry.entry_type as u8,
        data: entry.data,
        context: entry.context,
    }
}

pub(super) fn meta_of(snapshot: &raft::eraftpb::Snapshot) -> SnapshotMeta {
    let meta = snapshot.get_metadata();
    SnapshotMeta {
        index: LogIndex(meta.index),
        term: Term(meta.term),
        configuration: Configuration::sorted(meta.get_conf_state().clone()).encode(),
    }
}

pub(super) fn read_index_of(state: raft::ReadState) -> Option<(u128, LogIndex)> {
    let context = state.request_ctx.as_slice().try_into().ok()?;
    Some((u128::from_le_bytes(context), LogIndex(state.index)))
}
