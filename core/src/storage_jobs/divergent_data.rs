//! Keeps divergent data: the data that a replica has and its leader does not, before a snapshot of
//! the leader's state replaces it.
//!
//! Divergent data is in the same store, beside the groups' states. Nodes never read it, but `drey
//! recover` does. The records of its buckets are kept with it, so that it can be read without
//! anything else. Its amount has a record of its own:
//!
//! ```text
//! keys u64 | bytes u64 | left out u64
//! ```
//!
//! This is the only copy of the data, so a kept value is never replaced. Another value of the same
//! key is kept under a key with its version, such as `key@17`. The unapplied tail of the log is
//! kept before the state, so that the key itself has the latest value.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes};
use drey_machine::apply::Committed;
use drey_machine::keys::{self, Generation, KIND_BUCKET, KIND_DATA, take_number};
use drey_machine::{Bucket, Machine, StoredPages, ValueRecord, visit_parts};
use drey_types::codec::Codec;
use drey_types::codec::{Cursor, DecodeError};
use drey_types::collection::Part;
use drey_types::limits::{DIVERGENT_DATA_BYTES_MAX, EXPIRED_PER_STAMP};
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::Entry;
use drey_types::store::{Read, Store, StoreError, WriteSet};
use drey_types::{GroupId, Version};

use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::job::StorageDone;
use crate::storage_jobs::staging::Staging;

/// The approximate number of bytes that one job reads. Other jobs wait meanwhile.
const SCANNED_BYTES_PER_JOB: usize = 1 << 20;

/// The amount of a group's divergent data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct DivergentData {
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys and their values.
    pub bytes: u64,
    /// The number of keys that were not kept, because of [`DIVERGENT_DATA_BYTES_MAX`].
    pub left_out: u64,
}

impl DivergentData {
    fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(3 * 8);
        [self.keys, self.bytes, self.left_out].into_iter().for_each(|number| out.put_u64_le(number));
        out.into()
    }

    fn decode(bytes: Bytes) -> Result<DivergentData, DecodeError> {
        let mut input = Cursor::new(bytes);
        Ok(DivergentData { keys: input.u64()?, bytes: input.u64()?, left_out: input.u64()? })
    }

    /// Reads the amount of a group's divergent data in this store.
    pub fn of(reader: &dyn Read, group: GroupId) -> Result<DivergentData, StoreError> {
        let record = reader.get(&keys::divergent(group).key(&[]))?;
        Ok(record.and_then(|record| DivergentData::decode(record).ok()).unwrap_or_default())
    }
}

/// Visits the divergent data of a group. Values that cannot be decoded are skipped.
pub fn visit_divergent_data(
    reader: &dyn Read,
    group: GroupId,
    visit: &mut dyn FnMut(&BucketName, Entry),
) -> Result<(), StoreError> {
    let divergent = keys::divergent(group);
    let mut buckets = Vec::new();
    let (start, end) = divergent.kind_range(KIND_BUCKET);
    reader.scan(&start, &end, false, &mut |key, record| {
        buckets.extend(Bucket::decode_named(&divergent.suffix(&key)[1..], record));
        ControlFlow::Continue(())
    })?;
    for (name, bucket) in buckets {
        let data = divergent.data(bucket.created_version);
        let (start, end) = data.range(&KeyRange::default());
        reader.scan(&start, &end, false, &mut |key, record| {
            if let Ok(record @ ValueRecord { is_head: false, .. }) = ValueRecord::decode(record) {
                let version = record.version;
                let (key, value) = (key.slice(data.len()..), record.value);
                visit(&name, Entry::plain(key, value, version, None));
            }
            ControlFlow::Continue(())
        })?;
        let (start, end) = divergent.heap(bucket.created_version).range(&KeyRange::default());
        reader.scan(&start, &end, false, &mut |_, part| {
            Part::from_bytes(part).into_iter().for_each(|part| visit(&name, Entry::of_elements(&part)));
            ControlFlow::Continue(())
        })?;
    }
    Ok(())
}

