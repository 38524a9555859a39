//! Decides whose sessions or idempotency keys make room when a group has too many.
//!
//! The owner that has most loses, and of its buckets the one that has most. So an identity gains
//! nothing by spreading its writes over buckets. If all have little, their age alone decides: a
//! busy bucket must not shrink to the size of a thousand idle ones.

use std::collections::BTreeMap;

use drey_types::codec::codec;
use drey_types::name::BucketName;
use drey_types::operation::Owner;
use xxhash_rust::xxh3::xxh3_64;

use crate::state::Machine;

/// An owner or a bucket has little if it has at most this part of a limit.
const LITTLE_PART: usize = 32;

/// Whom a session or an idempotency key counts for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tenant {
    /// The number of an [`Owner`]. 0: a node itself, or a client that may write to all buckets.
    owner: u64,
    /// A hash of the bucket's name. 0 for all buckets that do not exist.
    bucket: u64,
}

codec! { struct Tenant { owner, bucket } }

impl Machine {
    pub(crate) fn tenant(&self, owner: Option<Owner>, bucket: &BucketName) -> Tenant {
        let bucket = if self.buckets.records.contains_key(bucket) { xxh3_64(bucket.as_bytes()) } else { 0 };
        Tenant { owner: owner.map_or(0, Owner::number), bucket }
    }
}

/// The tenants that must make room. None stands for all owners, or all buckets.
#[derive(Clone, Copy, Default)]
pub(super) struct Losers {
    owner: Option<u64>,
    bucket: Option<u64>,
}

impl Losers {
    pub(super) fn include(self, tenant: Tenant) -> bool {
        self.owner.is_none_or(|owner| owner == tenant.owner) && self.bucket.is_none_or(|bucket| bucket == tenant.bucket)
    }
}

/// How much each tenant has of something that is limited: of a number of items, or of their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Shares {
    total: usize,
    by_owner: BTreeMap<u64, usize>,
    by_tenant: BTreeMap<Tenant, usize>,
}

impl Shares {
    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn add(&mut self, tenant: Tenant, amount: usize) {
        if amount > 0 {
            self.total += amount;
            *self.by_owner.entry(tenant.owner).or_default() += amount;
            *self.by_tenant.entry(tenant).or_default() += amount;
        }
    }

    pub(super) fn remove(&mut self, tenant: Tenant, amount: usize) {
        if amount > 0 {
            self.total -= amount;
            subtract(&mut self.by_owner, tenant.owner, amount);
            subtract(&mut self.by_tenant, tenant, amount);
        }
    }

    /// Returns who must make room if the total exceeds `limit`.
    pub(super) fn losers(&self, limit: usize) -> Losers {
        let little = limit / LITTLE_PART;
        let Some(owner) = largest(self.by_owner.iter(), little) else { return Losers::default() };
        let buckets = self.by_tenant.range(Tenant { owner, bucket: 0 }..=Tenant { owner, bucket: u64::MAX });
        Losers { owner: Some(owner), bucket: largest(buckets, little).map(|tenant| tenant.bucket) }
    }
}

/// Returns the key with the largest amount, if that is more than `little`.
fn largest<'a, K: Copy + 'a>(amounts: impl Iterator<Item = (&'a K, &'a usize)>, little: usize) -> Option<K> {
    let (key, amount) = amounts.max_by_key(|(_, amount)| **amount)?;
    (*amount > little).then_some(*key)
}

fn subtract<K: Ord>(amounts: &mut BTreeMap<K, usize>, key: K, amount: usize) {
    let left = amounts.get_mut(&key).expect("the amount was added");
    *left -= amount;
    if *left == 0 {
        amounts.remove(&key);
    }
}
