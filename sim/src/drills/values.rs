//! Drills with the largest values, and with numbers that cannot be incremented.

use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::{
    CHANGES_APPLIED_BYTES_MAX, DELETE_RANGE_BYTES_MAX, DELETE_STEP_BYTES_MAX, FORMER_VALUE_BYTES_MAX, REPLY_BYTES_MAX,
    SCAN_PAGE_BYTES_MAX, SCAN_PAGE_READ_BYTES_MAX, VALUE_BYTES_MAX,
};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, ReadOp, Reply, Write};
use drey_core::small_limits::BATCH_OPS_MAX;

use super::client::{DrillClient, Stop, all_served, empty_range, ensure, key, prefix, put};
use super::overload::send_to_stalled_group;

/// More of the largest values than one reply or one page may read.
const VALUES: usize = SCAN_PAGE_READ_BYTES_MAX / FORMER_VALUE_BYTES_MAX + 1;
/// How long a watch may take to reach its node.
const ARRIVES_MS: u64 = 200;
/// How long the store of a follower stalls.
const STALL_MS: u64 = 10_000;
const TTL_MS: u64 = 5_000;
/// A key is not read this long after its end.
const LATE_MS: u64 = 1_000;

/// What would exceed the size of a value or of a reply is refused as a whole.
pub(super) fn large_values(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let bucket = client.create(None, None)?.name;
    let value = Bytes::from(vec![7; FORMER_VALUE_BYTES_MAX]);
    let names: Vec<String> = (0..VALUES).map(|number| format!("k{number}")).collect();
    for name in &names {
        client.apply([put(name, value.clone())])?;
    }
    let listed = client.list(KeyRange::default())?.len();
    ensure("a scan reads large values in several pages", listed == VALUES, listed)?;

    let keys: Vec<_> = names.iter().cycle().take(REPLY_BYTES_MAX / value.len()).map(key).collect();
    let get_all = client.read(ReadOp::get_many(bucket.clone(), keys.clone()));
    client.fails("a reply is bounded", get_all, "invalid_argument")?;
    let gets = keys.iter().map(|key| BatchOp::Get { key: key.clone() });
    let get_all = client.batch(gets.chain([put("k0", "changed")]));
    client.fails("the reply to a batch is bounded", get_all, "invalid_argument")?;
    let append = client.batch([BatchOp::Append { key: key("k0"), value: vec![7; VALUE_BYTES_MAX].into() }]);
    client.fails("an append is bounded", append, "invalid_argument")?;
    let is_unchanged = client.get("k0")? == Some(value);
    ensure("refused writes have no effect", is_unchanged, "k0")?;

    let bytes_max = FORMER_VALUE_BYTES_MAX;
    let one = ReadOp::Get { bucket: bucket.clone(), key: key("k0"), bytes_max };
    for op in [one, ReadOp::GetMany { bucket, keys: keys[..1].to_vec(), bytes_max }] {
        let reply = client.succeeds(client.read(op))?;
        let is_told = matches!(reply, Reply::TooLarge { bytes, .. } if bytes == FORMER_VALUE_BYTES_MAX + "k0".len());
        ensure("a bounded read tells the size", is_told, reply)?;
    }
    let fits = ReadOp::Get { bucket: client.bucket.clone(), key: key("k0"), bytes_max: 2 * bytes_max };
    let reply = client.succeeds(client.read(fits))?;
    ensure("a bounded read returns what fits", matches!(reply, Reply::Entry(Some(_))), reply)?;
    for number in [&b"007"[..], b"9223372036854775807", b"9223372036854775808", b"\xff"] {
        let increment = client.batch([put("n", number), BatchOp::Increment { key: key("n"), by: 1 }]);
        client.fails("only plain numbers of 64 bits are incremented", increment, "invalid_argument")?;
    }
    unreserved_value(client)?;
    scan_past_expired(client)?;
    overflow_recent_changes(client)
}

/// The store does not load a value for a reader that has reserved too little memory.
fn unreserved_value(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let len = 4 * FORMER_VALUE_BYTES_MAX;
    client.apply([put("large", vec![7; len])])?;
    let get = ReadOp::Get { bucket: client.bucket.clone(), key: key("large"), bytes_max: 1 };
    let reply = client.succeeds(client.read(get))?;
    ensure("a bounded read tells the size", matches!(reply, Reply::TooLarge { bytes, .. } if bytes >= len), reply)
}

