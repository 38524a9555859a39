//! Whether a read has met something whose time to live is over, although no applied entry has removed it yet.
//!
//! Only the log may let a key expire. If a read hid it by a replica's own clock, an earlier renewal could bring it back.
//! So such a read waits for the leader's next entry, and runs again.

use drey_types::name::BucketName;
use drey_types::operation::AwaitedExpiry;
use drey_types::operation::keyspace::Outcome;
use drey_types::operation::{Entry, ReadOp, Reply};

use crate::read::Catalog;

impl Catalog {
    /// Returns whether anything in the group may have expired by `clock_ms`.
    pub fn has_expiries_by(&self, clock_ms: u64) -> bool {
        self.first_expiry_ms.is_some_and(|first_ms| first_ms <= clock_ms)
    }

    /// Returns the first time at which a key, a field or a lease of a bucket has expired, if this state may still show
    /// one that has done so by `clock_ms`.
    pub fn shown_expiry_ms(&self, bucket: &BucketName, clock_ms: u64) -> Option<u64> {
        let of_keys_ms = self.due.running_of(self.bucket(bucket).ok()?.data_version());
        let first_ms = match self.buckets.histories.get(bucket) {
            Some(history) => of_keys_ms.into_iter().chain(history.leases_due_ms()).min(),
            // Without a history, a key is hidden as soon as a stamp has reached its time.
            None => of_keys_ms.map(|first_ms| first_ms.max(self.clock_ms + 1)),
        };
        first_ms.filter(|first_ms| *first_ms <= clock_ms)
    }

    /// Returns the reply with which a read asks to be repeated, if `reply` may show what has expired by `clock_ms`.
    /// `reply` is `None` if it is only the first part of the answer.
    pub fn await_expiry(&self, read: &ReadOp, reply: Option<&Reply>, clock_ms: u64) -> Option<Reply> {
        if !self.has_expiries_by(clock_ms) {
            return None;
        }
        let due_ms = self.shown_expiry_ms(read.bucket_at_present()?, clock_ms)?;
        if reply.is_some_and(|reply| !may_show_expired(read, reply)) {
            return None;
        }
        Some(Reply::ExpiryAwaited(Box::new(AwaitedExpiry {
            read: read.clone(),
            applied: self.applied,
            clock_ms,
            due_ms,
        })))
    }
}

fn may_show_expired(read: &ReadOp, reply: &Reply) -> bool {
    // A key that exists has at least a millisecond left.
    let may_have_expired = |entry: &Entry| entry.ttl_ms == Some(1);
    match (read, reply) {
        (ReadOp::Outlines { keys, .. }, _) if keys.is_empty() => true,
        (_, Reply::Entry(entry)) => entry.iter().any(may_have_expired),
        (_, Reply::Entries(entries) | Reply::EntriesAt { entries, .. }) => {
            entries.iter().flatten().any(may_have_expired)
        }
        (ReadOp::Scan { .. }, Reply::Page(page)) => page.entries.iter().any(may_have_expired),
        (ReadOp::Keyspace { read, .. }, Reply::Keyspace { outcome: Outcome::Found(found), .. }) if read.is_small() => {
            found.count > found.entries.len() as u64
                || found.entries.iter().any(|found| found.lease != 0 || found.entry.ttl_ms == Some(1))
        }
        (_, Reply::TooLarge { .. }) => false,
        _ => true,
    }
}
