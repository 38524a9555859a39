//! The keys that an operation shows to its caller, for the audit log.

use super::key_uses::{Reading, UsesKeys};
use super::keyspace::KeyspaceRead;
use super::{Operation, ReadOp};
use crate::name::{Key, KeyRange};

impl Operation {
    /// Returns the keys whose values the reply can have or depend on. No match has a default arm, so a new read does
    /// not compile without its keys.
    pub fn read_ranges(&self) -> Vec<KeyRange> {
        match self {
            Operation::Write(command) => read_by(&command.write),
            Operation::Read(_, _, read) => of_read(read),
            Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => Vec::new(),
        }
    }
}

fn read_by(operation: &impl UsesKeys) -> Vec<KeyRange> {
    let mut ranges = Vec::new();
    operation.for_each_key_use(|key_use| {
        if key_use.reading != Reading::Nothing {
            ranges.extend(key_use.keys.to_range());
        }
    });
    ranges
}

fn of_read(read: &ReadOp) -> Vec<KeyRange> {
    let of_key = |key: &Key| KeyRange::of_key(key.as_bytes().clone());
    match read {
        ReadOp::Get { key, .. } | ReadOp::KeyHistory { key, .. } => vec![of_key(key)],
        ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } | ReadOp::GetAt { keys, .. } => {
            keys.iter().map(of_key).collect()
        }
        ReadOp::Scan { range, .. } | ReadOp::ScanAt { range, .. } | ReadOp::Elements { range, .. } => {
            vec![range.clone()]
        }
        ReadOp::Changes { read, .. } | ReadOp::StoredChanges(read) => vec![read.range.clone()],
        ReadOp::Export { .. } | ReadOp::Count { .. } => vec![KeyRange::default()],
        ReadOp::Keyspace { read, .. } => of_keyspace_read(read),
        // The first page of a scan names the whole range.
        ReadOp::ScanNext { .. }
        | ReadOp::ScanEnd { .. }
        | ReadOp::ListBuckets { .. }
        | ReadOp::DescribeBucket { .. }
        | ReadOp::Members
        | ReadOp::ChangesEnd
        | ReadOp::ReadIndex
        | ReadOp::Histories { .. }
        | ReadOp::Functions { .. }
        | ReadOp::States { .. }
        | ReadOp::KeptReply { .. }
        | ReadOp::Imports { .. }
        | ReadOp::Policies { .. }
        | ReadOp::Protected { .. }
        | ReadOp::Growing { .. } => Vec::new(),
    }
}

fn of_keyspace_read(read: &KeyspaceRead) -> Vec<KeyRange> {
    match read {
        KeyspaceRead::Events(events) | KeyspaceRead::StoredEvents(events) => vec![events.range.clone()],
        KeyspaceRead::Query(query) => vec![query.read.range.clone()],
        KeyspaceRead::Transaction(transaction) => read_by(transaction),
        KeyspaceRead::Wake(_)
        | KeyspaceRead::Describe
        | KeyspaceRead::Lease { .. }
        | KeyspaceRead::Leases { .. }
        | KeyspaceRead::Session { .. }
        | KeyspaceRead::Sessions { .. }
        | KeyspaceRead::LastRemoval { .. } => Vec::new(),
    }
}
