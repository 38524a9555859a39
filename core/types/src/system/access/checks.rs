//! Decides whether grants for some keys allow an operation. One that does not declare its keys needs the whole bucket.
//!
//! A write is judged by its [uses of keys](crate::operation::key_uses), and no match on reads has a default arm. So a
//! new operation does not compile without its rule. Both branches of a transaction count, whichever would run.

use super::{BucketRights, KeySet};
use crate::name::Key;
use crate::operation::key_uses::{KeyUse, Keys, Reading, UsesKeys};
use crate::operation::keyspace::{KeyspaceRead, KeyspaceWrite};
use crate::operation::{Operation, ReadOp, Write};
use crate::system::Permission;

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
            ReadOp::Get { key, .. } | ReadOp::KeyHistory { key, .. } => self.reads(key),
            ReadOp::GetMany { keys, .. } | ReadOp::Outlines { keys, .. } | ReadOp::GetAt { keys, .. } => {
                self.has_keys() && keys.iter().all(|key| self.reads(key))
            }
            ReadOp::Scan { range, .. } => self.read.covers(range) || self.reads_queue(range),
            ReadOp::ScanAt { range, .. } | ReadOp::Elements { range, .. } => self.read.covers(range),
            ReadOp::Changes { read, .. } | ReadOp::StoredChanges(read) => {
                self.read.covers(&read.range) || self.reads_queue(&read.range)
            }
            ReadOp::Keyspace { read, .. } => self.allows_keyspace_read(read),
            // The caller's node removes the counts from these replies.
            ReadOp::DescribeBucket { .. } | ReadOp::Histories { .. } => self.has_keys(),
            ReadOp::Export { .. }
            | ReadOp::Count { .. }
            | ReadOp::Functions { .. }
            | ReadOp::Protected { .. }
            | ReadOp::Policies { .. }
            | ReadOp::Imports { .. }
            | ReadOp::Growing { .. }
            | ReadOp::States { .. }
            | ReadOp::KeptReply { .. }
            | ReadOp::ScanNext { .. }
            | ReadOp::ScanEnd { .. }
            | ReadOp::ListBuckets { .. }
            | ReadOp::Members
            | ReadOp::ReadIndex
            | ReadOp::ChangesEnd => self.read.is_everything(),
        }
    }

    fn allows_keyspace_read(&self, read: &KeyspaceRead) -> bool {
        match read {
            KeyspaceRead::Events(events) | KeyspaceRead::StoredEvents(events) => self.read.covers(&events.range),
            KeyspaceRead::Query(query) => self.read.covers(&query.read.range),
            KeyspaceRead::Transaction(transaction) => self.has_keys() && self.allows_uses(transaction),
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
        if write.concerns_only_a_lease() {
            return self.allows_lease_write(write);
        }
        if write.permission() != Some(Permission::Write) || self.write.is_empty() {
            return false;
        }
        match write {
            // Functions and imports affect all users of a bucket, and only executors send the writes of rounds.
            Write::Edits(_) | Write::LoggedRound(_) | Write::SetFunctions { .. } | Write::Replicate { .. } => {
                self.read.is_everything() && self.write.is_everything()
            }
            write => self.allows_uses(write),
        }
    }

    /// As in etcd, a reader may have leases, because etcd's libraries take one even to observe an election. The
    /// caller's node checks the keys of a lease that it renews.
    fn allows_lease_write(&self, write: &Write) -> bool {
        match write {
            // The applier checks the keys of the lease against these.
            Write::Keyspace(KeyspaceWrite::RevokeWithin { keys, .. }) => self.has_keys() && *keys == self.write,
            _ => self.has_keys(),
        }
    }

    fn allows_uses(&self, operation: &impl UsesKeys) -> bool {
        !operation.any_key_use(|key_use| !self.allows_use(key_use))
    }

    fn allows_use(&self, key_use: KeyUse) -> bool {
        let covers = |set: &KeySet| match key_use.keys {
            Keys::One(key) => set.contains(key),
            Keys::Range(range) => set.covers(range),
            Keys::Stored => self.read.is_everything() && self.write.is_everything(),
        };
        let may_read = key_use.reading == Reading::Nothing || covers(&self.read);
        let may_write = !key_use.changes() || covers(&self.write);
        (may_read && may_write) || self.allows_place(key_use)
    }

    fn reads(&self, key: &Key) -> bool {
        self.read.contains(key.as_bytes())
    }
}
