//! A bucket as the store of locks, and the thread on which a node's locks are awaited and renewed.

use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use drey_core::operation::{ChangeKind, Condition};
use drey_core::{Error, Version};
use drey_locks::{Cause, Entry, Last, Put, Store};
use futures_channel::oneshot;
use tokio::runtime::{Builder, Handle};

use super::{Batch, Bucket, DeleteOptions, PutOptions, Scan, Txn, Watch, WatchStream};
use crate::node::program_state::state_of;

/// The runtime of a node's locks. A lock must be renewed while its holder computes, whatever executor
/// that holder has. The thread starts with the first lock, and ends with the node's last handle.
#[derive(Default)]
struct LockThread(Mutex<Option<(Handle, oneshot::Sender<()>)>>);

impl LockThread {
    fn runtime(&self) -> io::Result<Handle> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((handle, _)) = &*running {
            return Ok(handle.clone());
        }
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let handle = runtime.handle().clone();
        let (keep_running, dropped) = oneshot::channel();
        thread::Builder::new().name("drey-locks".into()).spawn(move || runtime.block_on(dropped))?;
        *running = Some((handle.clone(), keep_running));
        Ok(handle)
    }
}

/// A bucket with the runtime of its node's locks.
#[derive(Clone, Debug)]
pub(super) struct LockStore {
    bucket: Bucket,
    /// `None` for an observer, which needs no task and no timer.
    runtime: Option<Handle>,
}

impl LockStore {
    pub(super) fn new(bucket: Bucket) -> LockStore {
        LockStore { bucket, runtime: None }
    }

    pub(super) fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Prepares it for taking locks.
    pub(super) fn start(&mut self) -> Result<(), Error> {
        let runtime = state_of::<LockThread>(&self.bucket.node).runtime();
        let failed = |error| Error::Overloaded(format!("cannot start a thread for locks: {error}"));
        self.runtime = Some(runtime.map_err(failed)?);
        Ok(())
    }
}

fn version_is(version: u64) -> Condition {
    Condition::VersionIs(Version(version))
}

impl Store for LockStore {
    type Error = Error;
    type Watch = WatchStream;

    fn runtime(&self) -> Handle {
        self.runtime.clone().expect("a store is started before it takes a lock")
    }

    fn with_timeout(&self, timeout: Duration) -> LockStore {
        let bucket = Bucket { node: self.bucket.node.with_timeout(timeout), name: self.bucket.name.clone() };
        LockStore { bucket, runtime: self.runtime.clone() }
    }

    fn cause(error: &Error) -> Cause {
        match error.plain() {
            Error::BucketNotFound(_) => Cause::BucketNotFound,
            Error::PermissionDenied(_) | Error::QuotaExceeded(_) | Error::InvalidArgument(_) => Cause::Forbidden,
            Error::Compacted(_) => Cause::Compacted,
            _ => Cause::Other,
        }
    }

    fn outcome_unknown() -> Error {
        Error::OutcomeUnknown
    }

    async fn last(&self, range: Range<Bytes>) -> Result<Last, Error> {
        let mut entries = self.bucket.scan(Scan::range(range).reverse(true).limit(1));
        let entry = entries.next().await.transpose()?.map(|entry| Entry {
            key: entry.key,
            value: entry.value,
            ttl_ms: entry.ttl_ms,
        });
        Ok(Last { entry, version: entries.version().await?.0 })
    }

    async fn put(&self, put: Put, version: Option<u64>) -> Result<Option<u64>, Error> {
        let condition = version.map(version_is);
        let options = PutOptions { ttl: Some(put.time_to_live), condition, return_previous: false };
        let reply = self.bucket.put_with(put.key, put.value, options).await?;
        Ok(reply.applied.then_some(reply.version.0))
    }

    async fn create_and_delete(&self, put: Put, other: Bytes) -> Result<Option<u64>, Error> {
        let txn = Txn::new().when(&put.key, version_is(0));
        let batch = Batch::new().put_with_ttl(put.key, put.value, put.time_to_live).delete(other);
        let reply = self.bucket.txn(txn.then(batch)).await?;
        Ok(reply.succeeded.then_some(reply.version.0))
    }

    async fn delete(&self, key: Bytes, version: Option<u64>) -> Result<bool, Error> {
        let options = DeleteOptions { condition: version.map(version_is), return_previous: false };
        Ok(self.bucket.delete_with(key, options).await?.applied)
    }

    async fn watch(&self, range: Range<Bytes>, after: u64) -> Result<WatchStream, Error> {
        self.bucket.watch(Watch::range(range).from(Version(after + 1))).await
    }

    async fn next_value(watch: &mut WatchStream) -> Result<Option<Bytes>, Error> {
        Ok(if let ChangeKind::Put(entry) = watch.next().await?.kind { Some(entry.value) } else { None })
    }
}
