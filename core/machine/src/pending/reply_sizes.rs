//! Bounds the replies that wait while entries are applied. A small write can return a large value.

use std::collections::BTreeSet;

use drey_types::encoding::reply::large_bytes;
use drey_types::error::Error;
use drey_types::limits::{APPLIED_REPLY_BYTES_MAX, ENTRY_REPLY_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::Reply;

/// The sizes of the large replies so far.
#[derive(Default)]
pub(crate) struct ReplySizes {
    /// The bytes of this entry's large replies, whether this replica returns them or not.
    of_entry: usize,
    /// The buckets that have had one in this entry.
    buckets: BTreeSet<BucketName>,
    /// The bytes of the large replies that this job returns.
    returned: usize,
}

impl ReplySizes {
    pub(crate) fn begin_entry(&mut self) {
        self.of_entry = 0;
        self.buckets.clear();
    }

    /// Counts the reply to a command.
    pub(crate) fn add(&mut self, bucket: &BucketName, answer: &Result<Reply, Error>) {
        if let Some(bytes) = large_bytes(answer) {
            self.of_entry += bytes;
            self.buckets.insert(bucket.clone());
        }
    }

    /// Returns whether the entry has no room for further writes of this bucket.
    pub(crate) fn are_full_for(&self, bucket: &BucketName) -> bool {
        self.of_entry > ENTRY_REPLY_BYTES_MAX && self.buckets.contains(bucket)
    }

    /// Returns what a requester gets. Entries of older formats, and many entries together, can
    /// exceed all memory. A requester with a write id then gets its reply by repeating the write.
    pub(crate) fn returned(&mut self, answer: Result<Reply, Error>) -> Result<Reply, Error> {
        match large_bytes(&answer) {
            Some(_) if self.returned > APPLIED_REPLY_BYTES_MAX => Err(Error::OutcomeUnknown),
            bytes => {
                self.returned += bytes.unwrap_or_default();
                answer
            }
        }
    }

    pub(crate) fn returned_bytes(&self) -> usize {
        self.returned
    }
}
