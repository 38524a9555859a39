//! What an operation is about: its kind, its bucket and its first key.

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::key_uses::{Keys, UsesKeys};
use drey_core::operation::keyspace::KeyspaceRead;
use drey_core::operation::{Operation, ReadOp};
use drey_node::metrics::{TASK_LABEL, label_of};

/// The subject of an operation. Creating it copies no key.
#[derive(Debug)]
pub(crate) struct Subject {
    pub(super) operation: &'static str,
    pub(super) bucket: Option<BucketName>,
    pub(super) key: Option<Bytes>,
    pub(super) is_write: bool,
    /// It waits for something to happen, so its duration says nothing about the node.
    pub(crate) waits: bool,
}

impl Subject {
    pub(crate) fn of(operation: &Operation) -> Subject {
        let (bucket, key) = bucket_and_key(operation);
        let waits = match operation {
            Operation::Read(_, _, ReadOp::Keyspace { read, .. }) => matches!(**read, KeyspaceRead::Events(_)),
            Operation::Read(_, _, read) => matches!(read, ReadOp::Changes { .. }),
            _ => false,
        };
        let is_write = matches!(operation, Operation::Write(_));
        Subject { operation: label_of(operation), bucket: bucket.cloned(), key, is_write, waits }
    }

    /// A task is shown as a transaction on the first key that it declares.
    pub(crate) fn of_task(bucket: &BucketName, first_key: Option<Key>, waits: bool) -> Subject {
        let key = first_key.map(|key| key.as_bytes().clone());
        Subject { operation: TASK_LABEL, bucket: Some(bucket.clone()), key, is_write: true, waits }
    }
}

/// Returns the bucket of an operation, and its first key.
fn bucket_and_key(operation: &Operation) -> (Option<&BucketName>, Option<Bytes>) {
    match operation {
        Operation::Write(command) if command.write.is_of_system_group() => (None, None),
        Operation::Write(command) => (Some(&command.bucket), first_key(&command.write)),
        Operation::Read(_, _, read) => {
            let key = match read {
                ReadOp::Get { key, .. } | ReadOp::KeyHistory { key, .. } => Some(key.as_bytes()),
                ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } | ReadOp::GetAt { keys, .. } => {
                    keys.first().map(|key| key.as_bytes())
                }
                ReadOp::Scan { range, .. } | ReadOp::ScanAt { range, .. } | ReadOp::Elements { range, .. } => {
                    range.start.as_ref()
                }
                ReadOp::Changes { read, .. } => read.range.start.as_ref(),
                ReadOp::Keyspace { bucket, read, .. } => match &**read {
                    KeyspaceRead::Query(query) => query.read.range.start.as_ref(),
                    KeyspaceRead::Transaction(transaction) => return (Some(bucket), first_key(transaction)),
                    _ => None,
                },
                _ => None,
            };
            (read.bucket(), key.cloned())
        }
        Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => (None, None),
    }
}

fn first_key(operation: &impl UsesKeys) -> Option<Bytes> {
    let mut first = None;
    operation.any_key_use(|key_use| {
        first = match key_use.keys {
            Keys::One(key) => Some(key.clone()),
            Keys::Range(range) => range.start.clone(),
            Keys::Stored => None,
        };
        true
    });
    first
}
