//! The bytes of a group's records in the store: the meta record, the buckets, the values. Numbers
//! are little-endian.
//!
//! ```text
//! meta     format u8 = 3, or 4 if the state is lost | applied u64 | term u64 | version u64 | clock ms u64 | walls ahead ms i64 | counted since u64 | epoch u64 |
//!          generation u32 | configuration; format 2 lacks `counted since`, format 1 also `walls ahead`
//! bucket   format u8 = 1 | flags u8 | created version u64 | created ms u64 | [default ttl u64] | [max bytes u64]
//!          | [emptied version u64]
//! value    flags u8 | version u64 | [expiry u64] | [created u64 | puts u64] | [lease u64]
//!          | [client's flags u64 | lock index u64] | value
//! ```
//! Only a bucket with history writes the fields after `expiry`. With a flag, the value is the head
//! of a [collection](drey_types::collection). The storage engine adds checksums.

use std::ops::ControlFlow;

use bytes::{Buf, BufMut, Bytes};
use drey_types::codec::{Cursor, DecodeError, TRUNCATED, known_flags};
use drey_types::collection::Summary;
use drey_types::name::BucketName;
use drey_types::operation::keyspace::locks::{Attributes, Behavior};
use drey_types::operation::{BucketInfo, Content, Entry, KeyValue};
use drey_types::store::{Read, StoreError};
use drey_types::{GroupId, LogIndex, Term, Version};

use crate::entry::Stamp;
use crate::keys::{self, Generation};

const FORMAT: u8 = 1;
const META_FORMAT: u8 = 3;
/// A format of its own, so that older versions do not take the rest of a lost state for a state.
const META_FORMAT_OF_LOST_STATE: u8 = 4;
/// Stands in place of the meta record while the store has a part of an entry.
pub(crate) const META_WHILE_SPILLED: &[u8] = &[5];
const META_FORMAT_WITHOUT_TERM: u8 = 2;
const META_FORMAT_WITHOUT_WALLS: u8 = 1;
const HAS_TTL: u8 = 1;
const HAS_MAX_BYTES: u8 = 1 << 1;
const WAS_EMPTIED: u8 = 1 << 2;
const HAS_EXPIRY: u8 = 1;
const WAS_REPLACED: u8 = 1 << 1;
const HAS_LEASE: u8 = 1 << 2;
const IS_HEAD: u8 = 1 << 3;
const HAS_ATTRIBUTES: u8 = 1 << 4;
const IS_LOCKED: u8 = 1 << 5;
const OUTLASTS_LOCK: u8 = 1 << 6;

/// A group's position. It changes in the same write set as the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub applied: LogIndex,
    pub term: Term,
    pub version: Version,
    /// The highest stamp of an applied entry.
    pub stamp: Stamp,
    pub epoch: u64,
    pub generation: u32,
    pub configuration: Bytes,
    /// Whether the store lost the state: see `drey_core::recovery::lost_store`.
    pub is_lost: bool,
}

impl Meta {
    /// Reads a group's record. None means that no entry was applied yet.
    pub fn read(reader: &dyn Read, group: GroupId) -> Result<Option<Meta>, StoreError> {
        let key = keys::meta(group);
        let record = reader.get(&key)?;
        record.map(|record| Meta::decode(record).map_err(|error| damaged(&key, error))).transpose()
    }

    /// Continues in a later epoch, with versions above all that an earlier epoch can have used.
    pub fn enter_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.version = self.version.of_next_epoch();
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(1 + 7 * 8 + 4 + self.configuration.len());
        out.put_u8(if self.is_lost { META_FORMAT_OF_LOST_STATE } else { META_FORMAT });
        out.put_u64_le(self.applied.0);
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.version.0);
        out.put_u64_le(self.stamp.clock_ms);
        out.put_i64_le(self.stamp.walls_ahead_ms);
        out.put_u64_le(self.stamp.counted_since.0);
        out.put_u64_le(self.epoch);
        out.put_u32_le(self.generation);
        out.put_slice(&self.configuration);
        out.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Meta, DecodeError> {
        let mut input = Cursor::new(bytes);
        let format = input.u8()?;
        if !(META_FORMAT_WITHOUT_WALLS..=META_FORMAT_OF_LOST_STATE).contains(&format) {
            return Err(DecodeError::UnknownFormat("unknown format of a meta record"));
        }
        let (applied, term, version) = (LogIndex(input.u64()?), Term(input.u64()?), Version(input.u64()?));
        let clock_ms = input.u64()?;
        let walls_ahead_ms = if format > META_FORMAT_WITHOUT_WALLS { input.u64()?.cast_signed() } else { 0 };
        let counted_since = Term(if format > META_FORMAT_WITHOUT_TERM { input.u64()? } else { 0 });
        Ok(Meta {
            applied,
            term,
            version,
            stamp: Stamp { clock_ms, walls_ahead_ms, counted_since },
            epoch: input.u64()?,
            generation: input.u32()?,
            configuration: input.into_rest(),
            is_lost: format == META_FORMAT_OF_LOST_STATE,
        })
    }
}

