//! Changes the maximum size, the default time to live and the eviction policy of a bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use drey_types::codec::Codec;
use drey_types::name::BucketName;
use drey_types::operation::policy::{LimitsChange, Policy};
use drey_types::operation::{Entry, Reply};

use crate::Catalog;
use crate::applier::{Applier, Outcome};
use crate::state::Machine;

pub(crate) type Policies = BTreeMap<BucketName, Policy>;

impl Machine {
    pub fn policy(&self, name: &BucketName) -> Option<&Policy> {
        self.buckets.policies.get(name)
    }
}

impl Catalog {
    pub fn list_policies(&self) -> Reply {
        let entry = |(name, policy): (&BucketName, &Policy)| {
            Some(Entry::plain(name.as_bytes().clone(), policy.shown().to_bytes(), self.version, None))
        };
        Reply::Entries(self.buckets.policies.iter().map(entry).collect())
    }
}

impl Applier<'_> {
    pub(crate) fn set_limits(&mut self, name: &BucketName, change: &LimitsChange) -> Outcome {
        let mut bucket = *self.machine.bucket(name)?;
        // An import fills this copy, which then replaces the bucket together with its limits.
        if let Some(copy) = self.machine.staged_copy_of(name) {
            self.set_limits(&copy, change)?;
        }
        let mut policy = self.machine.policy(name).cloned().unwrap_or_default();
        policy.had_default_ttl |=
            change.had_default_ttl || bucket.default_ttl_ms.or(change.default_ttl_ms.flatten()).is_some();
        policy.evicts = change.evicts.unwrap_or(policy.evicts);
        policy.step = policy.step.wrapping_add(1);
        bucket.default_ttl_ms = change.default_ttl_ms.unwrap_or(bucket.default_ttl_ms);
        bucket.max_bytes = change.max_bytes.unwrap_or(bucket.max_bytes);
        self.put_bucket(name, bucket);
        self.put_policy(name, Some(policy));
        self.machine.count_bounded_buckets();
        self.machine.sizes.renew_reserve(bucket.data_version());
        Ok(Reply::Created { bucket: bucket.describe(name, self.machine.group), created: false })
    }

    /// Returns the former policy.
    pub(crate) fn put_policy(&mut self, name: &BucketName, policy: Option<Policy>) -> Option<Policy> {
        policy.as_ref().or(self.machine.policy(name))?;
        self.put_record(self.machine.generation().policy(name), policy.as_ref().map(Codec::to_bytes));
        let policies = Arc::make_mut(&mut self.machine.buckets.policies);
        match policy {
            Some(policy) => policies.insert(name.unshared(), policy),
            None => policies.remove(name),
        }
    }
}
