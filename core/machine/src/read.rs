//! Reads of a state: single keys, descriptions of buckets, the members.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::limits::{BYTES_COUNTED_MAX, GET_MANY_KEYS_MAX, KEYS_COUNTED_MAX, REPLY_BYTES_MAX};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::{BucketInfo, Entry, Reply};
use drey_types::small_limits;
use drey_types::store::{Read, StoreError};
use drey_types::system::Members;
use drey_types::{GroupId, LogIndex, NodeId, Term, Version};

use crate::absent_keys::AbsentKeys;
use crate::buckets::Buckets;
use crate::buckets::tallies::Tallies;
use crate::deletions::Deletions;
use crate::keys::{DataPrefix, Generation};
use crate::keyspace::{KeyCounts, LeaseTimes};
use crate::next_expiry::NextExpiries;
use crate::outlines::{ASCENDING_OUTLINES, KeyOutline, visit_keys};
use crate::record::{Bucket, Lineage, StoredRecord, ValueRecord, damaged};
use crate::state::Machine;

/// The reply to a read. The outer error means that the shard must stop.
type Answer = Result<Result<Reply, Error>, StoreError>;

/// All that a read needs besides the store, as of one applied entry. It is cheap to make, and does
/// not change with its [`Machine`].
#[derive(Clone, Debug)]
pub struct Catalog {
    pub group: GroupId,
    pub applied: LogIndex,
    pub(crate) term: Term,
    pub(crate) version: Version,
    pub clock_ms: u64,
    /// The earliest time at which a key, a field or a lease of any bucket may expire.
    pub(crate) first_expiry_ms: Option<u64>,
    pub(crate) due: NextExpiries,
    pub(crate) generation: Generation,
    pub(crate) buckets: Buckets,
    /// The sizes above which the reserves of full buckets begin, by data version.
    reserves: BTreeMap<Version, u64>,
    pub(crate) key_counts: KeyCounts,
    pub(crate) tallies: Tallies,
    pub(crate) walls_ahead_ms: i64,
    /// The sizes of the buckets with a bound, by data version.
    pub(crate) sizes: BTreeMap<Version, u64>,
    members: Option<Arc<Members>>,
    /// Unlike the other fields, these two also show later entries.
    pub deletions: Deletions,
    pub absent_keys: AbsentKeys,
}

impl Machine {
    pub fn catalog(&self) -> Catalog {
        Catalog {
            group: self.group,
            deletions: self.deletions.clone(),
            absent_keys: self.absent_keys.clone(),
            applied: self.applied(),
            term: self.meta.term,
            version: self.version(),
            clock_ms: self.clock_ms(),
            first_expiry_ms: self.due.first_ms().into_iter().chain(self.schedule.first_lease_ms()).min(),
            due: self.due.clone(),
            generation: self.generation(),
            buckets: self.buckets.clone(),
            reserves: self.sizes.reserves(),
            key_counts: self.key_counts.clone(),
            tallies: self.tallies.clone(),
            walls_ahead_ms: self.meta.stamp.walls_ahead_ms,
            sizes: self.sizes.counted(),
            members: self.members.clone(),
        }
    }
}

impl Catalog {
    pub fn get(&self, reader: &dyn Read, bucket: &BucketName, key: &Key, clock_ms: u64) -> Answer {
        match self.data_of(bucket) {
            Ok(data) => Ok(Ok(Reply::Entry(self.read_entry(reader, bucket, &data, key, clock_ms)?))),
            Err(error) => Ok(Err(error)),
        }
    }

    pub fn get_many(&self, reader: &dyn Read, bucket: &BucketName, keys: Wanted, clock_ms: u64) -> Answer {
        let data = match self.data_of(bucket) {
            Ok(data) => data,
            Err(error) => return Ok(Err(error)),
        };
        let entries = read_entries(keys, &|key| self.read_entry(reader, bucket, &data, key, clock_ms));
        Failure::split(entries.map(Reply::Entries))
    }

    /// Like [`Catalog::get_many`], with the lengths of the values in their place.
    pub fn outlines(&self, reader: &dyn Read, bucket: &BucketName, keys: &[Key], clock_ms: u64) -> Answer {
        let data = match self.data_of(bucket) {
            Ok(data) => data,
            Err(error) => return Ok(Err(error)),
        };
        let read = |key: &Key| Ok(self.read_outline(reader, bucket, &data, key, clock_ms)?.map(|(_, entry)| entry));
        Failure::split(read_entries((keys, None), &read).map(Reply::Entries))
    }

