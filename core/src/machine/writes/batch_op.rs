//! The operations of a batch: their bytes, their limits, and what each does.
//!
//! ```text
//! op u8 | key length u16 | key | by op
//! 0  a put: value length u32 | value
//! 1  a delete: nothing
//! 2  a get: nothing
//! 3  a put with a time to live: value length u32 | value | ttl u64
//! 4  an increment: by i64
//! 5  an append: value length u32 | value
//! 6  a replacement: value length u32 | value
//! 7  the end of a time to live, so that the key stays: nothing
//! 8  another time to live: ttl u64
//! 9  a range, which has no key: return keys u8 | range, as `delete_range` describes
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::num::{IntErrorKind, ParseIntError};

use bytes::Bytes;

use crate::codec::{Codec, Cursor, DecodeError};
use crate::error::Error;
use crate::limits::{FORMER_VALUE_BYTES_MAX, REPLY_BYTES_MAX, VALUE_BYTES_MAX, WRITE_STORED_BYTES_MAX};
use crate::machine::applier::{Applier, Failure, NewValue, StoredValue, TargetBucket};
use crate::machine::deletions::Deleted;
use crate::machine::fields::{take_key, take_value};
use crate::machine::quotas::eviction::{carries_ttl, without_flag};
use crate::machine::record::ValueRecord;
use crate::machine::writes::command_writer::CommandWriter;
use crate::machine::writes::delete_range::{Removable, decode_range, encode_range, range_len};
use crate::machine::writes::limits::{check_ttl, check_value};
use crate::name::{Key, KeyRange};
use crate::operation::{BatchOp, Entry, OpResult};
use crate::small_limits;
use crate::types::Version;
use crate::wire::format::corrections;

const PUT: u8 = 0;
const DELETE: u8 = 1;
const GET: u8 = 2;
const PUT_WITH_TTL: u8 = 3;
const INCREMENT: u8 = 4;
const APPEND: u8 = 5;
const REPLACE: u8 = 6;
const PERSIST: u8 = 7;
const EXPIRE: u8 = 8;
const DELETE_RANGE: u8 = 9;

pub(super) fn encode(op: &BatchOp, out: &mut CommandWriter) {
    let mut op_with_key = |op: u8, key: &Key| {
        out.u8(op);
        out.key(key);
    };
    match op {
        BatchOp::Put { key, value, ttl_ms } => {
            op_with_key(if ttl_ms.is_some() { PUT_WITH_TTL } else { PUT }, key);
            out.value(value);
            if let Some(ttl_ms) = ttl_ms {
                out.u64(*ttl_ms);
            }
        }
        BatchOp::Delete { key } => op_with_key(DELETE, key),
        BatchOp::Get { key } => op_with_key(GET, key),
        BatchOp::Increment { key, by } => {
            op_with_key(INCREMENT, key);
            out.u64(by.cast_unsigned());
        }
        BatchOp::Append { key, value } => {
            op_with_key(APPEND, key);
            out.value(value);
        }
        BatchOp::Replace { key, value } => {
            op_with_key(REPLACE, key);
            out.value(value);
        }
        BatchOp::Expire { key, ttl_ms } => {
            op_with_key(if ttl_ms.is_some() { EXPIRE } else { PERSIST }, key);
            if let Some(ttl_ms) = ttl_ms {
                out.u64(*ttl_ms);
            }
        }
        BatchOp::DeleteRange { range, return_keys } => {
            out.bytes(&[DELETE_RANGE, u8::from(*return_keys)]);
            encode_range(range, out);
        }
    }
}

pub(super) fn decode(input: &mut Cursor) -> Result<BatchOp, DecodeError> {
    let op = input.u8()?;
    if op == DELETE_RANGE {
        let return_keys = input.bool()?;
        return Ok(BatchOp::DeleteRange { range: decode_range(input)?, return_keys });
    }
    let key = take_key(input)?;
    Ok(match op {
        PUT | PUT_WITH_TTL => {
            BatchOp::Put { key, value: take_value(input)?, ttl_ms: input.optional_u64(op == PUT_WITH_TTL)? }
        }
        DELETE => BatchOp::Delete { key },
        GET => BatchOp::Get { key },
        INCREMENT => BatchOp::Increment { key, by: input.u64()?.cast_signed() },
        APPEND => BatchOp::Append { key, value: take_value(input)? },
        REPLACE => BatchOp::Replace { key, value: take_value(input)? },
        EXPIRE | PERSIST => BatchOp::Expire { key, ttl_ms: input.optional_u64(op == EXPIRE)? },
        _ => return Err(DecodeError("unknown kind of operation")),
    })
}

