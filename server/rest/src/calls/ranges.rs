//! Calls on several keys, by range or by name.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Version;
use drey_core::limits::GET_MANY_KEYS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Entry, Moment, Page};
use drey_node::calls::requests::{self, DeleteRangeReply};
use drey_service::json::values::{JsonData, JsonEntry};
use drey_service::keys::kv;
use drey_service::keys::scan::{Scan, current_version, range, scan_at};
use drey_service::keys::search::Search;
use drey_service::{Call, history};
use futures_lite::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::{BucketPath, IdempotencyHeader};
use crate::answer::{Json, WithData};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::values::{At, Cursor, PathKey, RawBytes, ReadMode};

calls! {
    /// Reads the keys of a range in order, or several keys at once.
    GetKeys: GET "/v1/buckets/{bucket}/keys" => get;
    /// Deletes the keys of a range, all or none.
    DeleteKeys: DELETE "/v1/buckets/{bucket}/keys" => delete;
}

/// The maximum number of entries in a reply. It is less than a page of the store, so that most
/// replies need only one page. The client requests further entries with `next`.
const ENTRIES_MAX: u64 = 1_000;
/// A search replies after this time, or when it has found this many bytes.
const SEARCH_MAX: Duration = Duration::from_secs(1);
const FOUND_BYTES_ENOUGH: usize = 128 << 10;

/// The keys to read: either `key`, or a range.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ReadQuery {
    /// Only keys with this prefix.
    prefix: Option<RawBytes>,
    /// Only keys from this one on.
    start: Option<RawBytes>,
    /// Only keys before this one.
    end: Option<RawBytes>,
    /// Only keys that match this pattern: `*` stands for any bytes, `?` for one, and `[a-z]` for one
    /// of these. A request searches for about a second, so a reply without entries can have `next`.
    #[serde(rename = "match")]
    glob: Option<RawBytes>,
    /// Returns `count` instead of the entries. While a reply has `next`, continue and add up.
    #[serde(default)]
    count: bool,
    /// The maximum number of entries in the reply, at most 1000. The default is 1000.
    limit: Option<u64>,
    /// Reads from the last key to the first.
    #[serde(default)]
    reverse: bool,
    /// Leaves out the values.
    #[serde(default)]
    keys_only: bool,
    /// The `next` of the previous reply, to continue there. The other parameters stay the same.
    next: Option<Cursor>,
    /// Reads these keys only, from one consistent view. Keys that do not exist are left out.
    #[serde(default)]
    #[schemars(length(max = GET_MANY_KEYS_MAX))]
    key: Vec<PathKey>,
    /// `local` reads the copy of the node that receives the request, which may be out of date.
    #[serde(default)]
    read: ReadMode,
    /// Reads the state at this version. The bucket must have history.
    at_version: Option<u64>,
    /// The same for a time, such as `10m ago`, `2026-12-24T18:30:00Z` or `now`.
    at: Option<At>,
}

/// Entries in order.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Entries {
    entries: Vec<JsonEntry>,
    /// The reply shows all writes up to this version, so a watch with `from` set to the next version misses no
    /// change. Each page has a version of its own: watch after the lowest one.
    version: u64,
    /// With the parameter `at` or `at_version`: the version that was read. Pass it with `next`, to any
    /// node, so that all replies show one state.
    #[serde(skip_serializing_if = "Option::is_none")]
    at_version: Option<u64>,
    /// With the parameter `count`: the number of keys, up to `next`.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// If there are more entries: the value of the parameter `next` that continues here.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Cursor>,
}

pub(crate) async fn get(call: &Call, input: Input<BucketPath, ReadQuery>) -> Result<WithData<Json<Entries>>, Refusal> {
    let Input { path: BucketPath { bucket }, query, .. } = input;
    let version = match At::or_version(query.at, query.at_version)? {
        Some(Moment::Version(version)) => Some(version),
        Some(at) => Some(history::version_at(call, query.read.into(), bucket.0.clone(), at).await?),
        None => None,
    };
    let at = version.map(Moment::Version);
    let WithData(data_bytes, Json(entries)) = match query.key.is_empty() {
        true => read_range(call, bucket.0, query, at).await?,
        false => read_keys(call, bucket.0, query, at).await?,
    };
    Ok(WithData(data_bytes, Json(Entries { at_version: version.map(|version| version.0), ..entries })))
}

async fn read_keys(
    call: &Call,
    bucket: BucketName,
    query: ReadQuery,
    at: Option<Moment>,
) -> Result<WithData<Json<Entries>>, Refusal> {
    let ReadQuery { prefix, start, end, glob, count, limit, reverse, keys_only, next, key, read, .. } = query;
    let has_range =
        [prefix, start, end, glob].iter().any(Option::is_some) || limit.is_some() || next.is_some() || reverse || count;
    if has_range {
        return Err(Refusal::invalid("use either key or a range, not both"));
    }
    let keys: Vec<Key> = key.into_iter().map(|PathKey(key)| key).collect();
    let (version, found) = match at {
        Some(at) => history::entries_at(call, read.into(), bucket, keys, at).await?,
        None => {
            // The read of several keys has no version. An earlier one can make a watch repeat a change, but not
            // miss one.
            let before = current_version(call, read.into(), bucket.clone(), &keys[0]).await?;
            let found = kv::get_many(call, read.into(), bucket, keys).await?;
            (found.iter().flatten().map(|entry| entry.version).fold(before, Version::max), found)
        }
    };
    let data_bytes = found.iter().flatten().map(Entry::size).sum();
    let entries = found.into_iter().flatten().map(|entry| JsonEntry::of(entry, !keys_only)).collect();
    Ok(WithData(data_bytes, Json(Entries { entries, version: version.0, ..Entries::default() })))
}

