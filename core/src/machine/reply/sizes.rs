//! Bounds the replies that wait while entries are applied. A small write can return a large value.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::error::Error;
use crate::limits::{APPLIED_REPLY_BYTES_MAX, ENTRY_REPLY_BYTES_MAX};
use crate::name::BucketName;
use crate::operation::{Entry, OpResult, Reply};

/// Smaller replies do not count: the number of pending requests bounds their sum.
const LARGE_BYTES_MIN: usize = 4 << 10;

/// The sizes of the large replies so far.
#[derive(Default)]
pub(in crate::machine) struct ReplySizes {
    /// Those of this entry, whether this replica returns them or not.
    of_entry: usize,
    /// The buckets that have had one in this entry.
    buckets: BTreeSet<BucketName>,
    /// Those that this job returns.
    returned: usize,
}

impl ReplySizes {
    pub(in crate::machine) fn begin_entry(&mut self) {
        self.of_entry = 0;
        self.buckets.clear();
    }

    /// Counts the reply to a command.
    pub(in crate::machine) fn add(&mut self, bucket: &BucketName, answer: &Result<Reply, Error>) {
        if let Some(bytes) = large_bytes(answer) {
            self.of_entry += bytes;
            self.buckets.insert(bucket.clone());
        }
    }

    /// Returns whether the entry has no room for further writes of this bucket.
    pub(in crate::machine) fn are_full_for(&self, bucket: &BucketName) -> bool {
        self.of_entry > ENTRY_REPLY_BYTES_MAX && self.buckets.contains(bucket)
    }

    /// Returns what a requester gets. Entries of older formats, and many entries together, can
    /// exceed all memory. A requester with a write id then gets its reply by repeating the write.
    pub(in crate::machine) fn returned(&mut self, answer: Result<Reply, Error>) -> Result<Reply, Error> {
        match large_bytes(&answer) {
            Some(_) if self.returned > APPLIED_REPLY_BYTES_MAX => Err(Error::OutcomeUnknown),
            bytes => {
                self.returned += bytes.unwrap_or_default();
                answer
            }
        }
    }

    pub(in crate::machine) fn returned_bytes(&self) -> usize {
        self.returned
    }
}

/// Returns the size of the keys and values in a reply, if it is large. It is a part of the format.
fn large_bytes(answer: &Result<Reply, Error>) -> Option<usize> {
    let bytes = answer.as_ref().ok()?.returned_bytes();
    (bytes >= LARGE_BYTES_MIN).then_some(bytes)
}

impl Reply {
    /// Returns the size of the keys and values that a write or the page of a scan returns.
    pub fn returned_bytes(&self) -> usize {
        let of_keys = |keys: &[Bytes]| keys.iter().map(Bytes::len).sum::<usize>();
        let of_result = |result: &OpResult| {
            result.entry.as_ref().map_or(0, |entry| entry.key.len() + entry.value.len()) + of_keys(&result.keys)
        };
        match self {
            Reply::Put { previous, .. } | Reply::Delete { previous, .. } => previous.as_ref().map_or(0, Entry::size),
            Reply::Batch { results, .. } | Reply::Txn { results, .. } => results.iter().map(of_result).sum(),
            Reply::DeleteRange { keys, .. } => of_keys(keys),
            Reply::Page(page) => page.entries.iter().map(Entry::size).sum(),
            reply => reply.single_bytes(),
        }
    }
}