impl Codec for BatchOp {
    fn put(&self, out: &mut Vec<u8>) {
        encode(self, &mut CommandWriter::new(Some(out)));
    }

    fn take(input: &mut Cursor, _: usize) -> Result<BatchOp, DecodeError> {
        decode(input)
    }

    fn encoded_len(&self) -> usize {
        let mut counter = CommandWriter::new(None);
        encode(self, &mut counter);
        counter.len()
    }
}

pub(super) fn validate(op: &BatchOp) -> Result<(), Error> {
    match op {
        BatchOp::Put { value, ttl_ms, .. } => {
            check_ttl(without_flag(*ttl_ms))?;
            check_value(value)
        }
        BatchOp::Append { value, .. } | BatchOp::Replace { value, .. } => check_value(value),
        BatchOp::Expire { ttl_ms, .. } => check_ttl(without_flag(*ttl_ms)),
        BatchOp::DeleteRange { range, .. } => range.check(),
        BatchOp::Delete { .. } | BatchOp::Get { .. } | BatchOp::Increment { .. } => Ok(()),
    }
}

/// Returns the size of an operation's keys and values, which the limit of a batch counts.
pub(crate) fn size(op: &BatchOp) -> usize {
    match op {
        BatchOp::Put { key, value, .. } | BatchOp::Append { key, value } | BatchOp::Replace { key, value } => {
            key.as_bytes().len() + value.len()
        }
        BatchOp::DeleteRange { range, .. } => range_len(range),
        BatchOp::Delete { key }
        | BatchOp::Get { key }
        | BatchOp::Increment { key, .. }
        | BatchOp::Expire { key, .. } => key.as_bytes().len(),
    }
}

/// Returns whether [`crate::wire::format::FORMAT_WITH_RANGES`] brought the operation.
pub(super) fn came_with_ranges(op: &BatchOp) -> bool {
    matches!(op, BatchOp::Replace { .. } | BatchOp::Expire { .. } | BatchOp::DeleteRange { .. })
}

/// A list of operations that is being applied.
pub(in crate::machine) struct RunningBatch<'a> {
    target: &'a TargetBucket<'a>,
    /// The version of all changes.
    pub(in crate::machine) version: Version,
    /// The size of all keys and values in the results so far.
    pub(in crate::machine) reply_bytes: usize,
    /// What the entry had added to histories before.
    pub(in crate::machine) recorded_bytes: u64,
    /// The size of the values that it has stored so far.
    stored_bytes: usize,
    /// The keys that it has appended to.
    appended: BTreeSet<Key>,
    pub(in crate::machine) reply_bytes_max: usize,
    /// What its further ranges may remove.
    removable: Removable,
}

/// A value that the next append of the same write replaces is only copied. So it counts for less.
const COPIES_PER_STORE: usize = 8;

impl RunningBatch<'_> {
    /// Counts bytes of a result. Returns an error if the reply becomes too large.
    pub(in crate::machine) fn add_reply_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.reply_bytes += bytes;
        if self.reply_bytes > self.reply_bytes_max {
            return Err(Error::invalid(format!("the batch reads more than {} bytes: split it", self.reply_bytes_max)));
        }
        Ok(())
    }
}

