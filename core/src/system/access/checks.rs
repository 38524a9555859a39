//! Decides whether grants for some keys allow an operation. One that does not declare its keys needs the whole bucket.
//!
//! No match has a default arm, so a new operation does not compile without its rule. Both branches of a transaction
//! count, whichever would run.

use super::BucketRights;
use crate::name::{Key, KeyRange};
use crate::operation::keyspace::{KeyspaceRead, KeyspaceWrite};
use crate::operation::typed::{Operation, ReadOp, Write};
use crate::operation::{BatchOp, Comparison, Transaction, TransactionOp};

impl BucketRights {
    /// Returns whether these rights allow an operation on their bucket. They never include its administration.
    pub fn allows(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Write(command) => self.allows_write(&command.write),
            Operation::Read(_, _, read) => self.allows_read(read),
            Operation::Transfer(..) | Operation::Status | Operation::PauseWrites(_) => false,
        }
    }

    fn allows_read(&self, read: &ReadOp) -> bool {
        match read {
            ReadOp::Get { key, .. } | ReadOp::GetUpTo { key, .. } | ReadOp::KeyHistory { key, .. } => self.reads(key),
            ReadOp::GetMany { keys, .. } | ReadOp::GetManyUpTo { keys, .. } | ReadOp::GetAt { keys, .. } => {
                self.has_keys() && keys.iter().all(|key| self.reads(key))
            }
            ReadOp::Scan { range, .. } => self.read.covers(range) || self.reads_queue(range),
            ReadOp::ScanAt { range, .. } | ReadOp::Elements { range, .. } => self.read.covers(range),
            ReadOp::Changes(read) | ReadOp::ChangesUpTo(read) | ReadOp::StoredChanges(read) => {
                self.read.covers(&read.range) || self.reads_queue(&read.range)
            }
            ReadOp::Keyspace { read, .. } => self.allows_keyspace_read(read),
            // The caller's node removes the counts from these replies.
            ReadOp::DescribeBucket { .. } | ReadOp::Histories { .. } => self.has_keys(),
            ReadOp::Export { .. }
            | ReadOp::Functions { .. }
            | ReadOp::Protected { .. }
            | ReadOp::Policies { .. }
            | ReadOp::Imports { .. }
            | ReadOp::Growing { .. }
            | ReadOp::ScanNext { .. }
            | ReadOp::ScanEnd { .. }
            | ReadOp::ListBuckets { .. }
            | ReadOp::Members
            | ReadOp::ChangesEnd => self.read.is_everything(),
        }
    }

    fn allows_keyspace_read(&self, read: &KeyspaceRead) -> bool {
        match read {
            KeyspaceRead::Events(events) | KeyspaceRead::StoredEvents(events) => self.read.covers(&events.range),
            KeyspaceRead::Query(query) => self.read.covers(&query.read.range),
            KeyspaceRead::Transaction(transaction) => self.allows_transaction(transaction),
            // Only the reply shows the keys of a lease, so the caller's node checks them there.
            KeyspaceRead::Lease { .. } | KeyspaceRead::Describe | KeyspaceRead::Wake(_) => self.has_keys(),
            KeyspaceRead::Leases { .. } => self.read.is_everything(),
            // The caller's node leaves out the sessions of others.
            KeyspaceRead::Session { .. } | KeyspaceRead::Sessions { .. } => self.has_keys(),
            KeyspaceRead::LastRemoval { ranges, .. } => {
                self.has_keys() && ranges.iter().all(|range| self.read.covers(range))
            }
        }
    }

    fn allows_write(&self, write: &Write) -> bool {
        match write {
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                self.writes(key, *return_previous || condition.is_some()) || self.takes_place(key, value, *ttl_ms)
            }
            Write::Delete { key, condition, return_previous } => {
                self.writes(key, *return_previous || condition.is_some()) || self.leaves_place(key)
            }
            Write::Expire { key, condition, .. } => self.writes(key, condition.is_some()),
            Write::DeleteRange { range, return_keys, .. } => self.removes(range, *return_keys),
            Write::Batch { ops } => !self.write.is_empty() && ops.iter().all(|op| self.allows_op(op)),
            Write::Txn { compare, success, failure } => {
                !self.write.is_empty()
                    && compare.iter().all(|(key, _)| self.reads(key))
                    && success.iter().chain(failure).all(|op| self.allows_op(op))
            }
            Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                !self.write.is_empty() && self.allows_transaction(transaction)
            }
            Write::Load { parts, .. } => {
                !self.write.is_empty()
                    && parts.decode().is_ok_and(|parts| parts.iter().all(|part| self.writes(&part.key, false)))
            }
            Write::OpenSession
            | Write::Keyspace(
                KeyspaceWrite::Grant { .. } | KeyspaceWrite::GrantSession { .. } | KeyspaceWrite::Renew { .. },
            ) => !self.write.is_empty(),
            Write::Keyspace(KeyspaceWrite::RevokeWithin { keys, .. }) => !self.write.is_empty() && *keys == self.write,
            Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::SetFunctions { .. }
            | Write::Replicate { .. }
            | Write::Keyspace(KeyspaceWrite::Revoke { .. }) => self.read.is_everything() && self.write.is_everything(),
            Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::DropBucket { .. }
            | Write::RenameBucket { .. }
            | Write::SkipVersions { .. }
            | Write::SetHistory { .. }
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Protect { .. }
            | Write::Keyspace(
                KeyspaceWrite::Create { .. } | KeyspaceWrite::Compact { .. } | KeyspaceWrite::Import { .. },
            )
            | Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeAccess(_) => false,
        }
    }

    fn allows_transaction(&self, Transaction { compare, success, failure }: &Transaction) -> bool {
        let may_compare = |comparison: &Comparison| match comparison {
            Comparison::Key { key, .. } => self.reads(key),
            Comparison::Range { range, .. } => self.read.covers(range),
        };
        let may_run = |op: &TransactionOp| match op {
            TransactionOp::Op(op) => self.allows_op(op),
            TransactionOp::Scan(read) => self.read.covers(&read.range),
            TransactionOp::Query(query) => self.read.covers(&query.read.range),
            TransactionOp::Transaction(nested) => self.allows_transaction(nested),
            TransactionOp::Set { key, with_previous, .. } => self.writes(key, *with_previous),
            TransactionOp::Remove { range, with_previous } => self.removes(range, *with_previous),
            // Each result describes the key.
            TransactionOp::Guarded(op) if op.action.is_write() => self.writes(&op.key, true),
            TransactionOp::Guarded(op) => self.reads(&op.key),
        };
        self.has_keys() && compare.iter().all(may_compare) && success.iter().chain(failure).all(may_run)
    }

    fn allows_op(&self, op: &BatchOp) -> bool {
        match op {
            BatchOp::Get { key } => self.reads(key),
            BatchOp::Increment { key, .. } => self.writes(key, true),
            BatchOp::Delete { key } => self.writes(key, false) || self.leaves_place(key),
            BatchOp::Put { key, value, ttl_ms } => self.writes(key, false) || self.takes_place(key, value, *ttl_ms),
            BatchOp::Append { key, .. } | BatchOp::Replace { key, .. } | BatchOp::Expire { key, .. } => {
                self.writes(key, false)
            }
            BatchOp::DeleteRange { range, return_keys } => self.removes(range, *return_keys),
        }
    }

    fn reads(&self, key: &Key) -> bool {
        self.read.contains(key.as_bytes())
    }

    fn writes(&self, key: &Key, also_reads: bool) -> bool {
        self.write.contains(key.as_bytes()) && (!also_reads || self.reads(key))
    }

    fn removes(&self, range: &KeyRange, also_reads: bool) -> bool {
        self.write.covers(range) && (!also_reads || self.read.covers(range))
    }
}