/// A bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// The version of the write that created it.
    pub created_version: Version,
    /// The wall clock at its creation, in Unix time. For people only.
    pub created_ms: u64,
    /// The time to live of keys that are written without one.
    pub default_ttl_ms: Option<u64>,
    /// The maximum size of its keys and values.
    pub max_bytes: Option<u64>,
    /// The version of the last write that removed all its keys at once.
    pub emptied_version: Option<Version>,
}

impl Bucket {
    /// Returns the version that is a part of all its keys in the store. No other bucket has it, and
    /// this bucket gets another one each time it is emptied.
    pub fn data_version(&self) -> Version {
        self.emptied_version.unwrap_or(self.created_version)
    }

    /// Returns the bucket as a user sees it, without any keys counted.
    pub(crate) fn describe(&self, name: &BucketName, group: GroupId) -> BucketInfo {
        BucketInfo {
            name: name.clone(),
            group,
            keys_estimate: 0,
            bytes_estimate: 0,
            default_ttl_ms: self.default_ttl_ms,
            max_bytes: self.max_bytes,
            created_ms: self.created_ms,
            created_version: self.created_version,
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(2 + 5 * 8);
        out.put_u8(FORMAT);
        let ttl = if self.default_ttl_ms.is_some() { HAS_TTL } else { 0 };
        let max = if self.max_bytes.is_some() { HAS_MAX_BYTES } else { 0 };
        let emptied = if self.emptied_version.is_some() { WAS_EMPTIED } else { 0 };
        out.put_u8(ttl | max | emptied);
        out.put_u64_le(self.created_version.0);
        out.put_u64_le(self.created_ms);
        let emptied = self.emptied_version.map(|version| version.0);
        for number in [self.default_ttl_ms, self.max_bytes, emptied].into_iter().flatten() {
            out.put_u64_le(number);
        }
        out.into()
    }

    pub fn decode(bytes: Bytes) -> Result<Bucket, DecodeError> {
        let mut input = Cursor::new(bytes);
        if input.u8()? != FORMAT {
            return Err(DecodeError::UnknownFormat("unknown format of a bucket record"));
        }
        let flags = known_flags(input.u8()?, HAS_TTL | HAS_MAX_BYTES | WAS_EMPTIED)?;
        let bucket = Bucket {
            created_version: Version(input.u64()?),
            created_ms: input.u64()?,
            default_ttl_ms: input.optional_u64(flags & HAS_TTL != 0)?,
            max_bytes: input.optional_u64(flags & HAS_MAX_BYTES != 0)?,
            emptied_version: input.optional_u64(flags & WAS_EMPTIED != 0)?.map(Version),
        };
        input.finish()?;
        Ok(bucket)
    }

    /// Reads a record together with the name, which is a part of its key.
    pub fn decode_named(name: &[u8], record: Bytes) -> Result<(BucketName, Bucket), DecodeError> {
        if name.is_empty() {
            return Err(DecodeError::Malformed("a bucket record without a name"));
        }
        let name =
            BucketName::new(Bytes::copy_from_slice(name)).map_err(|_| DecodeError::Malformed("a bad bucket name"))?;
        Ok((name, Bucket::decode(record)?))
    }
}

/// A value in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRecord {
    pub version: Version,
    pub expiry_ms: Option<u64>,
    pub value: Bytes,
    /// Whether the value is the head of a collection.
    pub is_head: bool,
    /// Whether the write of this record names its time to live. Only the expiry index stores that.
    /// It is None if the write keeps the time to live.
    pub has_client_ttl: Option<bool>,
}

impl ValueRecord {
    pub fn plain(version: Version, expiry_ms: Option<u64>, value: Bytes) -> ValueRecord {
        ValueRecord { version, expiry_ms, value, is_head: false, has_client_ttl: None }
    }

    /// See [`ValueHeader::size`].
    pub fn size(&self) -> u64 {
        self.header().size(&self.value)
    }

    /// Returns the value as a user sees it.
    pub(crate) fn shown(&self) -> (Bytes, Content) {
        self.header().shown(self.value.clone())
    }