async fn read_range(
    call: &Call,
    bucket: BucketName,
    query: ReadQuery,
    at: Option<Moment>,
) -> Result<WithData<Json<Entries>>, Refusal> {
    let mut range = range(bytes(query.prefix), bytes(query.start), bytes(query.end))?;
    // A cursor of another range must not widen this one.
    match query.next {
        Some(Cursor(key)) if query.reverse => {
            range.end = Some(range.end.map_or(key.clone(), |end| end.min(key)));
        }
        Some(Cursor(key)) => range.start = range.start.max(Some([&key[..], b"\0"].concat().into())),
        None => {}
    }
    range.check()?;
    let limit = query.limit.filter(|limit| *limit != 0).unwrap_or(ENTRIES_MAX).min(ENTRIES_MAX);
    let wanted = Scan { mode: query.read.into(), range, limit, reverse: query.reverse, keys_only: query.keys_only };
    if query.glob.is_some() || query.count {
        let wanted =
            if query.count { Scan { limit: query.limit.unwrap_or(0), keys_only: true, ..wanted } } else { wanted };
        return search(
            Search::start(call, bucket, wanted, bytes(query.glob), at).await?,
            query.count,
            !query.keys_only,
        )
        .await;
    }
    let mut pages = scan_at(call, bucket, wanted, at).await?;
    // Take the first page with entries. A page may be empty, because the amount of data that it
    // reads is limited.
    let Page { entries, version, next, more } = loop {
        match pages.next().await.transpose()? {
            Some((page, _)) if !page.entries.is_empty() || page.next.is_none() => break page,
            Some(_) => {}
            None => unreachable!("a scan ends with a page that has no successor"),
        }
    };
    let next = entries.last().filter(|_| more || next.is_some()).map(|last| Cursor(last.key.clone()));
    let data_bytes = size_of_all(&entries);
    let entries = entries.into_iter().map(|entry| JsonEntry::of(entry, !query.keys_only)).collect();
    Ok(WithData(data_bytes, Json(Entries { entries, version: version.0, next, ..Entries::default() })))
}

/// Takes the steps of a search that fit into one reply.
async fn search(mut search: Search, count_only: bool, with_values: bool) -> Result<WithData<Json<Entries>>, Refusal> {
    let (began, mut count, mut found, mut next) = (Instant::now(), 0, Vec::new(), None);
    // A search has at least one step, and all steps have the same version.
    let mut version = 0;
    while let Some(step) = search.step().await? {
        version = step.version.0;
        count += step.entries.len() as u64;
        // An entry would keep the memory of its whole page.
        let copy = |entry: Entry| Entry { key: entry.key.to_vec().into(), value: entry.value.to_vec().into(), ..entry };
        found.extend(step.entries.into_iter().filter(|_| !count_only).map(copy));
        next = step.searched_to.map(Cursor).or(next).filter(|_| step.has_rest);
        if next.is_some() && (began.elapsed() >= SEARCH_MAX || size_of_all(&found) >= FOUND_BYTES_ENOUGH) {
            break;
        }
    }
    let data_bytes = size_of_all(&found);
    let entries = found.into_iter().map(|entry| JsonEntry::of(entry, with_values)).collect();
    Ok(WithData(
        data_bytes,
        Json(Entries { entries, version, count: count_only.then_some(count), next, at_version: None }),
    ))
}

fn bytes(parameter: Option<RawBytes>) -> Option<Bytes> {
    parameter.map(|RawBytes(bytes)| bytes)
}

/// The keys to delete.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct DeleteQuery {
    /// Only keys with this prefix.
    prefix: Option<RawBytes>,
    /// Only keys from this one on.
    start: Option<RawBytes>,
    /// Only keys before this one.
    end: Option<RawBytes>,
    /// Deletes all keys of the bucket. A range that has all keys is refused without it.
    #[serde(default)]
    all: bool,
    /// Returns the deleted keys.
    #[serde(default)]
    return_keys: bool,
    /// If the range has more than 10,000 keys or 64 MiB, deletes the first keys, and sets `more`.
    /// Repeat the request to delete the rest.
    #[serde(default)]
    in_steps: bool,
}

/// The result of a deletion.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DeletedRange {
    /// The number of deleted keys. Missing if a whole bucket was deleted, which does not count
    /// them.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// The deleted keys, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<JsonData>,
    /// The range has more keys: repeat the request.
    more: bool,
    /// The version of the bucket after it.
    version: u64,
}

pub(crate) async fn delete(
    call: &Call,
    input: Input<BucketPath, DeleteQuery, IdempotencyHeader>,
) -> Result<WithData<Json<DeletedRange>>, Refusal> {
    let Input { path: BucketPath { bucket }, query, id, .. } = input;
    let DeleteQuery { prefix, start, end, all, return_keys, in_steps } = query;
    let range = range(bytes(prefix), bytes(start), bytes(end))?;
    // An empty variable in a script must not empty a bucket.
    if range.is_everything() != all {
        return Err(Refusal::invalid("name the keys by prefix, start or end, or all of them by all=true"));
    }
    let write = requests::DeleteRange { range, return_keys, in_steps };
    let DeleteRangeReply { deleted, keys, more, version } = kv::send(call, bucket.0, id, write).await?;
    let data_bytes = keys.iter().map(Bytes::len).sum();
    let keys = keys.into_iter().map(JsonData).collect();
    Ok(WithData(data_bytes, Json(DeletedRange { deleted, keys, more, version: version.0 })))
}

fn size_of_all(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::size).sum()
}