/// The keys of a whole page have expired, but are still stored. The scan continues behind them.
fn scan_past_expired(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.apply([put("e", "first"), put("e.", vec![7; SCAN_PAGE_BYTES_MAX]), put("ez", "last")])?;
    let timed = |name: String, bytes: usize| {
        let (key, value) = (key(name), vec![7; bytes].into());
        BatchOp::Put { key, value, ttl_ms: Some(TTL_MS) }
    };
    // The store removes these first, so the large values stay a little longer.
    let small = (0..BATCH_OPS_MAX).map(|number| timed(format!("a{number}"), 0));
    let large = (0..2 * VALUES).map(|number| timed(format!("e{number}"), FORMER_VALUE_BYTES_MAX));
    let mut batches = vec![client.batch(small)];
    batches.extend(large.map(|put| client.batch([put])));
    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    all_served(&client.request_all(batches)?)?;
    client.world.stall_store(client.host, TTL_MS + LATE_MS + ARRIVES_MS);
    client.world.run_for(TTL_MS + LATE_MS)?;
    let (mut keys, mut read) = (Vec::new(), Some(client.scan(prefix("e"), false)));
    while let Some(op) = read.take() {
        if let Reply::Page(page) = client.succeeds(client.read(op))? {
            keys.extend(page.entries.into_iter().map(|entry| entry.key));
            read = page.next.map(|view| ReadOp::ScanNext { view });
        }
    }
    ensure("a scan skips expired keys", keys == ["e", "e.", "ez"], keys)
}

/// A bucket has more bytes than one request may delete, and than a follower with a stalled store
/// accepts.
pub(super) fn large_bucket(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    // The size of a bounded bucket is counted again after a restart.
    client.create(None, Some(1 << 30))?;
    let (leader, follower) = client.leader_and_follower()?;
    let (values, value) =
        (DELETE_RANGE_BYTES_MAX / FORMER_VALUE_BYTES_MAX, Bytes::from(vec![7; FORMER_VALUE_BYTES_MAX]));
    client.host = leader;
    client.world.stall_store(follower, STALL_MS);
    for number in 0..values + 2 {
        client.apply([put(format!("k{number:03}"), value.clone())])?;
    }
    let delete = |in_steps| Write::DeleteRange { range: prefix("k"), return_keys: false, in_steps };
    client.fails("too many bytes are not deleted", client.write(delete(false)), "invalid_argument")?;
    let in_batch = client.batch([put("a", "1"), BatchOp::DeleteRange { range: prefix("k"), return_keys: false }]);
    client.fails("too many bytes are not deleted in a batch", in_batch, "invalid_argument")?;
    let reply = client.succeeds(client.write(delete(true)))?;
    // Keys count, too.
    let is_right = matches!(reply, Reply::DeleteRange { deleted: Some(deleted), more: true, .. }
        if deleted as usize == DELETE_STEP_BYTES_MAX / value.len() - 1);
    ensure("a step deletes as much as it may", is_right, reply)?;
    client.await_agreement()
}

/// A small batch changes more than is kept for watches. They must learn that changes are missing.
fn overflow_recent_changes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let half = FORMER_VALUE_BYTES_MAX / 2;
    let next = Version(client.apply([put("grows", vec![7; half])])?.0 + 1);
    let watches = client.send([client.watch(prefix("grows"), next), client.watch(empty_range(), next)]);
    client.world.run_for(ARRIVES_MS)?;
    let append = BatchOp::Append { key: key("grows"), value: "1".into() };
    client.apply(vec![append; CHANGES_APPLIED_BYTES_MAX / half + 1])?;
    let answers = client.receive(&watches)?;
    let are_told = answers.iter().all(|answer| matches!(answer, Ok(Reply::ChangesForgotten { .. })));
    ensure("watches learn that changes are missing", are_told, answers)?;

    // Two smaller batches do the same, if they are applied together.
    let append = BatchOp::Append { key: key("grows"), value: "1".into() };
    let batch = client.batch(vec![append; CHANGES_APPLIED_BYTES_MAX / half * 2 / 3]);
    all_served(&send_to_stalled_group(client, [vec![batch.clone()], vec![batch]])?)
}
