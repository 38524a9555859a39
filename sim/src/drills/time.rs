//! Drills in which much expires.

use bytes::Bytes;
use drey_core::limits::{EXPIRED_PER_STAMP, IDEMPOTENCY_KEY_MS_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, ReadOp, Reply, Write};

use super::driller::{Driller, Stop, all_served, broken, ensure, key, prefix, put};
use super::replies::keyed;
use crate::world::TICK_MS;

/// The number of keys that expire at once. They need several entries to be removed.
const KEYS: usize = 8 * EXPIRED_PER_STAMP - 1;
const TTL_MS: u64 = 1_500;
/// How long before and after their end the keys are read.
const AROUND_MS: u64 = 200;
const HOUR_MS: u64 = 3_600_000;

/// The keys of one batch expire at the same moment, although the store removes them in steps.
pub(super) fn many_expiries(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    let timed = |number| BatchOp::Put { key: key(format!("k{number}")), value: Bytes::new(), ttl_ms: Some(TTL_MS) };
    let sent_ms = driller.world.now_ms();
    driller.apply((0..KEYS).map(timed).chain([put("stays", "1")]))?;
    let counted = driller.describe()?.keys_estimate as usize;
    ensure("no key expires early", counted == KEYS + 1 || driller.world.now_ms() >= sent_ms + TTL_MS, counted)?;
    driller.world.run_until(|world| world.now_ms() >= sent_ms + TTL_MS - AROUND_MS)?;

    // These are the keys that are removed last.
    let last = || prefix("k99");
    let last_keys = (0..KEYS).filter(|number| number.to_string().starts_with("99")).count();
    let describe = driller.local_read(ReadOp::DescribeBucket { bucket: driller.bucket.clone() });
    let scan = driller.local_read(driller.scan(last(), true));
    let delete = driller.write(Write::DeleteRange { range: last(), return_keys: true, in_steps: false });
    let mut reads = Vec::new();
    for _ in 0..AROUND_MS / TICK_MS {
        reads.extend(driller.send([describe.clone(), scan.clone()]));
        driller.world.run_for(2 * TICK_MS)?;
    }
    for pair in driller.receive(&reads)?.chunks(2) {
        let [Ok(Reply::Buckets(buckets)), Ok(Reply::Page(page))] = pair else {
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

    driller.world.run_for(TTL_MS)?;
    let left = driller.list(KeyRange::default())?.len();
    ensure("the keys have expired", left == 1, left)?;

    // The deletion is in the entry whose stamp ends the keys, or soon after it.
    let moment = |number| BatchOp::Put { key: key(format!("k{number}")), value: Bytes::new(), ttl_ms: Some(1) };
    let ids = driller.send([driller.batch((0..KEYS).map(moment))]);
    driller.world.run_for(2 * TICK_MS)?;
    let deleted = driller.succeeds(delete)?;
    let is_all_or_none = matches!(&deleted, Reply::DeleteRange { deleted: Some(deleted), keys, .. }
        if *deleted as usize == keys.len() && [0, last_keys].contains(&keys.len()));
    ensure("a deletion counts no expired keys", is_all_or_none, deleted)?;
    all_served(&driller.receive(&ids)?)
}

/// Times to live and idempotency keys end while all nodes are without power.
pub(super) fn next_day(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.world.correct_wall_clocks();
    driller.create(None, None)?;
    let away_ms = IDEMPOTENCY_KEY_MS_MAX + HOUR_MS;
    let timed = |name, ttl_ms| BatchOp::Put { key: key(name), value: Bytes::new(), ttl_ms: Some(ttl_ms) };
    driller.apply([timed("ends", away_ms - HOUR_MS), timed("stays", away_ms + HOUR_MS)])?;
    let count = keyed(driller.batch([BatchOp::Increment { key: key("count"), by: 1 }]), "count", "once a day");
    for _ in 0..2 {
        driller.succeeds(count.clone())?;
    }

    let hosts = driller.world.member_hosts();
    driller.world.stop(&hosts);
    driller.world.advance_wall_clocks(away_ms);
    driller.world.start(&hosts);
    driller.world.run_for(TICK_MS)?;
    driller.world.stop_disturbances();

    let names: Vec<Bytes> = driller.list(KeyRange::default())?.into_iter().map(|entry| entry.key).collect();
    ensure("time passes without power", names == ["count", "stays"], names)?;
    driller.succeeds(count)?;
    match driller.get("count")? {
        Some(count) if count == "2" => Ok(()),
        count => Err(broken("an idempotency key is known for a day", count)),
    }
}
