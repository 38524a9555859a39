//! The effect of each operation of a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{IntErrorKind, ParseIntError};

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::limits::{FORMER_VALUE_BYTES_MAX, REPLY_BYTES_MAX, VALUE_BYTES_MAX, WRITE_STORED_BYTES_MAX};
use drey_types::name::{Key, KeyRange};
use drey_types::operation::ttl_flags::{carries_ttl, without_flag};
use drey_types::operation::{BatchOp, Entry, OpResult};
use drey_types::small_limits;

use crate::applier::{Applier, NewValue, StoredValue, TargetBucket};
use crate::deletions::Deleted;
use crate::record::ValueRecord;
use crate::writes::delete_range::Removable;

/// A list of operations that is being applied.
pub(crate) struct RunningBatch<'a> {
    target: &'a TargetBucket<'a>,
    /// The version of all changes.
    pub(crate) version: Version,
    /// The size of all keys and values in the results so far.
    pub(crate) reply_bytes: usize,
    /// What the entry had added to histories before.
    pub(crate) recorded_bytes: u64,
    /// The size of the values that it has stored so far.
    stored_bytes: usize,
    /// The keys that it has appended to.
    appended: BTreeSet<Key>,
    pub(crate) reply_bytes_max: usize,
    /// What its further ranges may remove.
    removable: Removable,
}

/// A value that the next append of the same write replaces is only copied. So it counts for less.
const COPIES_PER_STORE: usize = 8;

impl RunningBatch<'_> {
    /// Counts bytes of a result. Returns an error if the reply becomes too large.
    pub(crate) fn add_reply_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.reply_bytes += bytes;
        if self.reply_bytes > self.reply_bytes_max {
            return Err(Error::invalid(format!("the batch reads more than {} bytes: split it", self.reply_bytes_max)));
        }
        Ok(())
    }
}

impl Applier<'_> {
    pub(crate) fn start_batch<'a>(&self, target: &'a TargetBucket<'a>) -> RunningBatch<'a> {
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
    pub(crate) fn check_room(&self, batch: &mut RunningBatch, value_bytes: usize) -> Result<(), Error> {
        batch.stored_bytes += value_bytes;
        self.check_stored(batch.stored_bytes)?;
        self.check_history_room(batch.target, batch.recorded_bytes)
    }

    /// Refuses operations that would write too many present values again, before they write any. A
    /// later refusal would have to take all these writes back.
    pub(crate) fn check_rewrites(&self, target: &TargetBucket, ops: &[BatchOp]) -> Result<(), Failure> {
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

    pub(crate) fn apply_op(&mut self, batch: &mut RunningBatch, op: &BatchOp) -> Result<OpResult, Failure> {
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
