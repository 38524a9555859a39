//! Logs who wrote which keys, for the buckets of `--audit-writes`. Values are never logged.

use std::net::SocketAddr;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::key_uses::UsesKeys;
use drey_core::operation::keyspace::Outcome;
use drey_core::operation::{Operation, Reply};

use super::{ADMINISTERED, key_lines};
use crate::Call;
use crate::access::AccessSettings;

/// A write in progress. It is logged when this is dropped, so also if its caller leaves.
pub struct AuditedWrite {
    identity: String,
    from: SocketAddr,
    bucket: BucketName,
    action: &'static str,
    /// The keys that it writes if its conditions hold, and those that it writes otherwise.
    keys: [Vec<KeyRange>; 2],
    is_certain: bool,
}

impl AuditedWrite {
    /// Returns whether the writes to a bucket are logged.
    pub fn is_wanted(call: &Call, bucket: &BucketName) -> bool {
        AccessSettings::of(call.client())
            .is_some_and(|it| it.audited.iter().any(|buckets| buckets.contains(bucket.as_str())))
    }

    /// Begins a task that may write these keys.
    pub fn of_task<'a>(
        call: &Call,
        bucket: &BucketName,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Option<Box<AuditedWrite>> {
        AuditedWrite::is_wanted(call, bucket).then(|| {
            AuditedWrite::new(call, bucket, "txn", [keys.cloned().map(KeyRange::of_key).collect(), Vec::new()])
        })
    }

    /// Ends a task, with the keys that it has written.
    pub fn end_task(mut self, written: Result<&[Bytes], &Error>) {
        match written {
            Ok(keys) => self.keys[0] = keys.iter().cloned().map(KeyRange::of_key).collect(),
            Err(error) => self.fail(error),
        }
        self.is_certain = written.is_ok();
    }

    pub(crate) fn of(call: &Call, operation: &Operation) -> Option<Box<AuditedWrite>> {
        let Operation::Write(command) = operation else { return None };
        AuditedWrite::is_wanted(call, &command.bucket)
            .then(|| AuditedWrite::new(call, &command.bucket, command.write.name(), command.write.written_ranges()))
    }

    pub(crate) fn end(mut self, answer: &Result<Reply, Error>) {
        self.is_certain = answer.is_ok();
        let has_succeeded = match answer {
            Err(error) => return self.fail(error),
            Ok(Reply::Put { applied, .. } | Reply::Delete { applied, .. } | Reply::Expire { applied, .. }) => *applied,
            Ok(Reply::Txn { succeeded, .. }) => *succeeded,
            Ok(Reply::Transaction { branch, .. } | Reply::Keyspace { outcome: Outcome::Branch(branch), .. }) => {
                branch.succeeded
            }
            // It runs again with more room for its reply.
            Ok(Reply::Keyspace { outcome: Outcome::Unfinished, .. }) => return self.keys.fill(Vec::new()),
            Ok(_) => true,
        };
        self.keys[usize::from(has_succeeded)].clear();
    }

    fn new(call: &Call, bucket: &BucketName, action: &'static str, keys: [Vec<KeyRange>; 2]) -> Box<AuditedWrite> {
        let identity = call.caller().name(&call.backend().access());
        Box::new(AuditedWrite {
            identity,
            from: call.caller().address(),
            bucket: bucket.clone(),
            action,
            keys,
            is_certain: false,
        })
    }

    fn fail(&mut self, error: &Error) {
        if !matches!(
            error.plain(),
            Error::OutcomeUnknown | Error::DeadlineExceeded | Error::DataLoss(_) | Error::ReplyLost(_)
        ) {
            self.keys.fill(Vec::new());
        }
    }
}

impl Drop for AuditedWrite {
    fn drop(&mut self) {
        let AuditedWrite { identity, from, bucket, action, .. } = &*self;
        let verb = if self.is_certain { "wrote" } else { "may have written" };
        for keys in self.keys.iter().flat_map(|keys| key_lines(keys)) {
            tracing::info!(target: ADMINISTERED, identity, %from, %bucket, action, keys, "audit: {verb}");
        }
    }
}
