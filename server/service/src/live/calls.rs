//! The calls that a node serves, for its watchers: the operation, the bucket, the first key, the
//! duration and the outcome. Values are never shown.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::internal::{Operation, ReadOp, Write};
use drey_core::name::BucketName;
use drey_core::operation::BatchOp;
use drey_core::printable::printable;
use drey_io::metrics::{Protocol, label_of};
use drey_io::runtime;

use super::{CALLS_ARE_WATCHED, for_each_watcher};

/// The most characters of a key that are shown.
const KEY_CHARS_MAX: usize = 200;

/// A call that has ended.
#[derive(Clone, Debug)]
pub(crate) struct ServedCall {
    /// When it ended, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) operation: &'static str,
    pub(crate) protocol: &'static str,
    pub(crate) bucket: String,
    /// The first key, printable.
    pub(crate) key: String,
    pub(crate) client: SocketAddr,
    pub(crate) took: Duration,
    /// `ok`, or the code of the error.
    pub(crate) code: &'static str,
}

/// The subject of a call that has not ended yet. Creating it copies no key.
#[derive(Debug)]
pub(crate) struct NotedCall {
    operation: &'static str,
    protocol: Protocol,
    bucket: Option<BucketName>,
    key: Bytes,
    client: SocketAddr,
}

impl NotedCall {
    /// Returns the subject of a call, or none if no watcher wants calls.
    pub(crate) fn of(operation: &Operation, protocol: Protocol, client: SocketAddr) -> Option<Box<NotedCall>> {
        if !CALLS_ARE_WATCHED.load(Ordering::Relaxed) {
            return None;
        }
        let (bucket, key) = subject(operation);
        let key = key.cloned().unwrap_or_default();
        Some(Box::new(NotedCall { operation: label_of(operation), protocol, bucket: bucket.cloned(), key, client }))
    }

    /// Sends the ended call to the watchers.
    pub(crate) fn ended(&self, took: Duration, error: Option<&Error>) {
        let bucket = self.bucket.as_ref().map_or("", BucketName::as_str);
        for_each_watcher(|watcher| {
            if watcher.filter.wants_call(bucket, took) {
                watcher.news().push_call(|| ServedCall {
                    at_ms: runtime::now().wall_ms,
                    operation: self.operation,
                    protocol: self.protocol.name(),
                    bucket: bucket.to_owned(),
                    key: printable_key(&self.key),
                    client: self.client,
                    took,
                    code: error.map_or("ok", Error::code),
                });
            }
        });
    }
}

fn printable_key(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) => printable(text, KEY_CHARS_MAX),
        Err(_) => printable(&key.escape_ascii().to_string(), KEY_CHARS_MAX),
    }
}

/// Returns the bucket of an operation, and its first key.
fn subject(operation: &Operation) -> (Option<&BucketName>, Option<&Bytes>) {
    match operation {
        Operation::Write(command) => {
            let key = match &command.write {
                Write::Put { key, .. } | Write::Delete { key, .. } | Write::Expire { key, .. } => Some(key.as_bytes()),
                Write::DeleteRange { range, .. } => range.start.as_ref(),
                Write::Batch { ops } => first_key(ops),
                Write::Txn { compare, success, failure } => {
                    let compared = compare.first().map(|(key, _)| key.as_bytes());
                    compared.or_else(|| first_key(success)).or_else(|| first_key(failure))
                }
                Write::System(_) | Write::SetBackup { .. } => return (None, None),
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
                _ => None,
            };
            (read.bucket(), key)
        }
        Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => (None, None),
    }
}

fn first_key(ops: &[BatchOp]) -> Option<&Bytes> {
    match ops.first()? {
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
