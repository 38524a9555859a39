//! Writes a received snapshot into a generation of its own, beside the state that continues to
//! serve.
//!
//! The snapshot becomes the state when it is complete and the meta record names its generation. If
//! it is given up before, the purge removes its keys. Its progress is stored with each chunk, so
//! that the transfer can continue after a restart:
//!
//! ```text
//! format u8 = 1 | from u64 | transfer u64 | next chunk u64 | complete u8
//! last key length u16 | last key, without the generation
//! configuration length u32 | configuration, as the sender gave it with each chunk | meta, as its record has it
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes};
use drey_machine::SET_BY_CLIENT;
use drey_machine::keys::{
    Generation, KIND_BUCKET, KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_FORMER_NAMES, KIND_HEAP, KIND_HISTORY,
    KIND_LEASES, KIND_LEDGER, KIND_MEMBERS, KIND_PIECE, KIND_REPLACED, KIND_ROUND, KIND_SESSION, take_number,
};
use drey_machine::pieces::check_piece_record;
use drey_machine::rounds::links::check_round_record;
use drey_machine::{
    Aspect, Bucket, History, Machine, Meta, SessionRecord, ValueRecord, check_changes_record, check_heap_record,
    check_lease_record, check_ledger_record, check_replaced_record, keys,
};
use drey_types::codec::{Cursor, DecodeError};
use drey_types::format::FORMAT as CLUSTER_FORMAT;
use drey_types::limits::KEY_BYTES_MAX;
use drey_types::name::BucketName;
use drey_types::placement::SYSTEM_GROUP;
use drey_types::store::{Read, StoreError, WriteSet};
use drey_types::system::Members;
use drey_types::{GroupId, NodeId, Version};

use crate::storage_jobs::chunk::Chunk;
use crate::storage_jobs::{Origin, SnapshotMeta, Staged};

const FORMAT: u8 = 1;
/// The limit for a snapshot's version. The group continues to count from it, so there must be
/// enough higher numbers.
const VERSION_MAX: u64 = 1 << 62;

/// A snapshot that is being received.
pub(super) struct Staging {
    generation: u32,
    meta: Meta,
    next_chunk: u64,
    complete: bool,
    last_key: Bytes,
    buckets: BTreeMap<BucketName, Bucket>,
    /// The data versions of the buckets, and the ids of the histories, that were received so far.
    data_versions: BTreeSet<Version>,
    /// The sessions received so far.
    sessions: BTreeSet<u64>,
}

/// The reason why a chunk is refused. The chunks before it are not affected.
pub(super) type Refused = String;

impl Staging {
    /// Begins a snapshot with chunk 0. `default_exists` says whether the group has the bucket
    /// `default`, which exists without a record.
    pub(super) fn begin(
        group: GroupId,
        generation: u32,
        default_exists: bool,
        data: Bytes,
    ) -> Result<(Staging, WriteSet), Refused> {
        let chunk = Chunk::decode(data.clone()).map_err(|error| error.to_string())?;
        let Some(meta) = chunk.meta else {
            return Err(format!("chunk {} came first", chunk.head.number));
        };
        if meta.version.0 >= VERSION_MAX || meta.epoch >= VERSION_MAX {
            return Err("a version that no group can have".to_owned());
        }
        let mut staging = Staging {
            generation,
            meta: Meta { generation, ..meta },
            next_chunk: 0,
            complete: false,
            last_key: Bytes::new(),
            buckets: BTreeMap::new(),
            data_versions: BTreeSet::new(),
            sessions: BTreeSet::new(),
        };
        if default_exists {
            staging.data_versions.insert(Bucket::default().created_version);
        }
        let writes = staging.chunk(group, 0, data)?;
        Ok((staging, writes))
    }

    /// Loads the progress that a group had before a restart. Returns none if there is none or if
    /// the transfer cannot continue. Then its keys are garbage.
    pub(super) fn load(reader: &dyn Read, machine: &Machine) -> Result<Option<(Staging, Staged)>, StoreError> {
        let group = machine.group();
        let Some(record) = reader.get(&keys::staged(group))? else { return Ok(None) };
        let Ok((mut staging, staged)) = Staging::decode(record) else { return Ok(None) };
        if staging.generation == machine.generation_number() {
            return Ok(None);
        }
        if machine.owns(&BucketName::DEFAULT) {
            staging.data_versions.insert(Bucket::default().created_version);
        }
        let generation = Generation::new(group, staging.generation);
        let mut is_valid = true;
        for kind in [KIND_HISTORY, KIND_BUCKET, KIND_SESSION] {
            let (start, end) = generation.kind_range(kind);
            reader.scan(&start, &end, false, &mut |key, value| {
                is_valid &= staging.add_loaded(&generation.suffix(&key)[1..], kind, value).is_ok();
                ControlFlow::Continue(())
            })?;
        }
        Ok(is_valid.then_some((staging, staged)))
    }