impl Applier<'_> {
    pub(in crate::machine) fn start_batch<'a>(&self, target: &'a TargetBucket<'a>) -> RunningBatch<'a> {
        let version = self.version_of(target).next();
        RunningBatch {
            target,
            version,
            reply_bytes: 0,
            recorded_bytes: self.recorder.bytes,
            stored_bytes: 0,
            appended: BTreeSet::new(),
            reply_bytes_max: if self.has_bounds() { REPLY_BYTES_MAX } else { small_limits::REPLY_BYTES_MAX },
            removable: self.removable_at_once(),
        }
    }

    /// Counts a value that a batch is about to store. Fails if the batch must not store it.
    pub(in crate::machine) fn check_room(&self, batch: &mut RunningBatch, value_bytes: usize) -> Result<(), Error> {
        batch.stored_bytes += value_bytes;
        self.check_stored(batch.stored_bytes)?;
        self.check_history_room(batch.target, batch.recorded_bytes)
    }

    /// Refuses operations that would write too many present values again, before they write any. A
    /// later refusal would have to take all these writes back.
    pub(in crate::machine) fn check_rewrites(&self, target: &TargetBucket, ops: &[BatchOp]) -> Result<(), Failure> {
        let rewritten = ops.iter().filter_map(|op| match op {
            BatchOp::Append { key, .. } => Some((key, COPIES_PER_STORE)),
            BatchOp::Expire { key, .. } => Some((key, 1)),
            _ => None,
        });
        if !self.has_bounds() || rewritten.clone().count() <= WRITE_STORED_BYTES_MAX / VALUE_BYTES_MAX {
            return Ok(());
        }
        let (mut bytes, mut sizes) = (0, BTreeMap::new());
        for (key, divisor_of_repeats) in rewritten {
            bytes += match sizes.get(key) {
                Some(size) => size / divisor_of_repeats,
                None => {
                    let size = self.existing(target, key)?.record.map_or(0, |record| record.value.len());
                    sizes.insert(key, size);
                    size
                }
            };
            self.check_stored(bytes)?;
        }
        Ok(())
    }

    fn check_stored(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= WRITE_STORED_BYTES_MAX || !self.has_bounds() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the write stores more than {} MiB, because an append or a new time to live stores the whole value again: \
             split it",
            WRITE_STORED_BYTES_MAX >> 20
        )))
    }

    pub(in crate::machine) fn apply_op(&mut self, batch: &mut RunningBatch, op: &BatchOp) -> Result<OpResult, Failure> {
        self.recorder.check_growth(batch.recorded_bytes)?;
        match op {
            BatchOp::Put { key, value, ttl_ms } => {
                let expiry_ms = self.expiry_ms(batch.target, without_flag(*ttl_ms));
                let is_blind = expiry_ms.is_none();
                let existing = if is_blind { StoredValue::default() } else { self.replaced(batch.target, key, false)? };
                let record = ValueRecord::plain(batch.version, expiry_ms, value.clone());
                let record = ValueRecord { has_client_ttl: Some(ttl_ms.is_some() && !carries_ttl(op)), ..record };
                self.check_room(batch, value.len())?;
                let store_key = batch.target.store_key(key);
                self.change(batch.target, store_key, existing.expiry_ms, NewValue::Put(&record), batch.version)?;
                Ok(affected(1))
            }
            BatchOp::Delete { key } => {
                let existing = self.replaced(batch.target, key, false)?;
                if existing.record.is_some() {
                    let store_key = batch.target.store_key(key);
                    self.change(batch.target, store_key, existing.expiry_ms, NewValue::Delete, batch.version)?;
                } else {
                    self.note_deletion(batch.target, Deleted::MissingKey(key.as_bytes()));
                }
                Ok(affected(u64::from(existing.record.is_some())))
            }
            BatchOp::Get { key } => {
                let entry = self.existing_plain(batch.target, key)?.record.map(|record| self.entry_of(key, record));
                with_entry(batch, 0, entry)
            }
            BatchOp::Increment { key, by } => self.increment(batch, key, *by),
            BatchOp::Append { key, value } => self.append(batch, key, value),
            BatchOp::Replace { key, value } => {
                let existing = self.replaced(batch.target, key, false)?;
                self.update(batch, key, &existing, value.clone())?;
                Ok(affected(1))
            }
            BatchOp::Expire { key, ttl_ms } => {
                let existing = self.existing(batch.target, key)?;
                let Some(record) = existing.record else { return Ok(affected(0)) };
                self.check_room(batch, record.value.len())?;
                let record = ValueRecord {
                    version: batch.version,
                    expiry_ms: self.expiry_without_default_ms(without_flag(*ttl_ms)),
                    has_client_ttl: Some(ttl_ms.is_some() && !carries_ttl(op)),
                    ..record
                };
                self.change(
                    batch.target,
                    batch.target.store_key(key),
                    existing.expiry_ms,
                    NewValue::Retimed(&record),
                    batch.version,
                )?;
                Ok(affected(1))
            }
            BatchOp::DeleteRange { range, return_keys } => self.delete_range_in_batch(batch, range, *return_keys),
        }
    }

    fn increment(&mut self, batch: &mut RunningBatch, key: &Key, by: i64) -> Result<OpResult, Failure> {
        let existing = self.existing_plain(batch.target, key)?;
        let sum =
            parse_number(existing.record.as_ref()).and_then(|number| number.checked_add(by).ok_or("is too large"));
        let sum = match sum {
            Ok(sum) => Bytes::from(sum.to_string()),
            Err(why) => return Err(cannot("increment", key, why).into()),
        };
        let record = self.update(batch, key, &existing, sum)?;
        let entry = self.entry_of(key, record);
        with_entry(batch, 1, Some(entry))
    }

    fn append(&mut self, batch: &mut RunningBatch, key: &Key, value: &Bytes) -> Result<OpResult, Failure> {
        let existing = self.existing_plain(batch.target, key)?;
        let present = existing.record.as_ref().map(|record| &record.value[..]).unwrap_or_default();
        let max = if self.has_bounds() { VALUE_BYTES_MAX } else { FORMER_VALUE_BYTES_MAX };
        if present.len() + value.len() > max {
            return Err(cannot("append to", key, &format!("would exceed the maximum size of {max} bytes")).into());
        }
        if !batch.appended.insert(key.clone()) {
            batch.stored_bytes = batch.stored_bytes.saturating_sub(present.len() - present.len() / COPIES_PER_STORE);
        }
        let joined = Bytes::from([present, value].concat());
        self.update(batch, key, &existing, joined)?;
        Ok(affected(1))
    }

    fn delete_range_in_batch(
        &mut self,
        batch: &mut RunningBatch,
        range: &KeyRange,
        return_keys: bool,
    ) -> Result<OpResult, Failure> {
        let found = self.find_range(batch.target, range, return_keys, batch.removable)?;
        if found.more {
            return Err(self.removable_at_once().exceeded().into());
        }
        if self.has_bounds() {
            batch.removable = batch.removable.without(&found);
        }
        let keys = if return_keys { found.live_keys() } else { Vec::new() };
        let affected = self.remove_found(batch.target, found, batch.version)?;
        batch.add_reply_bytes(keys.iter().map(Bytes::len).sum())?;
        Ok(OpResult { affected, entry: None, keys })
    }

    /// Stores another value. An existing key keeps its time to live and its lease, and a new key gets the bucket's
    /// default.
    fn update(
        &mut self,
        batch: &mut RunningBatch,
        key: &Key,
        existing: &StoredValue,
        value: Bytes,
    ) -> Result<ValueRecord, Failure> {
        self.check_room(batch, value.len())?;
        let expiry_ms = match &existing.record {
            Some(record) => record.expiry_ms,
            None => self.expiry_ms(batch.target, None),
        };
        let record = ValueRecord::plain(batch.version, expiry_ms, value);
        let keeps_lease = self.format >= corrections::UPDATE_KEEPS_LEASE;
        let new = if keeps_lease { NewValue::Updated(&record) } else { NewValue::Put(&record) };
        self.change(batch.target, batch.target.store_key(key), existing.expiry_ms, new, batch.version)?;
        Ok(record)
    }
}

fn affected(affected: u64) -> OpResult {
    OpResult { affected, ..OpResult::default() }
}

fn with_entry(batch: &mut RunningBatch, affected: u64, entry: Option<Entry>) -> Result<OpResult, Failure> {
    batch.add_reply_bytes(entry.as_ref().map_or(0, Entry::size))?;
    Ok(OpResult { affected, entry, keys: Vec::new() })
}

/// Reads a value as a decimal number, in the one form that [`BatchOp::Increment`] writes. A key
/// that does not exist counts as 0.
fn parse_number(existing: Option<&ValueRecord>) -> Result<i64, &'static str> {
    let Some(record) = existing else { return Ok(0) };
    let text = std::str::from_utf8(&record.value).map_err(|_| "is not a number")?;
    let number: i64 = text.parse().map_err(|error: ParseIntError| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "does not fit into 64 bits",
        _ => "is not a number",
    })?;
    if number.to_string() == text { Ok(number) } else { Err("is not a plain decimal number") }
}

fn cannot(what: &str, key: &Key, why: &str) -> Error {
    Error::invalid(format!("cannot {what} key {:?}: its value {why}", String::from_utf8_lossy(key.as_bytes())))
}
