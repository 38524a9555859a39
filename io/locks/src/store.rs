//! The calls that locks need from a bucket.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;

/// The pause before a call that has failed is made again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A write of a key that expires.
#[derive(Debug)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// Its time to live.
    pub time_to_live: Duration,
}

/// A key that was read.
#[derive(Debug)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The rest of its time to live, if it expires.
    pub ttl_ms: Option<u64>,
}

/// The result of a read for the last key of a range.
#[derive(Debug)]
pub struct Last {
    /// The key, unless the range is empty.
    pub entry: Option<Entry>,
    /// The version of the bucket that was read.
    pub version: u64,
}

/// The causes of errors that locks treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The bucket does not exist.
    BucketNotFound,
    /// A permission, a quota or a limit forbids the call.
    Forbidden,
    /// A watch cannot continue, because the changes that it needs are no longer kept.
    Compacted,
    /// Any other cause, such as a cluster without a quorum.
    Other,
}

/// A bucket. Its reads are linearizable, and it applies a write at most once.
pub trait Store: Clone + Send + Sync + 'static {
    /// The error of a call.
    type Error: Send + 'static;
    /// An open watch.
    type Watch: Send;

    /// Returns the runtime for the tasks and timers of a lock.
    fn runtime(&self) -> Handle;

    /// Returns the same bucket with another time limit for its calls.
    fn with_timeout(&self, timeout: Duration) -> Self;

    /// Classifies an error.
    fn cause(error: &Self::Error) -> Cause;

    /// Returns the error of a call whose task has ended without a result.
    fn outcome_unknown() -> Self::Error;

    /// Reads the last key of a range.
    fn last(&self, range: Range<Bytes>) -> impl Future<Output = Result<Last, Self::Error>> + Send;

    /// Writes a key, on condition of its version if there is one. Version 0 means that the key does
    /// not exist. Returns the version of the write, or `None` if the condition was not met.
    fn put(&self, put: Put, version: Option<u64>) -> impl Future<Output = Result<Option<u64>, Self::Error>> + Send;

    /// Writes a key and deletes `other` in one transaction, if the first key does not exist. Returns
    /// the same as [`Store::put`].
    fn create_and_delete(
        &self,
        put: Put,
        other: Bytes,
    ) -> impl Future<Output = Result<Option<u64>, Self::Error>> + Send;

    /// Deletes a key, on condition of its version if there is one. Returns whether the condition was
    /// met.
    fn delete(&self, key: Bytes, version: Option<u64>) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Watches the changes of a range after a version.
    fn watch(&self, range: Range<Bytes>, after: u64) -> impl Future<Output = Result<Self::Watch, Self::Error>> + Send;

    /// Waits for the next change, and returns the new value, or `None` for a removal. A wait that is
    /// cancelled loses no change.
    fn next_value(watch: &mut Self::Watch) -> impl Future<Output = Result<Option<Bytes>, Self::Error>> + Send;
}

/// Returns the range that has only this key.
pub(crate) fn only(key: &Bytes) -> Range<Bytes> {
    key.clone()..[key.as_ref(), &[0]].concat().into()
}