    /// Adds the record of a bucket or a session that was received before the restart.
    fn add_loaded(&mut self, key: &[u8], kind: u8, value: Bytes) -> Result<(), DecodeError> {
        if kind == KIND_BUCKET {
            let (name, bucket) = Bucket::decode_named(key, value)?;
            self.data_versions.insert(bucket.data_version());
            self.buckets.insert(name, bucket);
        } else if kind == KIND_HISTORY {
            self.data_versions.extend(self.check_history(key, value)?);
        } else if let SessionRecord::Session(id) = SessionRecord::check(key, value)? {
            self.sessions.insert(id);
        }
        Ok(())
    }

    /// Returns the record of the progress.
    pub(super) fn record(&self, origin: &Origin) -> Bytes {
        let mut out = Vec::with_capacity(128);
        out.put_u8(FORMAT);
        out.put_u64_le(origin.from.0);
        out.put_u64_le(origin.transfer);
        out.put_u64_le(self.next_chunk);
        out.put_u8(u8::from(self.complete));
        out.put_u16_le(self.last_key.len() as u16);
        out.put_slice(&self.last_key);
        out.put_u32_le(origin.meta.configuration.len() as u32);
        out.put_slice(&origin.meta.configuration);
        out.put_slice(&self.meta.encode());
        out.into()
    }

    fn decode(record: Bytes) -> Result<(Staging, Staged), DecodeError> {
        let mut input = Cursor::new(record);
        if input.u8()? != FORMAT {
            return Err(DecodeError::UnknownFormat("unknown format of what was staged"));
        }
        let (from, transfer) = (NodeId(input.u64()?), input.u64()?);
        let (next_chunk, complete) = (input.u64()?, input.u8()? != 0);
        let last_key_len = usize::from(input.u16()?);
        let last_key = input.take(last_key_len)?;
        let configuration_len = input.u32()? as usize;
        let configuration = input.take(configuration_len)?;
        let meta = Meta::decode(input.into_rest())?;
        let snapshot = SnapshotMeta { index: meta.applied, term: meta.term, configuration };
        let staging = Staging {
            generation: meta.generation,
            meta,
            next_chunk,
            complete,
            last_key,
            buckets: BTreeMap::new(),
            data_versions: BTreeSet::new(),
            sessions: BTreeSet::new(),
        };
        Ok((staging, Staged { origin: Origin { from, transfer, meta: snapshot }, next_chunk, complete }))
    }

    pub(super) fn generation(&self) -> u32 {
        self.generation
    }

    pub(super) fn last_key(&self) -> &Bytes {
        &self.last_key
    }

    /// Returns a bucket that was received.
    pub(super) fn received_bucket(&self, name: &BucketName) -> Option<&Bucket> {
        self.buckets.get(name)
    }

    /// Takes the next chunk. Returns what to write.
    pub(super) fn chunk(&mut self, group: GroupId, number: u64, data: Bytes) -> Result<WriteSet, Refused> {
        let mut chunk = Chunk::decode(data).map_err(|error| error.to_string())?;
        if self.complete {
            return Err("the snapshot is complete already".to_owned());
        }
        if number != self.next_chunk || chunk.head.number != number {
            return Err(format!("chunk {} came as {number} instead of {}", chunk.head.number, self.next_chunk));
        }
        if (chunk.head.group, chunk.head.applied, chunk.head.term) != (group, self.meta.applied, self.meta.term) {
            return Err("the chunk is of another snapshot".to_owned());
        }
        let records = self.check_records(group, &mut chunk).map_err(|error| error.to_string())?;
        self.next_chunk += 1;
        self.complete = chunk.head.last;
        self.data_versions.extend(records.data_versions);
        self.buckets.extend(records.buckets);
        self.sessions.extend(records.sessions);
        self.last_key = records.last_key;
        Ok(records.writes)
    }