/// A search for a group's divergent data, which takes several jobs.
pub(super) struct DivergentDataSearch {
    /// Only the values of so many last writes can be divergent.
    writes: u64,
    /// The buckets that are not searched yet.
    buckets: VecDeque<(BucketName, Bucket)>,
    /// The key at which the search continues in the first of these buckets.
    from: Vec<u8>,
    /// The entries of the log that were not applied. They may have been acknowledged.
    tail: Vec<Committed>,
    sum: DivergentData,
    clock_ms: u64,
}

impl DivergentDataSearch {
    fn begin(machine: &Machine, sum: DivergentData, tail: Vec<Committed>, writes: Option<u64>) -> DivergentDataSearch {
        let buckets = machine.buckets().iter().map(|(name, bucket)| (name.clone(), *bucket)).collect();
        DivergentDataSearch {
            writes: writes.unwrap_or(u64::MAX),
            buckets,
            from: Vec::new(),
            tail,
            sum,
            clock_ms: machine.clock_ms(),
        }
    }

    /// Keeps a record. If the same record is kept already, nothing is counted: after a restart, the
    /// search begins again.
    fn keep(
        &mut self,
        pages: StoredPages,
        divergent: Generation,
        name: &BucketName,
        bucket: &Bucket,
        (key, record): (&[u8], Bytes),
        out: &mut WriteSet,
    ) -> Result<(), StoreError> {
        let data = divergent.data(bucket.created_version);
        let mut key = key.to_vec();
        while let Some(kept) = pages.reader.get(&data.key(&key))? {
            if kept == record {
                return Ok(());
            }
            let version = ValueRecord::decode(record.clone()).map(|value| value.version).unwrap_or_default();
            key.extend(format!("@{version}").into_bytes());
        }
        let head = ValueRecord::decode(record.clone()).ok().filter(|record| record.is_head);
        let bytes = (key.len() + record.len()) as u64 + head.as_ref().map_or(0, ValueRecord::size);
        if self.sum.bytes + bytes > DIVERGENT_DATA_BYTES_MAX || is_on(Mutation::NothingSetAside) {
            self.sum.left_out += 1;
            return Ok(());
        }
        (self.sum.keys, self.sum.bytes) = (self.sum.keys + 1, self.sum.bytes + bytes);
        out.changes.insert(divergent.bucket(name), Some(bucket.encode()));
        out.changes.insert(data.key(&key), Some(record));
        if let (Some(head), Ok(key)) = (head, Key::new(key)) {
            let keep = |part: Part| {
                let place = [&key.to_bytes()[..], &part.position.to_be_bytes()].concat();
                out.changes.insert(divergent.heap(bucket.created_version).key(&place), Some(part.to_bytes()));
            };
            self.sum.left_out += u64::from(visit_parts(pages, &key, &head, self.clock_ms, keep).is_err());
        }
        Ok(())
    }
}

impl<S: Store> StorageWorker<S> {
    /// Keeps a part of the divergent data among a group's last `writes` writes (none: all writes)
    /// and among those of `tail`. The next call continues the search, and ignores both parameters.
    pub(super) fn keep_divergent_data(
        &mut self,
        group: GroupId,
        tail: Vec<Committed>,
        writes: Option<u64>,
    ) -> Result<StorageDone, StoreError> {
        let mut search = match self.divergent_searches.remove(&group) {
            Some(search) => search,
            None => {
                let sum = DivergentData::of(&self.store, group)?;
                DivergentDataSearch::begin(self.machine(group)?, sum, tail, writes)
            }
        };
        let mut out = WriteSet::default();
        let more = if !search.tail.is_empty() {
            self.search_tail(group, &mut search)?;
            true
        } else if let Some((name, bucket)) = search.buckets.pop_front() {
            if let Some(next) = self.search_bucket(group, &name, &bucket, &mut search, &mut out)? {
                search.buckets.push_front((name, bucket));
                search.from = next;
            } else {
                search.from.clear();
            }
            true
        } else {
            false
        };
        let sum = search.sum;
        out.changes.insert(keys::divergent(group).key(&[]), Some(sum.encode()));
        self.store.write(out)?;
        if more {
            self.divergent_searches.insert(group, search);
        }
        Ok(StorageDone::DivergentDataKept { group, more, sum })
    }

