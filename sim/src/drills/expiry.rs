//! Drills in which much expires.

use bytes::Bytes;
use drey_core::limits::{EXPIRED_PER_STAMP, IDEMPOTENCY_KEY_MS_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, ReadOp, Reply, Write};

use super::cached_replies::keyed;
use super::client::{DrillClient, Stop, all_served, broken, ensure, key, prefix, put};
use crate::world::TICK_MS;

/// The number of keys that expire at once. They need several entries to be removed.
const KEYS: usize = 8 * EXPIRED_PER_STAMP - 1;
const TTL_MS: u64 = 1_500;
/// How long before and after their end the keys are read.
const AROUND_MS: u64 = 200;
const HOUR_MS: u64 = 3_600_000;

/// The keys of one batch expire at the same moment, although the store removes them in steps.
pub(super) fn many_expiries(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let timed = |number| BatchOp::Put { key: key(format!("k{number}")), value: Bytes::new(), ttl_ms: Some(TTL_MS) };
    let sent_ms = client.world.now_ms();
    client.apply((0..KEYS).map(timed).chain([put("stays", "1")]))?;
    let counted = client.describe()?.keys_estimate as usize;
    ensure("no key expires early", counted == KEYS + 1 || client.world.now_ms() >= sent_ms + TTL_MS, counted)?;
    client.world.run_until(|world| world.now_ms() >= sent_ms + TTL_MS - AROUND_MS)?;

    // These are the keys that are removed last.
    let last = || prefix("k99");
    let last_keys = (0..KEYS).filter(|number| number.to_string().starts_with("99")).count();
    let describe = client.local_read(ReadOp::DescribeBucket { bucket: client.bucket.clone() });
    let scan = client.local_read(client.scan(last(), true));
    let delete = client.write(Write::DeleteRange { range: last(), return_keys: true, in_steps: false });
    while client.world.now_ms() < sent_ms + TTL_MS + AROUND_MS {
        // Concurrent reads have no order, so the scan waits for the count.
        let mut pair = Vec::new();
        for read in [&describe, &scan] {
            let sent = client.send([read.clone()]);
            pair.extend(client.receive(&sent)?);
        }
        let [Ok(Reply::Buckets(buckets)), Ok(Reply::Page(page))] = &pair[..] else {
            return Err(broken("local reads are answered", pair));
        };
        // The keys may arrive or expire between the count and the scan.
        let seen = (buckets[0].keys_estimate as usize, page.entries.len());
        let is_all_or_none = match seen {
            (1, scanned) => scanned == 0,
            (counted, scanned) => [0, KEYS + 1].contains(&counted) && [0, last_keys].contains(&scanned),
        };
        ensure("keys expire together", is_all_or_none, seen)?;
    }

    client.world.run_for(TTL_MS)?;
    let left = client.list(KeyRange::default())?.len();
    ensure("the keys have expired", left == 1, left)?;

    // The deletion is in the entry whose stamp ends the keys, or soon after it.
    let moment = |number| BatchOp::Put { key: key(format!("k{number}")), value: Bytes::new(), ttl_ms: Some(1) };
    let ids = client.send([client.batch((0..KEYS).map(moment))]);
    client.world.run_for(2 * TICK_MS)?;
    let deleted = client.succeeds(delete)?;
    let is_all_or_none = matches!(&deleted, Reply::DeleteRange { deleted: Some(deleted), keys, .. }
        if *deleted as usize == keys.len() && [0, last_keys].contains(&keys.len()));
    ensure("a deletion counts no expired keys", is_all_or_none, deleted)?;
    all_served(&client.receive(&ids)?)?;

    // Once the first key is gone, the last one is hidden, although it is still stored.
    client.apply((0..KEYS).map(moment))?;
    let until_ms = client.world.now_ms() + TTL_MS;
    let both = ReadOp::get_many(client.bucket.clone(), vec![key("k0"), key("k999")]);
    loop {
        match client.succeeds(client.read(both.clone()))? {
            Reply::Entries(found) if found.iter().all(Option::is_none) => return Ok(()),
            Reply::Entries(found) if found.iter().all(Option::is_some) && client.world.now_ms() < until_ms => {}
            reply => return Err(broken("keys expire together for gets", reply)),
        }
    }
}

/// Times to live and idempotency keys end while all nodes are without power.
pub(super) fn next_day(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.world.correct_wall_clocks();
    client.create(None, None)?;
    let away_ms = IDEMPOTENCY_KEY_MS_MAX + HOUR_MS;
    let timed = |name, ttl_ms| BatchOp::Put { key: key(name), value: Bytes::new(), ttl_ms: Some(ttl_ms) };
    client.apply([timed("ends", away_ms - HOUR_MS), timed("stays", away_ms + HOUR_MS)])?;
    let count = keyed(client.batch([BatchOp::Increment { key: key("count"), by: 1 }]), "count", "once a day");
    for _ in 0..2 {
        client.succeeds(count.clone())?;
    }

    let hosts = client.world.member_hosts();
    client.world.stop(&hosts);
    client.world.advance_wall_clocks(away_ms);
    client.world.start(&hosts);
    client.world.run_for(TICK_MS)?;
    client.world.stop_disturbances();

    let names: Vec<Bytes> = client.list(KeyRange::default())?.into_iter().map(|entry| entry.key).collect();
    ensure("time passes without power", names == ["count", "stays"], names)?;
    client.succeeds(count)?;
    match client.get("count")? {
        Some(count) if count == "2" => Ok(()),
        count => Err(broken("an idempotency key is known for a day", count)),
    }
}
