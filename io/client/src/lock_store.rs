//! A bucket as the store of locks.

use crate::bucket::whole_ms;
use crate::logic::Kind;
use crate::proto::{Condition, DeleteRequest, KeyRange, PutRequest};
use crate::{Batch, Bucket, ChangeKind, Code, Error, Scan, Txn, Watch, WatchStream};
use bytes::Bytes;
use drey_locks::{Cause, Entry, Last, Put, Store};
use std::ops::Range;
use std::time::Duration;
use tokio::runtime::Handle;

/// Keeps the methods of [`Store`] apart from those of [`Bucket`].
#[derive(Debug, Clone)]
pub(crate) struct LockStore(pub(crate) Bucket);

impl Store for LockStore {
    type Error = Error;
    type Watch = WatchStream;

    fn runtime(&self) -> Handle {
        Handle::current()
    }

    fn with_timeout(&self, timeout: Duration) -> LockStore {
        LockStore(self.0.client().with_timeout(timeout).bucket(self.0.name()))
    }

    fn cause(error: &Error) -> Cause {
        match error.code {
            Code::BucketNotFound => Cause::BucketNotFound,
            Code::PermissionDenied | Code::QuotaExceeded | Code::InvalidArgument => Cause::Forbidden,
            Code::Compacted => Cause::Compacted,
            _ => Cause::Other,
        }
    }

    fn outcome_unknown() -> Error {
        Error::new(Code::OutcomeUnknown, "the task that takes the lock has ended")
    }

    async fn last(&self, range: Range<Bytes>) -> Result<Last, Error> {
        let scan = Scan::range(KeyRange::between(range.start, range.end)).reverse(true).limit(1);
        let (mut entries, version) = self.0.scan(scan).await?.collect_with_version().await?;
        Ok(Last {
            entry: entries.pop().map(|entry| Entry { key: entry.key, value: entry.value, ttl_ms: entry.ttl_ms }),
            version,
        })
    }

    async fn put(&self, put: Put, version: Option<u64>) -> Result<Option<u64>, Error> {
        let request = PutRequest {
            key: put.key,
            value: put.value,
            ttl_ms: Some(whole_ms(put.time_to_live)),
            condition: version.map(Condition::version_is),
            ..PutRequest::default()
        };
        let response = self.0.put_with(request).await?;
        Ok(response.applied.then_some(response.version))
    }

    async fn create_and_delete(&self, put: Put, other: Bytes) -> Result<Option<u64>, Error> {
        let txn = Txn::new().when(put.key.clone(), Condition::absent());
        let batch = Batch::new().put_with_ttl(put.key, put.value, put.time_to_live).delete(other);
        let response = self.0.txn(txn.then(batch)).await?;
        Ok(response.succeeded.then_some(response.version))
    }

    async fn delete(&self, key: Bytes, version: Option<u64>) -> Result<bool, Error> {
        let request = DeleteRequest { key, condition: version.map(Condition::version_is), ..DeleteRequest::default() };
        Ok(self.0.delete_with(request).await?.applied)
    }

    async fn watch(&self, range: Range<Bytes>, after: u64) -> Result<WatchStream, Error> {
        // The leader learns of a release first.
        let watch = Watch::range(KeyRange::between(range.start, range.end)).from(after + 1);
        self.0.begin_watch(Kind::Read, watch).await
    }

    async fn next_value(watch: &mut WatchStream) -> Result<Option<Bytes>, Error> {
        Ok(if let ChangeKind::Put(entry) = watch.next().await?.kind { Some(entry.value) } else { None })
    }
}
