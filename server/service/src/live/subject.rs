//! What an operation is about: its kind, its bucket and its first key.

use bytes::Bytes;
use drey_core::internal::{Operation, ReadOp, Write};
use drey_core::name::BucketName;
use drey_core::operation::keyspace::{KeyspaceRead, KeyspaceWrite};
use drey_core::operation::{BatchOp, Transaction, TransactionOp};
use drey_io::metrics::label_of;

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
            Operation::Read(_, _, read) => matches!(read, ReadOp::Changes(_)),
            _ => false,
        };
        let is_write = matches!(operation, Operation::Write(_));
        Subject { operation: label_of(operation), bucket: bucket.cloned(), key: key.cloned(), is_write, waits }
    }
}

/// Returns the bucket of an operation, and its first key.
fn bucket_and_key(operation: &Operation) -> (Option<&BucketName>, Option<&Bytes>) {
    match operation {
        Operation::Write(command) => {
            let key = match &command.write {
                Write::Put { key, .. } | Write::Delete { key, .. } | Write::Expire { key, .. } => Some(key.as_bytes()),
                Write::DeleteRange { range, .. } => range.start.as_ref(),
                Write::Batch { ops } => ops.first().and_then(key_of),
                Write::Txn { compare, success, failure } => {
                    let compared = compare.first().map(|(key, _)| key.as_bytes());
                    compared.or_else(|| success.iter().chain(failure).next().and_then(key_of))
                }
                Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                    first_key(transaction)
                }
                write if write.is_of_system_group() => return (None, None),
                _ => None,
            };
            (Some(&command.bucket), key)
        }
        Operation::Read(_, _, read) => {
            let key = match read {
                ReadOp::Get { key, .. } | ReadOp::GetUpTo { key, .. } | ReadOp::KeyHistory { key, .. } => {
                    Some(key.as_bytes())
                }
                ReadOp::GetMany { keys, .. } | ReadOp::GetManyUpTo { keys, .. } | ReadOp::GetAt { keys, .. } => {
                    keys.first().map(|key| key.as_bytes())
                }
                ReadOp::Scan { range, .. } | ReadOp::ScanAt { range, .. } | ReadOp::Elements { range, .. } => {
                    range.start.as_ref()
                }
                ReadOp::Changes(read) => read.range.start.as_ref(),
                ReadOp::Keyspace { read, .. } => match &**read {
                    KeyspaceRead::Query(query) => query.read.range.start.as_ref(),
                    KeyspaceRead::Transaction(transaction) => first_key(transaction),
                    _ => None,
                },
                _ => None,
            };
            (read.bucket(), key)
        }
        Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => (None, None),
    }
}

fn first_key(transaction: &Transaction) -> Option<&Bytes> {
    match transaction.success.iter().chain(&transaction.failure).next()? {
        TransactionOp::Op(op) => key_of(op),
        TransactionOp::Set { key, .. } => Some(key.as_bytes()),
        TransactionOp::Guarded(op) => Some(op.key.as_bytes()),
        TransactionOp::Remove { range, .. } => range.start.as_ref(),
        TransactionOp::Scan(read) => read.range.start.as_ref(),
        TransactionOp::Query(query) => query.read.range.start.as_ref(),
        _ => None,
    }
}

fn key_of(op: &BatchOp) -> Option<&Bytes> {
    match op {
        BatchOp::Put { key, .. }
        | BatchOp::Delete { key }
        | BatchOp::Get { key }
        | BatchOp::Increment { key, .. }
        | BatchOp::Append { key, .. }
        | BatchOp::Replace { key, .. }
        | BatchOp::Expire { key, .. } => Some(key.as_bytes()),
        BatchOp::DeleteRange { range, .. } => range.start.as_ref(),
    }
}