    /// Returns the bytes of a value in a bucket without history.
    pub fn encode(version: Version, expiry_ms: Option<u64>, value: &[u8]) -> Bytes {
        ValueHeader { version, expiry_ms, lineage: Lineage::first(version), is_head: false }.encode(value)
    }

    /// See [`ValueHeader::lives_at`].
    pub fn lives_at(&self, clock_ms: u64) -> bool {
        self.header().lives_at(clock_ms)
    }

    /// Returns the value with its key as a user sees it at this time of the group's clock.
    pub fn entry(self, key: &Bytes, clock_ms: u64) -> Entry {
        self.header().entry(key.clone(), self.value, clock_ms)
    }

    pub fn decode(mut bytes: Bytes) -> Result<ValueRecord, DecodeError> {
        let (ValueHeader { version, expiry_ms, is_head, .. }, value) = ValueHeader::decode(&bytes)?;
        bytes.advance(bytes.len() - value.len());
        Ok(ValueRecord { version, expiry_ms, value: bytes, is_head, has_client_ttl: None })
    }

    pub(crate) fn header(&self) -> ValueHeader {
        ValueHeader {
            version: self.version,
            expiry_ms: self.expiry_ms,
            lineage: Lineage::first(self.version),
            is_head: self.is_head,
        }
    }
}

/// A value in the store, with all its fields.
pub struct StoredRecord {
    pub header: ValueHeader,
    pub(crate) value: Bytes,
}

impl StoredRecord {
    pub(crate) fn decode(store_key: &[u8], mut bytes: Bytes) -> Result<StoredRecord, StoreError> {
        let (header, value) = ValueHeader::decode(&bytes).map_err(|error| damaged(store_key, error))?;
        bytes.advance(bytes.len() - value.len());
        Ok(StoredRecord { header, value: bytes })
    }

    pub(crate) fn key_value(self, key: Bytes, clock_ms: u64) -> KeyValue {
        let Lineage { created, puts, lease, attributes } = self.header.lineage;
        KeyValue { entry: self.entry(key, clock_ms).into_plain(), created, puts, lease, attributes }
    }

    /// See [`ValueHeader::entry`].
    pub(crate) fn entry(self, key: Bytes, clock_ms: u64) -> Entry {
        self.header.entry(key, self.value, clock_ms)
    }
}

impl From<StoredRecord> for ValueRecord {
    fn from(StoredRecord { header, value }: StoredRecord) -> ValueRecord {
        ValueRecord { is_head: header.is_head, ..ValueRecord::plain(header.version, header.expiry_ms, value) }
    }
}

/// The metadata of a key in a bucket with history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The version of the put that created the key.
    pub created: Version,
    /// The number of puts since then, including that one.
    pub puts: u64,
    /// The lease that the key belongs to, or 0.
    pub lease: u64,
    pub attributes: Attributes,
}

impl Lineage {
    /// Returns the lineage of a new key. It takes no space in a record.
    pub(crate) fn first(version: Version) -> Lineage {
        Lineage { created: version, puts: 1, lease: 0, attributes: Attributes::NONE }
    }

    /// Returns the lineage after another put. A lock ends with its lease.
    pub(crate) fn next(self, lease: u64) -> Lineage {
        let lock = if lease == self.lease { self.attributes.lock } else { None };
        Lineage {
            created: self.created,
            puts: self.puts.saturating_add(1),
            lease,
            attributes: Attributes { lock, ..self.attributes },
        }
    }

    /// Returns the lease whose end deletes the key, or 0.
    pub(crate) fn deleting_lease(self) -> u64 {
        if self.attributes.lock == Some(Behavior::Release) { 0 } else { self.lease }
    }
}

/// The fields of a record before its value.
#[derive(Clone, Copy)]
pub struct ValueHeader {
    pub(crate) version: Version,
    pub(crate) expiry_ms: Option<u64>,
    pub lineage: Lineage,
    pub(crate) is_head: bool,
}

