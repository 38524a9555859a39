//! The calls on one bucket.
//!
//! To add a call, write a method of [`Bucket`], and add a line to the list of blocking methods.

use crate::blocking::{self, blocking_methods};
use crate::logic::Kind;
use crate::proto::{
    BatchRequest, BatchResponse, CollectionPart, Condition, DeleteRangeRequest, DeleteRangeResponse, DeleteRequest,
    DeleteResponse, Entry, ExpireRequest, ExpireResponse, GetManyRequest, GetManyResponse, GetRequest, KeyRange,
    LoadRequest, PutRequest, PutResponse, ReadMode, ReplicateRequest, ReplicateResponse, TxnRequest, TxnResponse,
};
use crate::sessions::has_request_id;
use crate::{Batch, Client, Code, Error, Scan, ScanStream, Txn};
use bytes::Bytes;
use std::time::Duration;

// All writes to a bucket can have ids.
has_request_id!(PutRequest, DeleteRequest, DeleteRangeRequest, ExpireRequest, BatchRequest, TxnRequest, LoadRequest);
has_request_id!(ReplicateRequest);

/// A bucket of a cluster: a separate namespace for keys. Made by [`Client::bucket`]. Clones are
/// cheap.
#[derive(Debug, Clone)]
pub struct Bucket {
    pub(crate) client: Client,
    name: String,
}

impl Bucket {
    pub(crate) fn new(client: Client, name: String) -> Bucket {
        Bucket { client, name }
    }

    /// Returns the name of the bucket. The empty name means the bucket `default`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the client that makes the calls on this bucket.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the entry of a key, or `None` if the key does not exist. Sees every write that was
    /// acknowledged before the call.
    ///
    /// # Errors
    /// [`Code::BucketNotFound`], [`Code::InvalidArgument`], and the errors of every read (see
    /// [`Client`]).
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Entry>, Error> {
        self.get_with(key, ReadMode::Linearizable).await
    }

