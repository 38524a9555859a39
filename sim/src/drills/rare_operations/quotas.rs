//! A bucket gets a maximum size below its size, and then evicts keys.

use drey_core::collection::Kind;
use drey_core::name::KeyRange;
use drey_core::operation::policy::{LimitsChange, Policy};
use drey_core::operation::{BatchOp, ReadOp, Reply, Write};

use super::collections::{load, part};
use crate::drills::client::{DrillClient, Stop, ensure, has_code, key, put};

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
    evict(client)?;
    nearly_full(client)
}

/// The waiters of a lock must leave the last room in a bucket to its holder.
fn nearly_full(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, Some(10_000))?;
    client.extended(Write::Protect { is_protected: true })?;
    for read in [ReadOp::Growing { bucket: client.bucket.clone() }, ReadOp::Protected { bucket: client.bucket.clone() }]
    {
        let listed = client.succeeds(client.read(read))?;
        let is_listed = matches!(&listed, Reply::Buckets(found) if found.iter().any(|it| it.name == client.bucket));
        ensure("a group lists its bounded and its protected buckets", is_listed, listed)?;
    }
    let read = ReadOp::States { bucket: client.bucket.clone(), is_of_group: false };
    let reply = client.succeeds(client.read(read))?;
    let is_described = matches!(&reply, drey_core::operation::Reply::States(states)
        if matches!(&states[..], [state] if state.is_protected && state.info.max_bytes == Some(10_000)));
    ensure("one read describes all aspects of a bucket", is_described, reply)?;
    client.apply([put("filling", vec![0; 9_800])])?;
    let place = client.batch([put(format!("lock\0waiter/{:037}", 0), "")]);
    let until_ms = client.world.now_ms() + EVICTED_WITHIN_MS;
    while !has_code(&client.request(place.clone())?, "quota_exceeded") {
        ensure("a nearly full bucket refuses the waiters of a lock", client.world.now_ms() < until_ms, &place)?;
    }
    client.apply([put("lock", "holder")]).map(drop)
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
    client.succeeds(client.write(Write::SetLimits(change)))?;
    let until_ms = client.world.now_ms() + EVICTED_WITHIN_MS;
    while client.list(KeyRange::default())?.len() > 3 && client.world.now_ms() < until_ms {}
    let left = client.list(KeyRange::default())?;
    let are_right = left.iter().map(|entry| &entry.key).eq(["kept", "page/1", "page/2"]);
    ensure("an eviction takes as few keys as it must, and those that expire soonest", are_right, left)?;
    let listed = client.succeeds(client.read(ReadOp::Policies { bucket: client.bucket.clone() }))?;
    let entries = if let Reply::Entries(entries) = &listed { &entries[..] } else { &[] };
    let own = entries.iter().flatten().find(|entry| entry.key == client.bucket.as_bytes());
    let evicted_keys = own.and_then(|entry| Policy::decode(entry.value.clone())).map(|policy| policy.evicted_keys);
    ensure("a group counts the evicted keys of each bucket", evicted_keys == Some(5), listed)
}
