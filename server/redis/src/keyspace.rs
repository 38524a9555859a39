//! Commands on a whole bucket, which list, count or delete its keys.

use std::hash::{BuildHasher, Hasher, RandomState};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::internal::TaskView;
use drey_core::limits::{KEY_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Command, Entry, Owner, Reply, Write};
use drey_service::budgets::Resource;
use drey_service::pattern::{Matcher, Pattern};
use drey_service::scan::{Scan, scan};
use drey_service::{Call, Overlay, TimeSlice, buckets, kv};
use futures_lite::StreamExt;

use crate::batch::is_unwritten;
use crate::commands::{Stop, integer, is, type_of};
use crate::cursors;
use crate::refusal::Refusal;
use crate::task::Context;
use crate::value::Value;

/// The default number of keys that `SCAN` examines.
pub(crate) const SCAN_COUNT_DEFAULT: u64 = 10;

/// The maximum length of a pattern. Each byte of the longest key can have a set or an escape.
const PATTERN_BYTES_MAX: usize = 16 * KEY_BYTES_MAX;

const UNKNOWN_CURSOR: &str =
    "the cursor is unknown: it belongs to another node, bucket or token, or is too old. Begin again with 0";

/// The keys to return.
struct Filter {
    /// The beginning of all matches, and their pattern.
    pattern: Option<(Bytes, Matcher)>,
    pattern_bytes: usize,
    /// The name of their type.
    kind: Option<Bytes>,
}

pub(crate) fn checked_pattern(pattern: &Bytes) -> Result<Pattern, Refusal> {
    match pattern.len() {
        0..=PATTERN_BYTES_MAX => Ok(Pattern::new(pattern.clone())),
        bytes => Err(Refusal::limit(format_args!("the pattern has {bytes} bytes; the maximum is {PATTERN_BYTES_MAX}"))),
    }
}

/// Returns the steps of work that it takes to match a text. Each of its bytes passes through a word
/// for every 64 bytes of the pattern.
pub(crate) fn matching_steps(pattern_bytes: usize, text_bytes: usize) -> u64 {
    const WORDS_PER_STEP: usize = 64;
    (text_bytes * (pattern_bytes.min(text_bytes) / 64 + 1) / WORDS_PER_STEP) as u64
}

pub(crate) fn parse_cursor(text: &[u8]) -> Result<u64, Refusal> {
    str::from_utf8(text).ok().and_then(|cursor| cursor.parse().ok()).ok_or(Refusal::new("ERR invalid cursor"))
}

pub(crate) fn parse_count(text: &[u8]) -> Result<u64, Refusal> {
    u64::try_from(integer(text)?).ok().filter(|count| *count > 0).ok_or(Refusal::SYNTAX)
}

impl Filter {
    fn new(pattern: Option<&Bytes>, kind: Option<Bytes>) -> Result<Filter, Refusal> {
        let pattern = pattern.filter(|pattern| *pattern != "*").map(checked_pattern).transpose()?;
        let pattern_bytes = pattern.as_ref().map_or(0, |pattern| pattern.as_bytes().len());
        let pattern = pattern.map(|pattern| (pattern.prefix(), pattern.matcher(KEY_BYTES_MAX)));
        Ok(Filter { pattern, pattern_bytes, kind })
    }

    fn matches(&self, entry: &Entry) -> bool {
        self.kind.as_ref().is_none_or(|kind| is(kind, type_of(entry)))
            && self.pattern.as_ref().is_none_or(|(_, matcher)| matcher.matches(&entry.key))
    }

    /// Like [`Filter::select`], on a thread that has no other clients.
    fn select_at_once(&self, entries: Vec<Entry>, view: &Overlay) -> Result<Vec<Value>, Error> {
        let mut keys = Vec::new();
        for entry in entries {
            view.spend(matching_steps(self.pattern_bytes, entry.key.len()))?;
            if self.matches(&entry) {
                keys.push(Value::Bytes(entry.key));
            }
        }
        Ok(keys)
    }

    /// Returns the keys of a page that match.
    async fn select(&self, entries: Vec<Entry>) -> Vec<Value> {
        let (mut keys, mut slice) = (Vec::new(), TimeSlice::begin());
        for entry in entries {
            if self.matches(&entry) {
                keys.push(Value::Bytes(entry.key));
            }
            slice.yield_if_used().await;
        }
        keys
    }