    /// Returns the entry of a key, with the consistency that `read` requests.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn get_with(&self, key: impl Into<Bytes>, read: ReadMode) -> Result<Option<Entry>, Error> {
        let request = GetRequest { bucket: self.name.clone(), key: key.into(), read: read.into(), at_version: None };
        let response = self.client.call(kind_of(read), Some(&self.name), request).await?;
        Ok(response.entry)
    }

    /// Returns the entries of several keys, in the order of `keys`, from one consistent view.
    ///
    /// # Errors
    /// As [`Bucket::get`].
    pub async fn get_many(&self, keys: Vec<Bytes>, read: ReadMode) -> Result<Vec<Option<Entry>>, Error> {
        let request = GetManyRequest { bucket: self.name.clone(), keys, read: read.into(), at_version: None };
        Ok(self.get_many_with(request).await?.entries.into_iter().map(|found| found.entry).collect())
    }

    pub(crate) async fn get_many_with(&self, request: GetManyRequest) -> Result<GetManyResponse, Error> {
        self.client.call(kind_of(request.read()), Some(&self.name), request).await
    }

    /// Writes a key with its value. Returns the version of the write.
    ///
    /// # Errors
    /// [`Code::BucketNotFound`], [`Code::InvalidArgument`], [`Code::QuotaExceeded`], and the errors
    /// of every write (see [`Client`]).
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, Error> {
        self.put_always(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }).await
    }

    /// Writes a key that expires after `time_to_live`. Returns the version of the write. The
    /// cluster measures the time, in whole milliseconds.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] for less than a millisecond or more than 100 years; otherwise as
    /// [`Bucket::put`].
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        time_to_live: Duration,
    ) -> Result<u64, Error> {
        let ttl_ms = Some(whole_ms(time_to_live));
        self.put_always(PutRequest { key: key.into(), value: value.into(), ttl_ms, ..PutRequest::default() }).await
    }

    async fn put_always(&self, request: PutRequest) -> Result<u64, Error> {
        let response = self.put_with(request).await?;
        if response.applied {
            Ok(response.version)
        } else {
            Err(Error::new(Code::Internal, "a write without a condition was reported as not applied"))
        }
    }

    /// Sets the time to live of a key, counted from now. With `None`, the key never expires.
    /// Returns false if the key does not exist.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn expire(&self, key: impl Into<Bytes>, time_to_live: Option<Duration>) -> Result<bool, Error> {
        let request = ExpireRequest { key: key.into(), ttl_ms: time_to_live.map(whole_ms), ..ExpireRequest::default() };
        self.expire_with(request).await.map(|response| response.existed)
    }

    /// Sets the time to live of a key, with all options of the protocol. The request's bucket is
    /// set to this one.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn expire_with(&self, mut request: ExpireRequest) -> Result<ExpireResponse, Error> {
        request.bucket.clone_from(&self.name);
        self.client.write(&self.name, request).await
    }

    /// Writes a key if the condition is met. `applied` in the response says whether it was.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn put_if(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        condition: Condition,
    ) -> Result<PutResponse, Error> {
        let condition = Some(condition);
        self.put_with(PutRequest { key: key.into(), value: value.into(), condition, ..PutRequest::default() }).await
    }

    /// Writes a key, with all options of the protocol. The request's bucket is set to this one.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn put_with(&self, mut request: PutRequest) -> Result<PutResponse, Error> {
        request.bucket.clone_from(&self.name);
        self.client.write(&self.name, request).await
    }

    /// Deletes a key. Returns false if the key did not exist.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<bool, Error> {
        let request = DeleteRequest { key: key.into(), ..DeleteRequest::default() };
        self.delete_with(request).await.map(|response| response.existed)
    }

    /// Deletes a key if the condition is met. `applied` in the response says whether it was.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete_if(&self, key: impl Into<Bytes>, condition: Condition) -> Result<DeleteResponse, Error> {
        let condition = Some(condition);
        self.delete_with(DeleteRequest { key: key.into(), condition, ..DeleteRequest::default() }).await
    }

    /// Deletes a key, with all options of the protocol. The request's bucket is set to this one.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete_with(&self, mut request: DeleteRequest) -> Result<DeleteResponse, Error> {
        request.bucket.clone_from(&self.name);
        self.client.write(&self.name, request).await
    }

    /// Deletes all keys of a range, or none. Returns their number. A range can have at most 250,000
    /// keys and 128 MiB: see [`Bucket::delete_range_in_steps`] for larger ones.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if the range is too large; otherwise as [`Bucket::put`].
    pub async fn delete_range(&self, range: KeyRange) -> Result<u64, Error> {
        // The cluster counts the keys of a whole bucket only if it returns them, too.
        let return_keys = range == KeyRange::default();
        let request = DeleteRangeRequest { range: Some(range), return_keys, ..DeleteRangeRequest::default() };
        self.delete_range_with(request).await.map(|response| response.deleted.unwrap_or_default())
    }

    /// Deletes the keys of a range of any size, some thousands at a time. Returns their number.
    /// Other clients can see a partly deleted range. If the call fails, the keys that were deleted
    /// so far stay deleted.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete_range_in_steps(&self, range: KeyRange) -> Result<u64, Error> {
        let mut deleted = 0;
        loop {
            let request =
                DeleteRangeRequest { range: Some(range.clone()), in_steps: true, ..DeleteRangeRequest::default() };
            let response = self.delete_range_with(request).await?;
            deleted += response.deleted.unwrap_or_default();
            if !response.more {
                return Ok(deleted);
            }
        }
    }

    /// Deletes all keys of the bucket at once, whatever its size.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete_all(&self) -> Result<(), Error> {
        self.delete_range_with(DeleteRangeRequest::default()).await.map(|_| ())
    }

    /// Deletes the keys of a range, with all options of the protocol. The request's bucket is set
    /// to this one.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn delete_range_with(&self, mut request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Error> {
        request.bucket.clone_from(&self.name);
        self.client.write(&self.name, request).await
    }

    /// Applies all operations of a batch in order, or none of them.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn batch(&self, batch: Batch) -> Result<BatchResponse, Error> {
        let request = BatchRequest { bucket: self.name.clone(), ops: batch.ops, id: None };
        self.client.write(&self.name, request).await
    }

    /// Builds collections from the parts of a scan with [`Scan::elements`], in order. Returns the version of
    /// the write.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn load(&self, parts: Vec<CollectionPart>) -> Result<u64, Error> {
        let request = LoadRequest { bucket: self.name.clone(), parts, id: None };
        self.client.write(&self.name, request).await.map(|response| response.version)
    }

    /// Evaluates the comparisons of a transaction, then applies one of its two batches, atomically.
    ///
    /// # Errors
    /// As [`Bucket::put`].
    pub async fn txn(&self, txn: Txn) -> Result<TxnResponse, Error> {
        let request = TxnRequest { bucket: self.name.clone(), ..txn.request };
        self.client.write(&self.name, request).await
    }

    /// Adds `by` to a value that is a decimal number, and returns the sum. A missing key counts as
    /// 0.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if the value is not a number or the sum has more than 64 bits;
    /// otherwise as [`Bucket::put`].
    pub async fn increment(&self, key: impl Into<Bytes>, by: i64) -> Result<i64, Error> {
        let response = self.batch(Batch::new().increment(key, by)).await?;
        let entry = response.results.into_iter().next().and_then(|result| result.entry);
        let sum = entry.and_then(|entry| std::str::from_utf8(&entry.value).ok()?.parse().ok());
        sum.ok_or_else(|| Error::new(Code::Internal, "the reply to an increment has no number"))
    }

    /// Streams entries in key order, in chunks. They come from one consistent view of the bucket.
    /// If that state is lost, the scan fails, unless [`Scan::consistent`] lets it continue in a newer
    /// one. The client's time limit applies to the first chunk and to the wait between two chunks,
    /// not to the whole scan.
    ///
    /// # Errors
    /// As [`Bucket::get`], until the first chunk arrives. The stream reports later errors.
    pub async fn scan(&self, scan: Scan) -> Result<ScanStream, Error> {
        ScanStream::open(&self.client, &self.name, scan).await
    }

    /// Returns the number of entries that a scan would return. The node counts them.
    ///
    /// # Errors
    /// As [`Bucket::scan`] and [`ScanStream::next_chunk`].
    pub async fn count(&self, scan: Scan) -> Result<u64, Error> {
        Ok(self.count_with_version(scan).await?.0)
    }
}

