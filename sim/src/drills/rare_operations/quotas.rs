//! A bucket gets a maximum size below its size, and then evicts keys.

use drey_core::collection::Kind;
use drey_core::internal::{self, LimitsChange, Policy};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, ExtendedRead, Reply, Write};

use super::collections::{load, part};
use crate::drills::client::{DrillClient, Stop, ensure, key, put};

const HOUR_MS: u64 = 3_600_000;
const PAGE_BYTES: usize = 300;
const EVICTED_WITHIN_MS: u64 = 10_000;

pub(super) fn quotas(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(Some(HOUR_MS), None)?;
    client.apply([put("kept", "1")])?;
    evict(client)?;

    load(client, vec![part("kept", Kind::Hash, &[&format!("field 1 {HOUR_MS}")])])?;
    evict(client)?;

    client.succeeds(client.write(Write::DropBucket { created_version: None }))?;
    client.create(None, None)?;
    client.apply([BatchOp::Put { key: key("kept"), value: "1".into(), ttl_ms: Some(HOUR_MS) }])?;
    client.apply([put("kept", "1")])?;
    evict(client)
}

/// The key `kept` must stay, because only its bucket, its field or its former value has a TTL.
fn evict(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let page = |hours: u64| BatchOp::Put {
        key: key(format!("page/{}", 9 - hours)),
        value: vec![0; PAGE_BYTES].into(),
        ttl_ms: Some(hours * HOUR_MS),
    };
    client.apply((2..9).map(page))?;
    let change = LimitsChange::new(Some(0), Some(5 * PAGE_BYTES as u64 / 2), Some(true));
    client.succeeds(client.write(internal::Write::SetLimits(change).into()))?;
    let until_ms = client.world.now_ms() + EVICTED_WITHIN_MS;
    while client.list(KeyRange::default())?.len() > 3 && client.world.now_ms() < until_ms {}
    let left = client.list(KeyRange::default())?;
    let are_right = left.iter().map(|entry| &entry.key).eq(["kept", "page/1", "page/2"]);
    ensure("an eviction takes as few keys as it must, and those that expire soonest", are_right, left)?;
    let listed = client.succeeds(client.read(ExtendedRead::Policies.of(client.bucket.clone())))?;
    let entries = if let Reply::Entries(entries) = &listed { &entries[..] } else { &[] };
    let own = entries.iter().flatten().find(|entry| entry.key == client.bucket.as_bytes());
    let evicted_keys = own.and_then(|entry| Policy::decode(entry.value.clone())).map(|policy| policy.evicted_keys);
    ensure("a group counts the evicted keys of each bucket", evicted_keys == Some(5), listed)
}
