//! `Expire`: sets or removes the time to live of a key that exists.

use drey_types::name::{BucketName, Key};
use drey_types::operation::{Condition, Reply};

use crate::applier::{Applier, NewValue, Outcome};
use crate::record::ValueRecord;
use crate::writes::condition;

impl Applier<'_> {
    pub(super) fn expire(
        &mut self,
        bucket: &BucketName,
        key: &Key,
        ttl_ms: Option<u64>,
        condition: Option<&Condition>,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let existing = self.existing(&target, key)?;
        let existed = existing.record.is_some();
        let applied = condition::holds(condition, existing.record.as_ref());
        if let Some(record) = existing.record.filter(|_| applied) {
            self.check_history_room(&target, self.recorder.bytes)?;
            let version = self.version_of(&target).next();
            // Without a time to live, the key stays: the bucket's default does not apply.
            let record = ValueRecord {
                version,
                expiry_ms: self.expiry_without_default_ms(ttl_ms),
                has_client_ttl: Some(ttl_ms.is_some()),
                ..record
            };
            self.change(&target, target.store_key(key), existing.expiry_ms, NewValue::Retimed(&record), version)?;
        }
        Ok(Reply::Expire { applied, existed, version: self.version_of(&target) })
    }
}
