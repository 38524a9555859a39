//! `RenameBucket`: gives a bucket another name in its group.

use drey_types::Version;
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::Reply;

use crate::applier::{Applier, Outcome};
use crate::buckets::Renaming;
use crate::feed::RecentKind;

impl Applier<'_> {
    pub(crate) fn rename_bucket(
        &mut self,
        name: &BucketName,
        to: &BucketName,
        created_version: Version,
        replace: bool,
    ) -> Outcome {
        let group = self.machine.group;
        if !self.machine.owns(to) {
            return Err(Error::invalid(format!("bucket {:?} does not belong to group {group}", to.as_str())).into());
        }
        let replaced = self.machine.buckets.records.get(to).copied();
        if let Some(renamed) =
            replaced.filter(|bucket| [bucket.created_version, bucket.data_version()].contains(&created_version))
        {
            return Ok(Reply::Created { bucket: renamed.describe(to, group), created: false });
        }
        let bucket = *self.machine.bucket(name)?;
        // A bucket that was emptied since lacks keys that the caller has written.
        if bucket.created_version != created_version || bucket.data_version() != created_version {
            return Err(Error::BucketNotFound(name.to_string()).into());
        }
        if self.machine.buckets.histories.get(name).is_some_and(|history| history.replaying.is_some()) {
            return Err(Error::invalid("the history cannot be restored: it has no end").into());
        }
        if self.machine.is_protected(to) {
            return Err(Error::protected(to).into());
        }
        let is_default = *to == BucketName::DEFAULT;
        let has_only_keys =
            !self.machine.buckets.histories.contains_key(to) && !self.machine.buckets.with_functions.contains(to);
        if let Some(replaced) = replaced
            && !replace
            && !(is_default && has_only_keys && self.is_empty(replaced.data_version())?)
        {
            return Err(Error::BucketExists(to.to_string()).into());
        }
        let version = self.take_version();
        self.rename_aspects(&Renaming { from: name, to, replaced, is_replacement: replace, version })?;
        if let Some(replaced) = replaced.filter(|_| !is_on(Mutation::ReplacedBucketStays)) {
            self.note_ending(to, replaced.data_version());
            self.leave_to_purge(replaced.data_version());
        }
        self.note_ending(name, created_version);
        self.machine.count_bounded_buckets();
        self.note_bucket_change(name, RecentKind::Drop, version);
        // The changes of the new keys are known under the old name. So watchers learn that changes
        // are missing.
        self.note_bucket_change(to, RecentKind::Drop, version);
        self.machine.recent_changes.forget(to, version);
        Ok(Reply::Created { bucket: self.machine.bucket(to)?.describe(to, group), created: true })
    }
}