    fn read_outline(
        &self,
        reader: &dyn Read,
        bucket: &BucketName,
        data: &DataPrefix,
        key: &Key,
        clock_ms: u64,
    ) -> Result<Option<(ValueRecord, Entry)>, StoreError> {
        let store_key = data.key(key.as_bytes());
        let Some(record) = reader.get_outline(&store_key)? else { return Ok(None) };
        let (outline, loaded) = KeyOutline::decode(record.borrowed()).map_err(|error| damaged(&store_key, error))?;
        if !outline.header.lives_at(self.hidden_ms(bucket)) {
            return Ok(None);
        }
        let clock_ms = clock_ms.max(self.clock_ms);
        let entry = outline.entry(key.as_bytes().clone(), loaded, clock_ms);
        let ttl_ms = self.lease_ttl_ms(reader, bucket, outline.header.lineage, clock_ms)?.or(entry.ttl_ms);
        Ok(Some((outline.record_without_value(), Entry { ttl_ms, ..entry })))
    }

    pub fn list_buckets(&self, reader: &dyn Read, prefix: &str) -> Answer {
        let names: Vec<_> = self.buckets.records.iter().filter(|(name, _)| name.as_str().starts_with(prefix)).collect();
        let share = names.len().max(1);
        let mut buckets = Vec::with_capacity(names.len());
        for (name, bucket) in names {
            buckets.push(self.describe_and_count(reader, name, bucket, share)?);
        }
        Ok(Ok(Reply::Buckets(buckets)))
    }

    /// Lists the buckets with a maximum size or a history, without reading the store.
    pub fn growing_buckets(&self) -> Reply {
        let is_growing =
            |name, bucket: &Bucket| bucket.max_bytes.is_some() || self.buckets.histories.get(name).is_some();
        let growing = self.buckets.records.iter().filter(|(name, bucket)| is_growing(*name, bucket));
        let describe = |(name, bucket): (&BucketName, &Bucket)| BucketInfo {
            bytes_estimate: self.bounded_size(name).unwrap_or_default(),
            ..bucket.describe(name, self.group)
        };
        Reply::Buckets(growing.map(describe).collect())
    }

    pub fn describe_bucket(&self, reader: &dyn Read, name: &BucketName) -> Answer {
        match self.bucket(name) {
            Ok(bucket) => Ok(Ok(Reply::Buckets(vec![self.describe_and_count(reader, name, bucket, 1)?]))),
            Err(error) => Ok(Err(error)),
        }
    }

    pub fn read_members(&self) -> Result<Reply, Error> {
        let members = self
            .members
            .as_ref()
            .ok_or_else(|| Error::NotReady("this node has not received the list of members yet".into()))?;
        Ok(Reply::Members { id: NodeId(0), members: Arc::clone(members) })
    }

    pub fn bucket(&self, name: &BucketName) -> Result<&Bucket, Error> {
        self.buckets.records.get(name).ok_or_else(|| Error::BucketNotFound(name.to_string()))
    }

    /// Returns the size of a bucket that has a bound and is fully counted.
    pub fn bounded_size(&self, name: &BucketName) -> Option<u64> {
        self.sizes.get(&self.buckets.records.get(name)?.data_version()).copied()
    }

    /// Returns the size that a bucket had when it last accepted new data, or got new limits.
    pub fn accepted_size(&self, name: &BucketName) -> Option<u64> {
        self.reserves.get(&self.buckets.records.get(name)?.data_version()).copied()
    }

    /// Returns the time up to which expired keys do not exist, even if the store still has them.
    pub(crate) fn hidden_ms(&self, name: &BucketName) -> u64 {
        self.buckets
            .histories
            .get(name)
            .map_or(self.frozen_ms(name).unwrap_or(self.clock_ms), |history| history.hidden_ms)
    }

    pub(crate) fn data_of(&self, name: &BucketName) -> Result<DataPrefix, Error> {
        Ok(self.generation.data(self.bucket(name)?.data_version()))
    }

    pub fn heap_of(&self, name: &BucketName) -> Result<DataPrefix, Error> {
        Ok(self.generation.heap(self.bucket(name)?.data_version()))
    }

    /// Reads the record of a key, unless it has expired.
    pub fn find_record(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        key: &[u8],
    ) -> Result<Option<ValueRecord>, Failure> {
        let record = read_record(reader, &self.data_of(name)?.key(key))?;
        Ok(record.filter(|record| record.lives_at(self.hidden_ms(name))))
    }

    /// Like [`Catalog::find_record`], with an empty value. Also returns the entry that [`Catalog::outlines`] would.
    pub fn find_outline(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        key: &Key,
        clock_ms: u64,
    ) -> Result<Option<(ValueRecord, Entry)>, Failure> {
        Ok(self.read_outline(reader, name, &self.data_of(name)?, key, clock_ms)?)
    }

    /// Returns the time after which a key ends with its lease, which its [record](Self::find_record) does not tell.
    pub fn find_lease_ttl_ms(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        key: &[u8],
        clock_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        if !self.has_history(name) {
            return Ok(None);
        }
        let store_key = self.data_of(name)?.key(key);
        let Some(outline) = KeyOutline::read(reader, &store_key)? else { return Ok(None) };
        Ok(self.lease_ttl_ms(reader, name, outline.header.lineage, clock_ms)?)
    }