    /// Returns the range of keys that may match, after this key.
    fn range(&self, last_key: Option<Bytes>) -> Result<KeyRange, Error> {
        let mut range = match &self.pattern {
            Some((prefix, _)) => KeyRange::prefix(prefix.clone())?,
            None => KeyRange::default(),
        };
        if let Some(last_key) = last_key {
            let next = Bytes::from([&last_key[..], &[0]].concat());
            // If the cursor belongs to another pattern, the range may be empty.
            range.end = range.end.map(|end| end.max(next.clone()));
            range.start = range.start.max(Some(next));
        }
        Ok(range)
    }
}

/// A step of `SCAN`.
struct Step {
    filter: Filter,
    range: KeyRange,
    limit: u64,
}

fn parse_step(owner: Owner, bucket: &BucketName, arguments: &[Bytes]) -> Result<Step, Refusal> {
    let (cursor, mut pattern, mut kind) = (parse_cursor(&arguments[0])?, None, None);
    let mut count = SCAN_COUNT_DEFAULT;
    let (options, []) = arguments[1..].as_chunks() else { return Err(Refusal::SYNTAX) };
    for [option, value] in options {
        if is(option, "MATCH") {
            pattern = Some(value);
        } else if is(option, "COUNT") {
            count = parse_count(value)?;
        } else if is(option, "TYPE") {
            kind = Some(value.clone());
        } else {
            return Err(Refusal::SYNTAX);
        }
    }
    let filter = Filter::new(pattern, kind)?;
    let last_key = match cursor {
        0 => None,
        cursor => Some(cursors::last_key(owner, bucket, cursor).ok_or_else(|| Refusal::limit(UNKNOWN_CURSOR))?),
    };
    Ok(Step { range: filter.range(last_key)?, filter, limit: count.min(SCAN_PAGE_ENTRIES_MAX as u64) })
}

/// `SCAN` in a script.
pub(crate) fn scan_in_view(context: &mut Context, view: &mut Overlay, arguments: &[Bytes]) -> Result<Value, Stop> {
    context.begin_listing(view)?;
    let Step { filter, range, limit } = parse_step(context.owner, &context.bucket, arguments)?;
    let mut entries = view.scan(&range, limit as usize + 1, true)?;
    let has_more = entries.len() as u64 > limit;
    entries.truncate(limit as usize);
    let last = entries.last().filter(|_| has_more);
    let cursor = last.map_or(0, |last| cursors::remember(context.owner, &context.bucket, &last.key));
    Ok(scanned(cursor, filter.select_at_once(entries, view)?))
}

/// `KEYS` in a script.
pub(crate) fn keys_in_view(context: &mut Context, view: &mut Overlay, pattern: &Bytes) -> Result<Value, Stop> {
    context.begin_listing(view)?;
    let filter = Filter::new(Some(pattern), None)?;
    let entries = view.scan(&filter.range(None)?, usize::MAX, true)?;
    Ok(Value::Array(filter.select_at_once(entries, view)?))
}

/// `SCAN`.
pub(crate) async fn scan_step(call: &Call, bucket: &BucketName, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let Step { filter, range, limit } = parse_step(call.owner(), bucket, arguments)?;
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
        let cursor = if is_end { 0 } else { cursors::remember(call.owner(), bucket, &last.key) };
        return Ok(scanned(cursor, filter.select(page.entries).await));
    }
    Ok(scanned(0, Vec::new()))
}

pub(crate) fn scanned(cursor: u64, keys: Vec<Value>) -> Value {
    Value::Array(vec![Value::text(cursor.to_string()), Value::Array(keys)])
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
    match buckets::describe(call, bucket.clone()).await {
        Ok(info) => Ok(Value::Integer(info.keys_estimate as i64)),
        Err(error) => or_empty(bucket, error, Value::Integer(0)),
    }
}

/// `FLUSHDB`. Deletes all keys of the bucket at once, whatever its size.
pub(crate) async fn flush(call: &Call, bucket: &BucketName) -> Result<Value, Refusal> {
    let write = Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };
    match kv::write(call, Command { bucket: bucket.clone(), id: None, write }).await {
        Ok(Reply::DeleteRange { .. }) => Ok(Value::OK),
        Ok(other) => Err(drey_service::unexpected(&other).into()),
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
