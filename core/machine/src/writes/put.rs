//! `Put`: sets a key.

use bytes::Bytes;
use drey_types::name::{BucketName, Key};
use drey_types::operation::{Condition, Reply};

use crate::applier::{Applier, NewValue, Outcome, StoredValue};
use crate::record::ValueRecord;
use crate::writes::condition;

impl Applier<'_> {
    pub(super) fn put(
        &mut self,
        bucket: &BucketName,
        (key, value, ttl_ms): (&Key, &Bytes, Option<u64>),
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let expiry_ms = self.expiry_ms(&target, ttl_ms);
        let is_blind = condition.is_none() && !return_previous && expiry_ms.is_none();
        let needs_value = return_previous || condition::needs_value(condition);
        let existing = if is_blind { StoredValue::default() } else { self.replaced(&target, key, needs_value)? };
        let applied = condition::holds(condition, existing.record.as_ref());
        let version = if applied {
            self.check_history_room(&target, self.recorder.bytes)?;
            let version = self.version_of(&target).next();
            let record = ValueRecord {
                has_client_ttl: Some(ttl_ms.is_some()),
                ..ValueRecord::plain(version, expiry_ms, value.clone())
            };
            self.change(&target, target.store_key(key), existing.expiry_ms, NewValue::Put(&record), version)?;
            version
        } else {
            existing.record.as_ref().map(|record| record.version).unwrap_or_default()
        };
        let previous = existing.record.filter(|_| return_previous).map(|record| self.entry_of(key, record));
        Ok(Reply::Put { applied, version, previous })
    }
}
