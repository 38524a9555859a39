//! The API of a program for the node inside it: buckets, members, and the keys of a [`Bucket`].
//!
//! The calls are typed, need no socket, and can be awaited on any runtime. Core defines what they
//! do, together with [`crate::calls`], which the server shares. [`writes`] adds retries.

mod bucket;
mod bytes;
mod election;
mod entries;
mod history;
mod lock;
mod lock_store;
mod range;
mod requests;
mod watch;
mod writes;

use drey_core::Error;
use drey_core::operation::BucketInfo;

pub use self::bytes::IntoBytes;
pub use bucket::Bucket;
pub use election::{Election, Leaders};
pub use entries::Entries;
pub use lock::{Lock, LockRequest};
pub use requests::{
    Batch, BatchReply, DeleteOptions, DeleteRangeOptions, DeleteRangeReply, DeleteReply, PutOptions, PutReply, Scan,
    Txn, TxnReply,
};
pub use watch::{Watch, WatchStream};

use crate::calls::buckets;
pub use crate::calls::buckets::BucketOptions;
use crate::calls::members::{self, MemberRef};
use crate::node::handle::NodeHandle;

impl NodeHandle {
    /// Returns a bucket by its name. The bucket `default` always exists. This checks nothing: the
    /// first call on the bucket fails if it does not exist.
    pub fn bucket(&self, name: impl IntoBytes) -> Bucket {
        Bucket::new(self.clone(), name.into_bytes())
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// [`Error::BucketExists`], [`Error::InvalidArgument`] for an invalid name, and the errors of
    /// any write.
    pub async fn create_bucket(&self, name: impl IntoBytes) -> Result<BucketInfo, Error> {
        self.create_bucket_with(name, BucketOptions::default()).await.map(|(bucket, _)| bucket)
    }

    /// Creates a bucket with options. Also returns whether it is new: with `if_not_exists`, it may
    /// have existed before.
    ///
    /// # Errors
    /// As [`NodeHandle::create_bucket`].
    pub async fn create_bucket_with(
        &self,
        name: impl IntoBytes,
        options: BucketOptions,
    ) -> Result<(BucketInfo, bool), Error> {
        buckets::create(self, name.into_bytes(), None, options).await
    }

    /// Drops a bucket with all its keys. Returns whether it existed.
    ///
    /// # Errors
    /// The errors of any write.
    pub async fn drop_bucket(&self, name: impl IntoBytes) -> Result<bool, Error> {
        buckets::drop(self, name.into_bytes(), None, None).await
    }

    /// Lists the buckets whose names begin with `prefix`, in the order of their names.
    ///
    /// # Errors
    /// The errors of any read.
    pub async fn list_buckets(&self, prefix: &str) -> Result<Vec<BucketInfo>, Error> {
        buckets::list(self, prefix).await
    }

    /// Describes a bucket: its options, and estimates of its size.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], and the errors of any read.
    pub async fn describe_bucket(&self, name: impl IntoBytes) -> Result<BucketInfo, Error> {
        buckets::describe(self, drey_core::name::BucketName::new(name.into_bytes())?).await
    }

    /// Removes this node from its cluster. It stops once the removal is complete, and its data
    /// directory cannot be used again.
    ///
    /// # Errors
    /// [`Error::Refused`] if the cluster needs this node.
    pub async fn leave(&self) -> Result<(), Error> {
        members::remove(self, MemberRef::Id(self.shared.node())).await.map(drop)
    }

    /// Removes a member, by its name. The removal is complete once [`NodeHandle::status`] does not
    /// list the member any more.
    ///
    /// # Errors
    /// [`Error::NotFound`], and [`Error::Refused`] if the cluster needs this member.
    pub async fn remove(&self, member: &str) -> Result<(), Error> {
        members::remove(self, MemberRef::Name(member.to_owned())).await.map(drop)
    }

    /// Asks the leaders of all groups to transfer their leadership to a member, by its name.
    /// [`NodeHandle::status`] shows the outcome.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such member.
    pub async fn transfer(&self, member: &str) -> Result<(), Error> {
        members::transfer_leader(self, members::find(self, member).await?, None).await
    }
}