    /// Describes a bucket and counts its keys, up to one `share`th of the limits.
    fn describe_and_count(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        bucket: &Bucket,
        share: usize,
    ) -> Result<BucketInfo, StoreError> {
        let keys_max = (KEYS_COUNTED_MAX / share).max(1) as u64;
        let bytes_max = (BYTES_COUNTED_MAX / share) as u64;
        let mut info = bucket.describe(name, self.group);
        let data = self.generation.data(bucket.data_version());
        let (start, end) = data.range(&KeyRange::default());
        // Expired keys are read but not counted.
        let (mut read_keys, mut read_bytes) = (0, 0);
        let hidden_ms = self.hidden_ms(name);
        visit_keys(reader, (&start, &end), ASCENDING_OUTLINES, |key, outline, _| {
            let key_bytes = (key.len() - data.len()) as u64;
            read_keys += 1;
            read_bytes += key_bytes + outline.value_bytes as u64;
            if outline.header.lives_at(hidden_ms) {
                info.keys_estimate += 1;
                info.bytes_estimate += key_bytes + outline.size;
            }
            let is_enough = read_keys >= keys_max || read_bytes >= bytes_max;
            Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if let Some(&bytes) = self.sizes.get(&bucket.data_version()) {
            info.bytes_estimate = bytes;
        }
        Ok(info)
    }

    fn read_entry(
        &self,
        reader: &dyn Read,
        bucket: &BucketName,
        data: &DataPrefix,
        key: &Key,
        clock_ms: u64,
    ) -> Result<Option<Entry>, StoreError> {
        let store_key = data.key(key.as_bytes());
        let Some(bytes) = reader.get(&store_key)? else { return Ok(None) };
        let StoredRecord { header, value } = StoredRecord::decode(&store_key, bytes)?;
        let expiry_clock_ms = if is_on(Mutation::ExpiryByOwnClock) { clock_ms } else { self.hidden_ms(bucket) };
        if !header.lives_at(expiry_clock_ms) {
            return Ok(None);
        }
        // The estimate is from the start of the read, and this state may be a later one.
        let clock_ms = clock_ms.max(self.clock_ms);
        let mut entry = header.entry(key.as_bytes().clone(), value, clock_ms);
        entry.ttl_ms = self.lease_ttl_ms(reader, bucket, header.lineage, clock_ms)?.or(entry.ttl_ms);
        Ok(Some(entry))
    }

    /// Returns the time after which a key ends with its lease. Protocols without leases see that as its time to live.
    fn lease_ttl_ms(
        &self,
        reader: &dyn Read,
        bucket: &BucketName,
        lineage: Lineage,
        clock_ms: u64,
    ) -> Result<Option<u64>, StoreError> {
        if lineage.deleting_lease() == 0 {
            return Ok(None);
        }
        let times = self.buckets.histories.get(bucket).map(|history| LeaseTimes::of(history, self.generation));
        times.map(|times| times.ttl_ms(reader, lineage.lease, clock_ms)).transpose()
    }
}

fn read_record(reader: &dyn Read, store_key: &[u8]) -> Result<Option<ValueRecord>, StoreError> {
    reader
        .get(store_key)?
        .map(|bytes| ValueRecord::decode(bytes).map_err(|error| damaged(store_key, error)))
        .transpose()
}

/// The keys of a read, and the size above which it gets [`Reply::TooLarge`].
pub(crate) type Wanted<'a> = (&'a [Key], Option<usize>);

/// Reads several keys, within the limits of one reply. It stops when it holds much more than is wanted.
pub(crate) fn read_entries(
    (keys, bytes_max): Wanted,
    read: &impl Fn(&Key) -> Result<Option<Entry>, StoreError>,
) -> Result<Vec<Option<Entry>>, Failure> {
    let count = keys.len();
    if count > GET_MANY_KEYS_MAX {
        return Err(Error::invalid(format!("{count} keys were requested; the maximum is {GET_MANY_KEYS_MAX}")).into());
    }
    let (mut entries, mut bytes) = (Vec::with_capacity(count), 0);
    for key in keys {
        let entry = read(key)?;
        bytes += entry.as_ref().map_or(0, |entry| entry.key.len() + entry.value.len());
        if bytes > REPLY_BYTES_MAX {
            let why = format!("the entries have more than {REPLY_BYTES_MAX} bytes: ask for fewer keys at a time");
            return Err(Error::invalid(why).into());
        }
        entries.push(entry);
        if bytes_max.is_some_and(|max| bytes > max.max(small_limits::REPLY_BYTES_MAX)) {
            break;
        }
    }
    Ok(entries)
}
