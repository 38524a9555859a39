//! The past of a bucket with history.

use std::time::Duration;

use drey_core::name::Key;
use drey_core::operation::{BucketInfo, Entry, HistoryInfo, KeyHistory, Moment, ReadMode};
use drey_core::{Error, Version};

use super::bucket::all_keys;
use super::{Bucket, BucketOptions, IntoBytes};
use crate::calls::{buckets, history};
use crate::config::whole_ms;
use crate::node::handle::NodeHandle;

impl NodeHandle {
    /// Like [`NodeHandle::create_bucket_with`], for a bucket that keeps each change for some time.
    ///
    /// # Errors
    /// As [`NodeHandle::create_bucket`] and [`Bucket::set_history`].
    pub async fn create_bucket_with_history(
        &self,
        name: impl IntoBytes,
        options: BucketOptions,
        keep: Duration,
    ) -> Result<(BucketInfo, bool), Error> {
        buckets::create_with_history(self, name.into_bytes(), None, options, Some(whole_ms(keep))).await
    }
}

impl Bucket {
    /// Keeps each change for this time from now on. With `None`, the bucket loses its history.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for less than a second or more than 100 years, and
    /// [`Error::Refused`] while a member runs a version without history.
    pub async fn set_history(&self, keep: Option<Duration>) -> Result<Option<HistoryInfo>, Error> {
        history::set(&self.node, self.name.clone()?, None, keep.map(whole_ms)).await
    }

    /// Describes the bucket's history, if it has one.
    ///
    /// # Errors
    /// The errors of any read.
    pub async fn history(&self) -> Result<Option<HistoryInfo>, Error> {
        history::describe(&self.node, self.name.clone()?).await
    }

    /// Removes the states before a version or a time, although they are not old enough.
    ///
    /// # Errors
    /// As [`Bucket::get_at`], and the errors of any write.
    pub async fn compact(&self, to: impl Into<Moment>) -> Result<HistoryInfo, Error> {
        history::compact(&self.node, self.name.clone()?, None, to.into()).await
    }

    /// Reads a key as it was at a version or a time.
    ///
    /// # Errors
    /// [`Error::Compacted`] if that state is gone, and [`Error::Refused`] with the
    /// [code](Error::code) `future_version` or `no_history`.
    pub async fn get_at(&self, key: impl IntoBytes, at: impl Into<Moment>) -> Result<Option<Entry>, Error> {
        Ok(self.get_many_at([key], at).await?.pop().flatten())
    }

    /// Reads several keys as they were at a version or a time, in the order asked.
    ///
    /// # Errors
    /// As [`Bucket::get_at`] and [`Bucket::get_many`].
    pub async fn get_many_at<K: IntoBytes>(
        &self,
        keys: impl IntoIterator<Item = K>,
        at: impl Into<Moment>,
    ) -> Result<Vec<Option<Entry>>, Error> {
        let found =
            history::entries_at(&self.node, ReadMode::Linearizable, self.name.clone()?, all_keys(keys)?, at.into());
        found.await.map(|(_, entries)| entries)
    }

    /// Returns the version that the bucket had at a time.
    ///
    /// # Errors
    /// As [`Bucket::get_at`].
    pub async fn version_at(&self, at: Moment) -> Result<Version, Error> {
        history::version_at(&self.node, ReadMode::Linearizable, self.name.clone()?, at).await
    }

    /// Reads a page of the versions of a key, newest first. For the next page, pass the last version
    /// as `before`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the [code](Error::code) `no_history`.
    pub async fn key_history(&self, key: impl IntoBytes, before: Option<Version>) -> Result<KeyHistory, Error> {
        let key = (self.name.clone()?, Key::new(key.into_bytes())?);
        history::of_key(&self.node, ReadMode::Linearizable, key, before, 0).await
    }
}
