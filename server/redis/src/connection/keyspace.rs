//! Commands on a whole bucket, which list, count or delete its keys.

use std::hash::{BuildHasher, Hasher, RandomState};

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_node::calls::requests::DeleteRange;
use drey_service::Call;
use drey_service::budgets::Resource;
use drey_service::keys::scan::{Scan, scan};
use drey_service::keys::{counts, kv};
use futures_lite::StreamExt;

use crate::commands::cursors;
use crate::commands::scan::{Filter, Step, parse_step, scanned};
use crate::databases::is_unwritten;
use crate::extension::ask_for_cursor;
use crate::refusal::Refusal;
use crate::value::Value;

/// `SCAN`.
pub(crate) async fn scan_step(call: &Call, bucket: &BucketName, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let Step { filter, cursor, limit } = parse_step(arguments)?;
    let last_key = match cursors::last_key(call.owner().number(), bucket, cursor) {
        None if cursor != 0 => ask_for_cursor(call, bucket, cursor).await?,
        known => known,
    };
    let range = filter.range(last_key)?;
    let options = Scan { range, limit, keys_only: true, ..Scan::default() };
    let mut pages = match scan(call, bucket.clone(), options).await {
        Ok(pages) => pages,
        Err(error) => return or_empty(bucket, error, scanned(0, Vec::new())),
    };
    // A page has no keys if it found only expired ones.
    while let Some(page) = pages.next().await {
        let page = match page {
            Ok((page, _)) => page,
            Err(error) => return or_empty(bucket, error, scanned(0, Vec::new())),
        };
        let Some(last) = page.entries.last() else { continue };
        let is_end = page.next.is_none() && !page.more;
        let cursor = if is_end { 0 } else { cursors::remember(call.owner().number(), bucket, &last.key) };
        return Ok(scanned(cursor, filter.select(page.entries).await));
    }
    Ok(scanned(0, Vec::new()))
}

/// Returns the reply for an empty bucket if this is one of `db1` to `db15` that was never written
/// to.
fn or_empty(bucket: &BucketName, error: Error, empty: Value) -> Result<Value, Refusal> {
    if is_unwritten(bucket, &error) { Ok(empty) } else { Err(error.into()) }
}

/// `KEYS`.
pub(crate) async fn keys(call: &Call, bucket: &BucketName, pattern: &Bytes) -> Result<Value, Refusal> {
    let filter = Filter::new(Some(pattern), None)?;
    let options = Scan { range: filter.range(None)?, keys_only: true, ..Scan::default() };
    let limit = &call.client().limits().call_reply_bytes;
    let (mut found, mut bytes) = (Vec::new(), 0);
    // It cannot wait for memory, because the next page needs some, too.
    let mut memory = call.client().hold_nothing(Resource::BufferBytes);
    let mut pages = scan(call, bucket.clone(), options).await?;
    while let Some(page) = pages.next().await {
        let page = match page {
            Ok((page, _)) => page,
            Err(error) => return or_empty(bucket, error, Value::Array(Vec::new())),
        };
        let keys = filter.select(page.entries).await;
        let more = keys.iter().map(Value::bytes).sum();
        memory.grow(more)?;
        bytes += more;
        found.extend(keys);
        if bytes as u64 > limit.max() {
            limit.refuse();
            let (count, max) = (found.len(), limit.max());
            return Err(Refusal::error(format_args!(
                "more than {count} keys match, which is more than one reply may have ({max} bytes, the node's {}): \
                 use SCAN",
                limit.flag
            )));
        }
    }
    Ok(Value::Array(found))
}

/// `RANDOMKEY`. Returns the next key after a random position between the first and the last one. So
/// keys after a large gap are returned more often.
pub(crate) async fn random_key(call: &Call, bucket: &BucketName) -> Result<Value, Refusal> {
    let first = async |range, reverse| {
        let options = Scan { range, limit: 1, reverse, keys_only: true, ..Scan::default() };
        let mut pages = scan(call, bucket.clone(), options).await?;
        while let Some(page) = pages.next().await {
            if let Some(entry) = page?.0.entries.into_iter().next() {
                return Ok(Some(entry.key));
            }
        }
        Ok::<_, Error>(None)
    };
    let (lowest, highest) = match (first(KeyRange::default(), false).await, first(KeyRange::default(), true).await) {
        (Ok(Some(lowest)), Ok(Some(highest))) => (lowest, highest),
        (Err(error), _) | (_, Err(error)) => return or_empty(bucket, error, Value::Null),
        _ => return Ok(Value::Null),
    };
    let range = KeyRange { start: Some(random_between(&lowest, &highest)), end: None };
    Ok(Value::Bytes(first(range, false).await?.unwrap_or(lowest)))
}

/// Returns random bytes that are not below the lowest key, and rarely above the highest.
fn random_between(lowest: &Bytes, highest: &Bytes) -> Bytes {
    let random = RandomState::new().build_hasher().finish().to_be_bytes();
    let common = lowest.iter().zip(highest).take_while(|(low, high)| low == high).count();
    let byte = |key: &Bytes| key.get(common).copied().unwrap_or_default();
    let (low, high) = (byte(lowest), byte(highest));
    let between = low + random[0] % (high - low).saturating_add(1);
    Bytes::from([&lowest[..common], &[between], &random[1..]].concat()).max(lowest.clone())
}

/// `DBSIZE`.
pub(crate) async fn size(call: &Call, bucket: &BucketName) -> Result<Value, Refusal> {
    match counts::exact(call, bucket.clone()).await {
        Ok(keys) => Ok(Value::Integer(keys as i64)),
        Err(error) => or_empty(bucket, error, Value::Integer(0)),
    }
}

/// `FLUSHDB`. Deletes all keys of the bucket at once, whatever its size.
pub(crate) async fn flush(call: &Call, bucket: &BucketName) -> Result<Value, Refusal> {
    let write = DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };
    match kv::send(call, bucket.clone(), None, write).await {
        Ok(_) => Ok(Value::OK),
        Err(error) => or_empty(bucket, error, Value::OK),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_random_position_is_between_the_first_and_the_last_key() {
        let keys = ["a", "user:1", "user:15", "user:9", "\u{ff}"].map(Bytes::from);
        for (at, lowest) in keys.iter().enumerate() {
            for highest in &keys[at..] {
                for _ in 0..100 {
                    let between = random_between(lowest, highest);
                    assert!(between >= *lowest, "{between:?}");
                    assert!(between.slice(..1) <= highest.slice(..1), "{between:?}");
                }
            }
        }
    }
}