/// The same calls for programs without an asynchronous runtime.
impl blocking::Bucket {
    blocking_methods! { "Bucket":
        count(scan: Scan) -> u64;
        count_with_version(scan: Scan) -> (u64, u64);
        get(key: impl Into<Bytes>) -> Option<Entry>;
        get_with(key: impl Into<Bytes>, read: ReadMode) -> Option<Entry>;
        get_many(keys: Vec<Bytes>, read: ReadMode) -> Vec<Option<Entry>>;
        put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> u64;
        put_with_ttl(key: impl Into<Bytes>, value: impl Into<Bytes>, time_to_live: Duration) -> u64;
        put_if(key: impl Into<Bytes>, value: impl Into<Bytes>, condition: Condition) -> PutResponse;
        put_with(request: PutRequest) -> PutResponse;
        expire(key: impl Into<Bytes>, time_to_live: Option<Duration>) -> bool;
        expire_with(request: ExpireRequest) -> ExpireResponse;
        delete(key: impl Into<Bytes>) -> bool;
        delete_if(key: impl Into<Bytes>, condition: Condition) -> DeleteResponse;
        delete_with(request: DeleteRequest) -> DeleteResponse;
        delete_range(range: KeyRange) -> u64;
        delete_range_in_steps(range: KeyRange) -> u64;
        delete_range_with(request: DeleteRangeRequest) -> DeleteRangeResponse;
        delete_all() -> ();
        increment(key: impl Into<Bytes>, by: i64) -> i64;
        batch(batch: Batch) -> BatchResponse;
        txn(txn: Txn) -> TxnResponse;
        load(parts: Vec<CollectionPart>) -> u64;
    }
}

/// Returns a time in whole milliseconds. A time that does not fit becomes `u64::MAX`, which the
/// cluster refuses.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn kind_of(read: ReadMode) -> Kind {
    match read {
        ReadMode::Linearizable => Kind::Read,
        ReadMode::Local => Kind::LocalRead,
    }
}

/// Sends a step of an import from a running Redis.
///
/// # Errors
/// As [`Bucket::put`]. Commands are also refused if an earlier attempt has applied them.
pub async fn replicate(bucket: &Bucket, request: ReplicateRequest) -> Result<ReplicateResponse, Error> {
    let request = ReplicateRequest { bucket: bucket.name.clone(), ..request };
    bucket.client.write(&bucket.name, request).await
}
