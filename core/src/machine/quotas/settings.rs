//! Changes the maximum size, the default time to live and the eviction policy of a bucket.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{Codec, codec};
use crate::machine::Catalog;
use crate::machine::applier::{Applier, Outcome};
use crate::machine::state::Machine;
use crate::name::BucketName;
use crate::operation::{Entry, Reply};

/// New settings of a bucket. None keeps a setting, and `Some(None)` removes a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LimitsChange {
    /// The time to live of keys that are written without one. Existing keys keep theirs.
    pub default_ttl_ms: Option<Option<u64>>,
    /// The maximum size. It can be below the present size.
    pub max_bytes: Option<Option<u64>>,
    /// See [`Policy::evicts`].
    pub evicts: Option<bool>,
    /// Sets [`Policy::had_default_ttl`], for a restore.
    pub had_default_ttl: bool,
}

/// The record that a bucket gets with the first change of its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Policy {
    /// Whether the bucket makes room at its maximum size, by evicting the keys that expire soonest.
    pub evicts: bool,
    /// Whether any key may have got its time to live from the bucket.
    pub had_default_ttl: bool,
    /// The number of keys that were evicted.
    pub evicted_keys: u64,
    /// Counts the evictions and the changes of settings. An eviction is valid only for one such number.
    pub(in crate::machine) step: u64,
    /// The entry of the expiry index at which the next eviction continues a long search.
    pub(super) resume_ms: u64,
    pub(super) resume_key: Bytes,
}

pub(in crate::machine) type Policies = BTreeMap<BucketName, Policy>;

codec! { struct LimitsChange { default_ttl_ms, max_bytes, evicts, had_default_ttl } }
codec! { struct Policy { evicts, had_default_ttl, evicted_keys, step, resume_ms, resume_key } }

impl Policy {
    /// Reads the value of an entry in the reply to [`ReadOp::Policies`](crate::operation::ReadOp::Policies).
    pub fn decode(value: Bytes) -> Option<Policy> {
        Policy::from_bytes(value).ok()
    }

    /// Returns the policy without the key at which an eviction continues, which not every reader may see.
    pub(in crate::machine) fn shown(&self) -> Policy {
        Policy { resume_key: Bytes::new(), ..*self }
    }

    /// Returns the change that gives a restored bucket this policy and these limits.
    pub fn with_limits(&self, default_ttl_ms: Option<u64>, max_bytes: Option<u64>) -> LimitsChange {
        LimitsChange {
            default_ttl_ms: Some(default_ttl_ms),
            max_bytes: Some(max_bytes),
            evicts: Some(self.evicts),
            had_default_ttl: self.had_default_ttl,
        }
    }
}

impl LimitsChange {
    /// Takes the numbers as the APIs have them: 0 removes a limit.
    pub fn new(default_ttl_ms: Option<u64>, max_bytes: Option<u64>, evicts: Option<bool>) -> LimitsChange {
        let limit = |number: u64| (number > 0).then_some(number);
        LimitsChange {
            default_ttl_ms: default_ttl_ms.map(limit),
            max_bytes: max_bytes.map(limit),
            evicts,
            had_default_ttl: false,
        }
    }
}

impl fmt::Display for LimitsChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, change) in [("default_ttl_ms", self.default_ttl_ms), ("max_bytes", self.max_bytes)] {
            match change {
                Some(Some(number)) => write!(f, " {name}={number}")?,
                Some(None) => write!(f, " {name}=none")?,
                None => {}
            }
        }
        self.evicts.map_or(Ok(()), |evicts| write!(f, " evicts={evicts}"))
    }
}

impl Machine {
    pub fn policy(&self, name: &BucketName) -> Option<&Policy> {
        self.buckets.policies.get(name)
    }
}

impl Catalog {
    pub(crate) fn list_policies(&self) -> Reply {
        let entry = |(name, policy): (&BucketName, &Policy)| {
            Some(Entry::plain(name.as_bytes().clone(), policy.shown().to_bytes(), self.version, None))
        };
        Reply::Entries(self.buckets.policies.iter().map(entry).collect())
    }
}

impl Applier<'_> {
    pub(in crate::machine) fn set_limits(&mut self, name: &BucketName, change: &LimitsChange) -> Outcome {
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
    pub(in crate::machine) fn put_policy(&mut self, name: &BucketName, policy: Option<Policy>) -> Option<Policy> {
        policy.as_ref().or(self.machine.policy(name))?;
        self.put_record(self.machine.generation().policy(name), policy.as_ref().map(Codec::to_bytes));
        let policies = Arc::make_mut(&mut self.machine.buckets.policies);
        match policy {
            Some(policy) => policies.insert(name.unshared(), policy),
            None => policies.remove(name),
        }
    }
}
