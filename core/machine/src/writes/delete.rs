//! `Delete`: removes a key.

use drey_types::name::{BucketName, Key};
use drey_types::operation::{Condition, Reply};

use crate::applier::{Applier, NewValue, Outcome};
use crate::deletions::Deleted;
use crate::writes::condition;

impl Applier<'_> {
    pub(super) fn delete(
        &mut self,
        bucket: &BucketName,
        key: &Key,
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Outcome {
        let target = self.target(bucket)?;
        let existing = self.replaced(&target, key, return_previous || condition::needs_value(condition))?;
        let existed = existing.record.is_some();
        let applied = condition::holds(condition, existing.record.as_ref());
        if applied && existed {
            self.change(
                &target,
                target.store_key(key),
                existing.expiry_ms,
                NewValue::Delete,
                self.version_of(&target).next(),
            )?;
        } else if applied {
            self.note_deletion(&target, Deleted::MissingKey(key.as_bytes()));
        }
        let version = self.version_of(&target);
        let previous = existing.record.filter(|_| return_previous).map(|record| self.entry_of(key, record));
        Ok(Reply::Delete { applied, existed, version, previous })
    }
}
