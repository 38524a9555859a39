//! The keys of one bucket.

use std::ops::RangeBounds;
use std::time::Duration;

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{Branch, Command, Condition, Entry, Operation, ReadMode, ReadOp, Transaction, Write};
use drey_core::{Error, Version};

use super::range::key_range;
use super::{
    Batch, BatchReply, DeleteOptions, DeleteRangeOptions, DeleteRangeReply, DeleteReply, Entries, IntoBytes,
    PutOptions, PutReply, Scan, Txn, TxnReply, Watch, WatchStream,
};
use crate::calls::requests::{self, FromReply, Request, TransactionReply};
use crate::config::whole_ms;
use crate::node::handle::NodeHandle;

/// A bucket of the node in this program. Cheap to clone, and usable from any thread and runtime.
///
/// A read can end with [`Error::BucketNotFound`] and [`Error::InvalidArgument`], and in a cluster
/// without a quorum with [`Error::NoLeader`] or [`Error::DeadlineExceeded`]. A write can also end
/// with [`Error::OutcomeUnknown`]: it may or may not have been applied. No write is applied twice.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub(super) node: NodeHandle,
    /// An invalid name is reported by the first call.
    pub(super) name: Result<BucketName, Error>,
}

impl Bucket {
    pub(super) fn new(node: NodeHandle, name: Bytes) -> Bucket {
        Bucket { node, name: BucketName::new(name) }
    }

    /// Reads a key.
    ///
    /// # Errors
    /// As described for [`Bucket`], like those of all calls.
    pub async fn get(&self, key: impl IntoBytes, read: ReadMode) -> Result<Option<crate::Entry>, Error> {
        let key = Key::new(key.into_bytes())?;
        let entry = self.read(read, |bucket| requests::Get { bucket, key }).await?;
        entry.iter().try_for_each(Entry::check_plain)?;
        Ok(entry)
    }

    /// Reads several keys from one view of the bucket, in the order asked.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 4,096 keys or 64 MiB.
    pub async fn get_many<K: IntoBytes>(
        &self,
        keys: impl IntoIterator<Item = K>,
        read: ReadMode,
    ) -> Result<Vec<Option<crate::Entry>>, Error> {
        let keys = all_keys(keys)?;
        let entries = self.read(read, |bucket| requests::GetMany { bucket, keys }).await?;
        Ok(entries)
    }

    /// Reads the keys that begin with `prefix`, in order.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 64 MiB: use [`Bucket::scan`].
    pub async fn get_prefix(&self, prefix: impl IntoBytes, read: ReadMode) -> Result<Vec<crate::Entry>, Error> {
        self.scan(Scan::prefix(prefix).read(read)).collect().await
    }

    /// Reads the keys of a range, such as `"a".."c"` or `"a"..="c"`, in order.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 64 MiB: use [`Bucket::scan`].
    pub async fn get_range<K: AsRef<[u8]>>(
        &self,
        range: impl RangeBounds<K>,
        read: ReadMode,
    ) -> Result<Vec<crate::Entry>, Error> {
        self.scan(Scan::range(range).read(read)).collect().await
    }

    /// Reads entries one by one, from one view of the bucket, however many there are.
    pub fn scan(&self, scan: Scan) -> Entries {
        Entries::new(self.node.clone(), self.name.clone(), scan)
    }

