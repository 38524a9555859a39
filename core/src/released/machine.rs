//! The functions of the state machine and of the executor that take or return released types.

use super::convert::Convert;
use super::{Command, Entry, Reply};
use crate::archive::Writer;
use crate::codec::DecodeError;
use crate::error::Error;
use crate::executor::overlay::{Overlay, Unread};
use crate::internal as typed;
use crate::limits::ENTRY_BYTES_MAX;
use crate::machine::entry::{COMMAND_HEADER_BYTES, EntryBuilder, EntryCommands};
use crate::machine::{Machine, Scan, ScanEnd};
use crate::name::{BucketName, Key, KeyRange};
use crate::storage_jobs::Committed;
use crate::store::{Read, StoreError, WriteSet};
use crate::types::LogIndex;

/// The replies to each entry that wanted them: one for each of its commands.
pub type Replies = Vec<(LogIndex, Vec<Result<Reply, Error>>)>;

/// The reply to a read. The outer error means that the shard must stop.
type Answer = Result<Result<Reply, Error>, StoreError>;

impl Machine {
    /// Applies entries in order. Returns the changes of the data and of the applied index as one
    /// write set. Entries that were applied before are skipped without a reply, since a replayed
    /// log has them. The write set can be of any size, whatever the size of the entries is.
    ///
    /// After an error of the store, the machine differs from the store: the shard must stop.
    ///
    /// # Panics
    /// If an entry is missing.
    pub fn apply(&mut self, reader: &dyn Read, entries: &[Committed]) -> Result<(WriteSet, Replies), StoreError> {
        self.apply_in_memory(reader, entries).map(|(writes, replies)| (writes, replies.convert()))
    }

    /// Reads one key. `clock_ms` is an estimate of the group's clock, used only to compute the
    /// remaining time to live. Whether a key has expired is decided by the applied clock.
    pub fn get(&self, reader: &dyn Read, bucket: &BucketName, key: &Key, clock_ms: u64) -> Answer {
        self.catalog().get(reader, bucket, key, clock_ms).map(Convert::convert)
    }

    /// Reads several keys, in the order of `keys`. `clock_ms` is as in [`Machine::get`].
    pub fn get_many(&self, reader: &dyn Read, bucket: &BucketName, keys: &[Key], clock_ms: u64) -> Answer {
        self.catalog().get_many(reader, bucket, (keys, None), clock_ms).map(Convert::convert)
    }

    /// Describes the buckets whose names begin with `prefix`. They share the limits of counting
    /// that [`Machine::describe_bucket`] has for one bucket.
    pub fn list_buckets(&self, reader: &dyn Read, prefix: &str) -> Answer {
        self.catalog().list_buckets(reader, prefix).map(Convert::convert)
    }

    /// Describes one bucket. `keys_estimate` is exact up to [`KEYS_COUNTED_MAX`](crate::limits::KEYS_COUNTED_MAX) keys and
    /// [`BYTES_COUNTED_MAX`](crate::limits::BYTES_COUNTED_MAX) bytes, and a lower bound beyond.
    pub fn describe_bucket(&self, reader: &dyn Read, name: &BucketName) -> Answer {
        self.catalog().describe_bucket(reader, name).map(Convert::convert)
    }

    /// Returns the members of the cluster. Only the system group has them.
    pub fn read_members(&self) -> Result<Reply, Error> {
        self.catalog().read_members().convert()
    }
}

impl Scan {
    /// Reads the next page. `reader` must show the same state for all pages. If all keys that one
    /// page may read have expired, the page is empty and another one follows. `clock_ms` is an
    /// estimate of the group's clock, used to compute the remaining times to live.
    pub fn page(&mut self, reader: &dyn Read, clock_ms: u64) -> Result<(Vec<Entry>, ScanEnd), StoreError> {
        self.next_page(reader, clock_ms).map(|(entries, end)| (entries.convert(), end))
    }
}

impl EntryBuilder {
    /// Returns whether the entry stays within [`ENTRY_BYTES_MAX`] with this command. An empty entry
    /// has space for any command that needs no format above 16.
    pub fn fits(&self, command: &Command) -> bool {
        self.len() + COMMAND_HEADER_BYTES + command.encoded_len() <= ENTRY_BYTES_MAX
    }

    /// Adds a command, which must be valid.
    pub fn push(&mut self, command: &Command) {
        self.push_with_receipts(&command.typed(), crate::machine::rounds::receipts::NO_RECEIPTS);
    }
}

impl Iterator for EntryCommands {
    type Item = Result<Command, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_command().map(|command| command.map(Command::from))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining(), Some(self.remaining()))
    }
}

impl Overlay {
    /// Returns the value and the time to live of a key, including the writes so far. The version is
    /// meaningful only for a key that was not written.
    pub fn get(&mut self, key: &Key) -> Result<Option<&Entry>, Unread> {
        self.lent = self.entry(key)?.cloned().convert();
        Ok(self.lent.as_ref())
    }

    /// Returns the first `limit` entries of a range, including the writes so far. With `keys_only`,
    /// their values may be empty. Only the view of a round can do this.
    pub fn scan(&mut self, range: &KeyRange, limit: usize, keys_only: bool) -> Result<Vec<Entry>, Unread> {
        self.entries(range, limit, keys_only).map(Convert::convert)
    }

    /// Adds entries as they are in the bucket.
    pub fn add_read(&mut self, keys: Vec<Key>, entries: Vec<Option<Entry>>) {
        self.add_entries(keys, entries.convert());
    }
}

impl Writer {
    /// Adds entries to the bucket. Their remaining time to live is that at `read_ms`. They can be any
    /// page of an [`ExtendedRead::Export`](super::ExtendedRead::Export).
    pub fn entries(&mut self, read_ms: u64, entries: &[Entry]) -> bytes::Bytes {
        let entries: Vec<typed::Entry> = entries.to_vec().convert();
        self.page(read_ms, &entries)
    }
}