impl ValueHeader {
    pub(crate) fn encode(self, value: &[u8]) -> Bytes {
        let ValueHeader { version, expiry_ms, lineage: Lineage { created, puts, lease, attributes }, is_head } = self;
        let was_replaced = (created, puts) != (version, 1);
        let optional = [
            expiry_ms.map(|expiry_ms| (HAS_EXPIRY, expiry_ms)),
            was_replaced.then_some((WAS_REPLACED, created.0)),
            was_replaced.then_some((WAS_REPLACED, puts)),
            (lease != 0).then_some((HAS_LEASE, lease)),
        ];
        let attributes_bytes = if attributes == Attributes::NONE { 0 } else { 16 };
        // With the exact capacity, a put costs one allocation.
        let mut out =
            Vec::with_capacity(1 + 8 + 8 * optional.iter().flatten().count() + attributes_bytes + value.len());
        out.put_u8(if is_head { IS_HEAD } else { 0 });
        out.put_u64_le(version.0);
        for (flag, number) in optional.into_iter().flatten() {
            out[0] |= flag;
            out.put_u64_le(number);
        }
        if attributes_bytes > 0 {
            out[0] |= match attributes.lock {
                None => HAS_ATTRIBUTES,
                Some(Behavior::Delete) => HAS_ATTRIBUTES | IS_LOCKED,
                Some(Behavior::Release) => HAS_ATTRIBUTES | IS_LOCKED | OUTLASTS_LOCK,
            };
            out.put_u64_le(attributes.flags);
            out.put_u64_le(attributes.lock_index);
        }
        out.put_slice(value);
        out.into()
    }

    /// Returns the header of a record, and its value.
    pub(crate) fn decode(mut record: &[u8]) -> Result<(ValueHeader, &[u8]), DecodeError> {
        let known = HAS_EXPIRY | WAS_REPLACED | HAS_LEASE | IS_HEAD | HAS_ATTRIBUTES | IS_LOCKED | OUTLASTS_LOCK;
        let flags = known_flags(record.try_get_u8().map_err(|_| TRUNCATED)?, known)?;
        let mut number = || record.try_get_u64_le().map_err(|_| TRUNCATED);
        let version = Version(number()?);
        let expiry_ms = if flags & HAS_EXPIRY == 0 { None } else { Some(number()?) };
        let (created, puts) = if flags & WAS_REPLACED == 0 { (version, 1) } else { (Version(number()?), number()?) };
        let lease = if flags & HAS_LEASE == 0 { 0 } else { number()? };
        let attributes = if flags & HAS_ATTRIBUTES == 0 {
            Attributes::NONE
        } else {
            let behavior = if flags & OUTLASTS_LOCK == 0 { Behavior::Delete } else { Behavior::Release };
            Attributes { flags: number()?, lock_index: number()?, lock: (flags & IS_LOCKED != 0).then_some(behavior) }
        };
        Ok((
            ValueHeader {
                version,
                expiry_ms,
                lineage: Lineage { created, puts, lease, attributes },
                is_head: flags & IS_HEAD != 0,
            },
            record,
        ))
    }

    /// Returns whether the value exists at this time of the group's clock. All decisions about
    /// expiry are made here.
    pub(crate) fn lives_at(self, clock_ms: u64) -> bool {
        self.expiry_ms.is_none_or(|expiry_ms| expiry_ms > clock_ms)
    }

    /// Returns the entry at this time of the group's clock. It has at least 1 ms left.
    pub(crate) fn entry(self, key: Bytes, value: Bytes, clock_ms: u64) -> Entry {
        let ttl_ms = self.expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(clock_ms).max(1));
        let (value, content) = self.shown(value);
        Entry { key, value, version: self.version, ttl_ms, content }
    }

    fn shown(self, value: Bytes) -> (Bytes, Content) {
        self.summary(&value).map_or((value, Content::Value), |summary| (summary.to_value(), Content::Collection))
    }

    /// Returns the size of a value, with the elements of its collection.
    pub(crate) fn size(self, value: &[u8]) -> u64 {
        self.summary(value).map_or(value.len() as u64, |summary| summary.bytes)
    }

    pub(crate) fn summary(self, value: &[u8]) -> Option<Summary> {
        self.is_head.then(|| Summary::of_head(value))?
    }
}

/// Reads all records of one kind, which must be few.
pub(crate) fn read_kind(
    reader: &dyn Read,
    generation: Generation,
    kind: u8,
) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
    let (start, end) = generation.kind_range(kind);
    let mut records = Vec::new();
    reader.scan(&start, &end, false, &mut |key, value| {
        records.push((key, value));
        ControlFlow::Continue(())
    })?;
    Ok(records)
}

/// Returns the error for a record that cannot be decoded: the store is damaged, or a newer program
/// wrote it.
pub(crate) fn damaged(key: &[u8], error: DecodeError) -> StoreError {
    let key = Bytes::copy_from_slice(key);
    if matches!(error, DecodeError::UnknownFormat(_)) {
        return StoreError::Unreadable(format!("{error} at key {key:?}"));
    }
    StoreError::Damaged(format!("a damaged record at key {key:?}: {error}"))
}