    /// Searches a part of a bucket. Returns the key at which to continue, if any are left.
    fn search_bucket(
        &self,
        group: GroupId,
        name: &BucketName,
        bucket: &Bucket,
        search: &mut DivergentDataSearch,
        out: &mut WriteSet,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let data = self.machine(group)?.generation().data(bucket.data_version());
        let (start, end) = data.range(&KeyRange::default());
        // In a keyspace, each entry can also end leases, with a version for each.
        let is_keyspace =
            self.machine(group)?.histories().get(name).is_some_and(|history| history.keyspace.0.is_some());
        let versions = search.writes.saturating_mul(if is_keyspace { 1 + EXPIRED_PER_STAMP as u64 } else { 1 });
        let above = Version(self.machine(group)?.version_of(name).0.saturating_sub(versions));
        let (mut found, mut next, mut scanned) = (Vec::new(), None, 0);
        self.store.scan(&start.max(search.from.clone()), &end, false, &mut |key, record| {
            if scanned >= SCANNED_BYTES_PER_JOB {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            scanned += key.len() + record.len();
            if let Some(value) = ValueRecord::decode(record.clone()).ok().filter(|value| value.version > above) {
                scanned += if value.is_head { value.size() as usize } else { 0 };
                found.push((key, record));
            }
            ControlFlow::Continue(())
        })?;
        for (key, record) in found {
            let key = &key[data.len()..];
            let staged_key = self.staging.get(&group).and_then(|staging| staging.key_of(group, name, key));
            let staged = staged_key.map(|key| self.store.get(&key)).transpose()?.flatten();
            if staged.as_ref() != Some(&record) {
                let pages = StoredPages {
                    reader: &self.store,
                    heap: self.machine(group)?.generation().heap(bucket.data_version()),
                };
                search.keep(pages, keys::divergent(group), name, bucket, (key, record), out)?;
            }
        }
        Ok(next)
    }

    /// Keeps the values that the unapplied entries would write. For that, a copy of the state machine
    /// tries them out.
    fn search_tail(&mut self, group: GroupId, search: &mut DivergentDataSearch) -> Result<(), StoreError> {
        let machine = self.machine(group)?.clone();
        let tail = std::mem::take(&mut search.tail);
        if tail.first().is_none_or(|first| first.index.0 != machine.applied().0 + 1) {
            return Ok(());
        }
        machine.try_out(&mut self.store, &tail, &self.memory, |machine, store, store_key| {
            let generation = machine.generation();
            let Some((&KIND_DATA, numbered)) = generation.suffix(store_key).split_first() else { return Ok(()) };
            let Some((data_version, key)) = take_number(numbered) else { return Ok(()) };
            let bucket = machine.buckets().iter().find(|(_, bucket)| bucket.data_version().0 == data_version);
            let (Some((name, bucket)), Some(record)) = (bucket, store.get(store_key)?) else { return Ok(()) };
            let pages = StoredPages { reader: store, heap: generation.heap(bucket.data_version()) };
            let mut out = WriteSet::default();
            search.keep(pages, keys::divergent(group), name, bucket, (key, record), &mut out)?;
            // A crash must leave no value that the amount does not count.
            out.changes.insert(keys::divergent(group).key(&[]), Some(search.sum.encode()));
            store.write(out)
        })
    }
}

impl Staging {
    /// Returns the key of the store that a user's key has in the staged snapshot, if the snapshot
    /// has the bucket.
    fn key_of(&self, group: GroupId, name: &BucketName, key: &[u8]) -> Option<Bytes> {
        let created = match self.received_bucket(name) {
            Some(bucket) => bucket.data_version(),
            None if *name == BucketName::DEFAULT => Bucket::default().created_version,
            None => return None,
        };
        Some(Generation::new(group, self.generation()).data(created).key(key))
    }
}
