//! `CreateBucket` and `DropBucket`.

use drey_types::Version;
use drey_types::error::Error;
use drey_types::format::corrections;
use drey_types::limits::BUCKETS_PER_GROUP_MAX;
use drey_types::name::BucketName;
use drey_types::operation::Reply;

use crate::applier::{Applier, Outcome};
use crate::feed::RecentKind;
use crate::record::Bucket;

impl Applier<'_> {
    pub(crate) fn create_bucket(
        &mut self,
        name: &BucketName,
        default_ttl_ms: Option<u64>,
        max_bytes: Option<u64>,
        if_not_exists: bool,
        created_ms: u64,
    ) -> Outcome {
        let group = self.machine.group;
        if let Some(existing) = self.machine.buckets.records.get(name) {
            if !if_not_exists {
                return Err(Error::BucketExists(name.to_string()).into());
            }
            return Ok(Reply::Created { bucket: existing.describe(name, group), created: false });
        }
        if !self.machine.owns(name) {
            return Err(Error::invalid(format!("bucket {:?} does not belong to group {group}", name.as_str())).into());
        }
        if self.machine.buckets.records.len() >= BUCKETS_PER_GROUP_MAX {
            let message = format!("group {group} has {BUCKETS_PER_GROUP_MAX} buckets, the maximum");
            return Err(Error::QuotaExceeded(message).into());
        }
        let created_version = self.take_version();
        let bucket = Bucket { created_version, created_ms, default_ttl_ms, max_bytes, emptied_version: None };
        self.machine.sizes.add_empty(&bucket);
        self.put_bucket(name, bucket);
        Ok(Reply::Created { bucket: bucket.describe(name, group), created: true })
    }

    pub(crate) fn drop_bucket(&mut self, name: &BucketName, created_version: Option<Version>) -> Outcome {
        if *name == BucketName::DEFAULT {
            return Err(Error::invalid("the bucket \"default\" cannot be dropped").into());
        }
        let Some(bucket) = self.machine.buckets.records.get(name) else {
            return Ok(Reply::Dropped { existed: false });
        };
        if created_version.is_some_and(|version| version != bucket.created_version) {
            return Ok(Reply::Dropped { existed: false });
        }
        self.drop_aspects(name)?;
        if self.format >= corrections::DROPPED_NAMES_ARE_REMEMBERED {
            self.remember_former_keyspace(name);
        }
        let version = self.take_version();
        self.note_bucket_change(name, RecentKind::Drop, version);
        Ok(Reply::Dropped { existed: true })
    }
}