    /// Checks all records of a chunk before any of them is taken.
    fn check_records(&self, group: GroupId, chunk: &mut Chunk) -> Result<Records, DecodeError> {
        let generation = Generation::new(group, self.generation);
        let mut records = Records { last_key: self.last_key.clone(), ..Records::default() };
        while let Some((key, value)) = chunk.record()? {
            if key <= records.last_key {
                return Err(DecodeError::Malformed("the records are out of order"));
            }
            match key[0] {
                KIND_HISTORY => records.data_versions.extend(self.check_history(&key[1..], value.clone())?),
                KIND_BUCKET => {
                    let (name, bucket) = self.check_bucket(&key, value.clone())?;
                    records.data_versions.insert(bucket.data_version());
                    records.buckets.push((name, bucket));
                }
                KIND_CHANGES => check_changes_record(self.after_data_version(&key[1..], &records)?, value.clone())?,
                KIND_REPLACED => check_replaced_record(self.after_data_version(&key[1..], &records)?, value.clone())?,
                KIND_LEASES => check_lease_record(self.after_data_version(&key[1..], &records)?, value.clone())?,
                KIND_HEAP => check_heap_record(self.after_data_version(&key[1..], &records)?, value.clone())?,
                KIND_FORMER_NAMES if key.len() == 1 => {}
                KIND_LEDGER => check_ledger_record(&key[1..], value.clone())?,
                KIND_ROUND => check_round_record(&key[1..], value.clone())?,
                KIND_PIECE => _ = check_piece_record(&key[1..], &value)?,
                KIND_DATA => self.check_value(&key, value.clone(), &records)?,
                KIND_MEMBERS if group == SYSTEM_GROUP && key.len() == 1 => {
                    if Members::decode(value.clone())?.format() > CLUSTER_FORMAT {
                        return Err(DecodeError::Malformed("its cluster has a later format"));
                    }
                }
                KIND_MEMBERS if group == SYSTEM_GROUP => Members::default().load_record(&key[1..], &value)?,
                KIND_EXPIRY => self.check_expiry(&key, &value, &records)?,
                KIND_SESSION => match SessionRecord::check(&key[1..], value.clone())? {
                    // Any other number is possible: that of an owner's session is a hash.
                    SessionRecord::Session(0) => {
                        return Err(DecodeError::Malformed("a session's number is not possible"));
                    }
                    SessionRecord::Session(id) => records.sessions.push(id),
                    SessionRecord::Reply(id) if self.sessions.contains(&id) || records.sessions.contains(&id) => {}
                    SessionRecord::IdempotencyKey => {}
                    SessionRecord::Reply(_) => return Err(DecodeError::Malformed("an answer without its session")),
                },
                kind => {
                    let aspect = Aspect::of_kind(kind).ok_or(DecodeError::Malformed("unknown kind of record"))?;
                    aspect.check_record(&key[1..], value.clone())?;
                }
            }
            // The value is copied, so that a store in memory does not keep the whole chunk alive
            // for one value.
            records.writes.changes.insert(generation.key(&key), Some(Bytes::copy_from_slice(&value)));
            records.last_key = key;
        }
        records.last_key = Bytes::copy_from_slice(&records.last_key);
        Ok(records)
    }

    fn check_bucket(&self, key: &[u8], value: Bytes) -> Result<(BucketName, Bucket), DecodeError> {
        let (name, bucket) = Bucket::decode_named(&key[1..], value)?;
        let (created, data) = (bucket.created_version, bucket.data_version());
        if created.max(data) > self.meta.version || (data == Version::default() && name != BucketName::DEFAULT) {
            return Err(DecodeError::Malformed("a bucket's version is not possible"));
        }
        Ok((name, bucket))
    }

    /// Returns the numbers in the keys of a history's other records.
    fn check_history(&self, name: &[u8], value: Bytes) -> Result<Vec<Version>, DecodeError> {
        let (_, history) = History::decode_named(name, value)?;
        let numbers: Vec<Version> = history.former_data_versions().chain([history.id]).collect();
        let is_possible = numbers.iter().chain([&history.version()]).all(|number| *number <= self.meta.version);
        if is_possible { Ok(numbers) } else { Err(DecodeError::Malformed("a history's version is not possible")) }
    }

    fn check_value(&self, key: &[u8], value: Bytes, new: &Records) -> Result<(), DecodeError> {
        let key = self.after_data_version(&key[1..], new)?;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(DecodeError::Malformed("a value's key has a bad length"));
        }
        let record = ValueRecord::decode(value)?;
        record.head(key).map_err(|_| DecodeError::Malformed("a bad head of a collection"))?;
        if record.version > self.meta.version {
            return Err(DecodeError::Malformed("a value's version is not possible"));
        }
        Ok(())
    }

    fn check_expiry(&self, key: &[u8], value: &[u8], new: &Records) -> Result<(), DecodeError> {
        let time = self.after_data_version(&key[1..], new)?;
        let (_, key) =
            take_number(time).ok_or(DecodeError::Malformed("an entry of the expiry index without a time"))?;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(DecodeError::Malformed("a key of the expiry index has a bad length"));
        }
        if !value.is_empty() && value != SET_BY_CLIENT {
            return Err(DecodeError::Malformed("an entry of the expiry index with a value"));
        }
        Ok(())
    }

    /// Returns the part of a key behind the data version. The bucket's record must have been
    /// received before.
    fn after_data_version<'a>(&self, key: &'a [u8], new: &Records) -> Result<&'a [u8], DecodeError> {
        let (data_version, rest) =
            take_number(key).ok_or(DecodeError::Malformed("a record without a bucket's number"))?;
        let data_version = Version(data_version);
        if !self.data_versions.contains(&data_version) && !new.data_versions.contains(&data_version) {
            return Err(DecodeError::Malformed("a record without a bucket"));
        }
        Ok(rest)
    }

    /// Returns the meta record and the buckets of the new state, if all chunks were received.
    pub(super) fn complete(self) -> Option<(Meta, BTreeMap<BucketName, Bucket>)> {
        self.complete.then_some((self.meta, self.buckets))
    }
}

/// The records of a chunk, after all checks.
#[derive(Default)]
struct Records {
    last_key: Bytes,
    sessions: Vec<u64>,
    data_versions: BTreeSet<Version>,
    buckets: Vec<(BucketName, Bucket)>,
    writes: WriteSet,
}