    /// Watches keys. When this returns, the watch has begun: it returns all later changes.
    ///
    /// ```
    /// use drey_node::{ChangeKind, Config, Node, Watch};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// drey_node::block_on(async {
    ///     let db = Node::start(Config::in_memory()).await?;
    ///     let bucket = db.bucket("default");
    ///     let mut changes = bucket.watch(Watch::prefix("users/")).await?;
    ///     let version = bucket.put("users/alice", "blue").await?;
    ///     let change = changes.next().await?;
    ///     assert_eq!(change.version, version);
    ///     assert!(matches!(change.kind, ChangeKind::Put(entry) if entry.value == "blue"));
    ///     Ok(db.close().await?)
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Compacted`] if the node no longer has all changes from the requested version on.
    pub async fn watch(&self, watch: Watch) -> Result<WatchStream, Error> {
        WatchStream::begin(self.node.clone(), self.name.clone()?, watch).await
    }

    /// Writes a key. Returns the version of the write.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn put(&self, key: impl IntoBytes, value: impl IntoBytes) -> Result<Version, Error> {
        self.put_with(key, value, PutOptions::default()).await.map(|reply| reply.version)
    }

    /// Writes a key that expires after a time. Returns the version of the write.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for less than a millisecond or more than 100 years.
    pub async fn put_with_ttl(
        &self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        ttl: Duration,
    ) -> Result<Version, Error> {
        let options = PutOptions { ttl: Some(ttl), ..PutOptions::default() };
        self.put_with(key, value, options).await.map(|reply| reply.version)
    }

    /// Writes a key if the condition holds. If not, [`PutReply::applied`] is false.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn put_if(
        &self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        condition: Condition,
    ) -> Result<PutReply, Error> {
        self.put_with(key, value, PutOptions { condition: Some(condition), ..PutOptions::default() }).await
    }

    /// Writes a key with options.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn put_with(
        &self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        options: PutOptions,
    ) -> Result<PutReply, Error> {
        let PutOptions { ttl, condition, return_previous } = options;
        let (key, value, ttl_ms) = (Key::new(key.into_bytes())?, value.into_bytes(), ttl.map(whole_ms));
        let reply = self.write(requests::Put { key, value, ttl_ms, condition, return_previous }).await?;
        Ok(PutReply { applied: reply.applied, version: reply.version, previous: reply.previous })
    }

    /// Writes several keys, all or none. Returns the version of the write.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 250,000 keys or 64 MiB.
    pub async fn set_many<K: IntoBytes, V: IntoBytes>(
        &self,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Version, Error> {
        let batch = pairs.into_iter().fold(Batch::new(), |batch, (key, value)| batch.put(key, value));
        self.batch(batch).await.map(|reply| reply.version)
    }

    /// Deletes a key. Returns whether it existed.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn delete(&self, key: impl IntoBytes) -> Result<bool, Error> {
        self.delete_with(key, DeleteOptions::default()).await.map(|reply| reply.existed)
    }

    /// Deletes a key if the condition holds. If not, [`DeleteReply::applied`] is false.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn delete_if(&self, key: impl IntoBytes, condition: Condition) -> Result<DeleteReply, Error> {
        self.delete_with(key, DeleteOptions { condition: Some(condition), ..DeleteOptions::default() }).await
    }

    /// Deletes a key with options.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn delete_with(&self, key: impl IntoBytes, options: DeleteOptions) -> Result<DeleteReply, Error> {
        let DeleteOptions { condition, return_previous } = options;
        let key = Key::new(key.into_bytes())?;
        let reply = self.write(requests::Delete { key, condition, return_previous }).await?;
        Ok(DeleteReply { applied: reply.applied, existed: reply.existed, previous: reply.previous })
    }

    /// Deletes several keys, all at once. Returns how many existed.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 250,000 keys.
    pub async fn delete_many<K: IntoBytes>(&self, keys: impl IntoIterator<Item = K>) -> Result<u64, Error> {
        let batch = keys.into_iter().fold(Batch::new(), Batch::delete);
        self.batch(batch).await.map(|reply| reply.results.iter().map(|result| result.affected).sum())
    }

    /// Deletes the keys that begin with `prefix`, all at once. Returns how many there were.
    ///
    /// # Errors
    /// As [`Bucket::delete_range`].
    pub async fn delete_prefix(&self, prefix: impl IntoBytes) -> Result<u64, Error> {
        self.delete_counted(KeyRange::prefix(prefix.into_bytes())?).await
    }

    /// Deletes the keys of a range, all at once. Returns how many there were.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 250,000 keys or 128 MiB: use
    /// [`Bucket::delete_range_with`] in steps, or [`Bucket::delete_all`].
    pub async fn delete_range<K: AsRef<[u8]>>(&self, range: impl RangeBounds<K>) -> Result<u64, Error> {
        self.delete_counted(key_range(&range)?).await
    }

    /// Deletes all keys of the bucket at once, however many there are.
    ///
    /// # Errors
    /// As described for [`Bucket`].
    pub async fn delete_all(&self) -> Result<(), Error> {
        self.delete_range_with(KeyRange::default(), DeleteRangeOptions::default()).await.map(drop)
    }

    async fn delete_counted(&self, range: KeyRange) -> Result<u64, Error> {
        // Emptying a whole bucket does not count its keys, unless they are returned.
        let options = DeleteRangeOptions { return_keys: range.is_everything(), in_steps: false };
        self.delete_range_with(range, options).await.map(|reply| reply.deleted.unwrap_or_default())
    }

    /// Deletes the keys of a range with options.
    ///
    /// # Errors
    /// As [`Bucket::delete_range`].
    pub async fn delete_range_with(
        &self,
        range: KeyRange,
        options: DeleteRangeOptions,
    ) -> Result<DeleteRangeReply, Error> {
        let DeleteRangeOptions { return_keys, in_steps } = options;
        let reply = self.write(requests::DeleteRange { range, return_keys, in_steps }).await?;
        Ok(DeleteRangeReply { deleted: reply.deleted, keys: reply.keys, more: reply.more })
    }

    /// Sets the time to live of an existing key, from now on. With `None`, it never expires.
    /// Returns whether the key exists.
    ///
    /// # Errors
    /// As [`Bucket::put_with_ttl`].
    pub async fn expire(&self, key: impl IntoBytes, ttl: Option<Duration>) -> Result<bool, Error> {
        let (key, ttl_ms) = (Key::new(key.into_bytes())?, ttl.map(whole_ms));
        Ok(self.write(requests::Expire { key, ttl_ms, condition: None }).await?.existed)
    }

    /// Adds to a value that is a decimal number, and returns the sum. A missing value counts as 0.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the value is not a number, or the sum has more than 64 bits.
    pub async fn increment(&self, key: impl IntoBytes, by: i64) -> Result<i64, Error> {
        let reply = self.batch(Batch::new().increment(key, by)).await?;
        let entry = reply.results.into_iter().next().and_then(|result| result.entry);
        let sum = entry.and_then(|entry| std::str::from_utf8(&entry.value).ok()?.parse().ok());
        sum.ok_or_else(|| Error::NotReady("the reply to an increment has no number".to_owned()))
    }

    /// Appends to a value. A missing value counts as empty.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the value becomes larger than 1 MiB.
    pub async fn append(&self, key: impl IntoBytes, value: impl IntoBytes) -> Result<(), Error> {
        self.batch(Batch::new().append(key, value)).await.map(drop)
    }

    /// Applies operations together, or none of them.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for more than 250,000 operations or 64 MiB.
    pub async fn batch(&self, batch: Batch) -> Result<BatchReply, Error> {
        let ops = batch.into_ops()?;
        let reply = self.write(requests::Batch { ops }).await?;
        Ok(BatchReply { version: reply.version, results: reply.results })
    }

    /// Compares, then applies one of two batches, all at once.
    ///
    /// # Errors
    /// As [`Bucket::batch`].
    pub async fn txn(&self, txn: Txn) -> Result<TxnReply, Error> {
        let (compare, success, failure) = txn.into_parts()?;
        let reply = self.write(requests::Txn { compare, success, failure }).await?;
        Ok(TxnReply { succeeded: reply.succeeded, version: reply.version, results: reply.results })
    }

    /// Like [`Bucket::txn`], with ranges and nested transactions. Also returns the version after it.
    ///
    /// # Errors
    /// As [`Bucket::batch`].
    pub async fn transaction(&self, transaction: Transaction) -> Result<(Branch, Version), Error> {
        let write = Write::Transaction(transaction).checked()?;
        let reply =
            self.node.perform(Operation::Write(Command { bucket: self.name.clone()?, id: None, write })).await?;
        let TransactionReply { version, mut branch } = TransactionReply::from_reply(reply)?;
        branch.recognize_collections();
        Ok((branch, version))
    }

    async fn read<R: Request<Operation = ReadOp>>(
        &self,
        mode: ReadMode,
        read: impl FnOnce(BucketName) -> R,
    ) -> Result<R::Reply, Error> {
        let operation = requests::routed(self.node.groups(), mode, read(self.name.clone()?).into_operation());
        R::Reply::from_reply(self.node.perform(operation).await?)
    }

    async fn write<W: Request<Operation = Write>>(&self, write: W) -> Result<W::Reply, Error> {
        let command = Command { bucket: self.name.clone()?, id: None, write: write.into_operation() };
        W::Reply::from_reply(self.node.perform(Operation::Write(command)).await?)
    }
}

pub(super) fn all_keys<K: IntoBytes>(keys: impl IntoIterator<Item = K>) -> Result<Vec<Key>, Error> {
    keys.into_iter().map(|key| Key::new(key.into_bytes())).collect()
}
