//! The calls on the history of a bucket.

use crate::blocking::{self, blocking_methods};
use crate::bucket::{kind_of, whole_ms};
use crate::logic::Kind;
use crate::proto::{
    CompactRequest, Entry, FindVersionRequest, GetManyRequest, History, ImportRequest, ImportResponse,
    KeyHistoryRequest, KeyHistoryResponse, Moment, ReadMode, SetHistoryRequest, moment::At,
};
use crate::sessions::has_request_id;
use crate::{Bucket, Error};
use bytes::Bytes;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

has_request_id!(SetHistoryRequest, CompactRequest);

impl Moment {
    /// Returns the current state.
    pub fn now() -> Moment {
        Moment::ago(Duration::ZERO)
    }

    /// Returns the state after the write with this version.
    pub fn version(version: u64) -> Moment {
        Moment { at: Some(At::Version(version)) }
    }

    /// Returns the state at a time.
    pub fn time(time: SystemTime) -> Moment {
        Moment { at: Some(At::TimeMs(whole_ms(time.duration_since(UNIX_EPOCH).unwrap_or_default()))) }
    }

    /// Returns the state so long ago, by the cluster's clock.
    pub fn ago(ago: Duration) -> Moment {
        Moment { at: Some(At::AgoMs(whole_ms(ago))) }
    }
}

impl Bucket {
    /// Returns the entry that a key had at a version.
    ///
    /// # Errors
    /// [`Code::Compacted`] if that version is gone; [`Code::Refused`] with the
    /// [name](Error::name) `future_version` or `no_history`; otherwise as [`Bucket::get`].
    pub async fn get_at(&self, key: impl Into<Bytes>, version: u64) -> Result<Option<Entry>, Error> {
        Ok(self.get_many_at(vec![key.into()], version, ReadMode::Linearizable).await?.pop().flatten())
    }

    /// Returns the entries that several keys had at a version, in the order of `keys`.
    ///
    /// # Errors
    /// As [`Bucket::get_at`].
    pub async fn get_many_at(
        &self,
        keys: Vec<Bytes>,
        version: u64,
        read: ReadMode,
    ) -> Result<Vec<Option<Entry>>, Error> {
        let request =
            GetManyRequest { bucket: self.name().to_owned(), keys, read: read.into(), at_version: Some(version) };
        let response = self.get_many_with(request).await?;
        Ok(response.entries.into_iter().map(|found| found.entry).collect())
    }

    /// Returns the version that the bucket had at a time.
    ///
    /// # Errors
    /// As [`Bucket::get_at`].
    pub async fn version_at(&self, at: Moment, read: ReadMode) -> Result<u64, Error> {
        let request = FindVersionRequest { bucket: self.name().to_owned(), at: Some(at), read: read.into() };
        Ok(self.client().call(kind_of(read), Some(self.name()), request).await?.version)
    }

    /// Returns a page of the versions of a key, newest first. For the next page, pass the last
    /// version as `before`.
    ///
    /// # Errors
    /// As [`Bucket::get_at`].
    pub async fn key_history(&self, key: impl Into<Bytes>, before: Option<u64>) -> Result<KeyHistoryResponse, Error> {
        let (bucket, key) = (self.name().to_owned(), key.into());
        let request = KeyHistoryRequest { bucket, key, before_version: before, ..KeyHistoryRequest::default() };
        self.client().call(Kind::Read, Some(self.name()), request).await
    }

    /// Keeps each change for this time from now on. With `None`, the bucket loses its history.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] for less than a second or more than 100 years, [`Code::Refused`]
    /// while a member runs a version without history; otherwise as [`Bucket::put`].
    pub async fn set_history(&self, keep: Option<Duration>) -> Result<Option<History>, Error> {
        let bucket = self.name().to_owned();
        let request = SetHistoryRequest { bucket, keep_ms: keep.map(whole_ms), remove: keep.is_none(), id: None };
        Ok(self.client().write(self.name(), request).await?.history)
    }

    /// Removes the states before a version or a time, although they are not old enough.
    ///
    /// # Errors
    /// As [`Bucket::get_at`] and [`Bucket::put`].
    pub async fn compact(&self, to: Moment) -> Result<History, Error> {
        let request = CompactRequest { bucket: self.name().to_owned(), to: Some(to), id: None };
        self.client().write(self.name(), request).await
    }

    /// Does a step of an import into this bucket that keeps the versions of another store.
    ///
    /// # Errors
    /// [`Code::Refused`] if the bucket is in use, or the step is out of order; otherwise as [`Bucket::put`].
    pub async fn import(&self, request: ImportRequest) -> Result<ImportResponse, Error> {
        let request = ImportRequest { bucket: self.name().to_owned(), ..request };
        self.client().call(Kind::RepeatableWrite, Some(self.name()), request).await
    }
}

impl blocking::Bucket {
    blocking_methods! { "Bucket":
        get_at(key: impl Into<Bytes>, version: u64) -> Option<Entry>;
        get_many_at(keys: Vec<Bytes>, version: u64, read: ReadMode) -> Vec<Option<Entry>>;
        version_at(at: Moment, read: ReadMode) -> u64;
        key_history(key: impl Into<Bytes>, before: Option<u64>) -> KeyHistoryResponse;
        set_history(keep: Option<Duration>) -> Option<History>;
        compact(to: Moment) -> History;
    }
}
