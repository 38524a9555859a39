//! The queries of the views. Each visible view may need data besides the state of the cluster. A
//! task loads it repeatedly while the view is visible.

use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::{Bucket, CallsRequest, CallsResponse, Entry, KeySize, TailRequest};
use drey_client::{Client, Error, ReadMode, Scan, Watch};
use tokio::sync::mpsc::{self, Sender};
use tokio::time::{sleep, timeout};

use super::Update;
use super::changes::Changes;
use crate::keys::collection::{element_line, scan_key, shown_value};
use crate::keys::facts;
use crate::live::event_stream::{self, MemberUpdate};
use crate::live::load::largest_keys;

/// How often the data of a small view is loaded. Larger data is loaded less often, to limit the
/// load on the nodes.
const LOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The pause before keys are loaded again because they have changed.
const CHANGES_PAUSE: Duration = Duration::from_millis(250);

/// How often keys are loaded although they have not changed and never expire.
const UNCHANGED_INTERVAL: Duration = Duration::from_secs(60);

/// How often the list of buckets is loaded. It is slower, because nodes count the buckets' keys for
/// it.
const LOAD_BUCKETS_INTERVAL: Duration = Duration::from_secs(5);

/// How often a search is repeated. It may read all keys of its bucket.
const SEARCH_INTERVAL: Duration = Duration::from_secs(15);

/// How many keys are loaded at first, and each time that the user scrolls to the end.
pub(super) const KEYS_STEP: u64 = 200;

/// The most keys that are shown.
pub(super) const KEYS_MAX: u64 = 5_000;

/// The most bytes of values that are loaded with a list of keys.
const VALUES_BYTES_MAX: usize = 1 << 20;

/// The most bytes of a value that are shown next to its key.
const PREVIEW_BYTES_MAX: usize = 200;

/// How many of the slowest, busiest and largest are loaded.
const LOAD_ROWS: u32 = 100;

/// How many earlier log lines of each node are loaded.
const RECENT_LINES: u32 = 500;

/// The data that the visible view needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Query {
    Nothing,
    Buckets,
    Keys { bucket: String, prefix: String, count: u64 },
    Value { bucket: String, key: Bytes },
    Logs,
    Calls,
    Load,
    Largest { bucket: String },
}

/// The result of a query.
#[derive(Debug)]
pub(super) enum QueryResult {
    Buckets(Vec<Bucket>),
    Keys(Keys),
    Value(Option<Box<OpenedKey>>),
    Events(MemberUpdate),
    Load(CallsResponse),
    Largest(Vec<KeySize>),
    Failed(Error),
}

/// A key with its value.
#[derive(Debug)]
pub(super) struct OpenedKey {
    pub(super) entry: Entry,
    /// Sentences about its lease, its lock, its flags and its consumer groups.
    pub(super) facts: Vec<String>,
}

/// The first keys of a range.
#[derive(Debug, Default)]
pub(super) struct Keys {
    pub(super) keys: Vec<KeyLine>,
    /// Whether there are more keys.
    pub(super) more: bool,
    /// The number of all keys that match a pattern.
    pub(super) matching: Option<u64>,
}

/// A key with the beginning of its value.
#[derive(Debug)]
pub(super) struct KeyLine {
    pub(super) key: Bytes,
    /// The beginning of the value and the length of the whole value. None if the values of the
    /// previous keys were too large.
    pub(super) value: Option<(Bytes, usize)>,
    pub(super) version: u64,
    pub(super) ttl_ms: Option<u64>,
}

/// Runs a query repeatedly, until the receiver is dropped.
pub(super) async fn load(client: Client, query: Query, sender: Sender<Update>) {
    let send = async |loaded| sender.send(Update::Loaded(query.clone(), loaded)).await.is_ok();
    let interval = match &query {
        Query::Nothing => return,
        Query::Logs | Query::Calls => {
            let is_logs = query == Query::Logs;
            let recent = if is_logs { RECENT_LINES } else { 0 };
            let request = TailRequest { logs: is_logs, calls: !is_logs, recent, ..TailRequest::default() };
            let (events, mut updates) = mpsc::channel(64);
            let watching = event_stream::watch(client, Vec::new(), request, events);
            let forwarding = async {
                while let Some(update) = updates.recv().await {
                    if !send(QueryResult::Events(update)).await {
                        return;
                    }
                }
            };
            let (watched, ()) = tokio::join!(watching, forwarding);
            if let Err(error) = watched {
                send(QueryResult::Failed(error)).await;
            }
            return;
        }
        // It reads the whole bucket, so it is not repeated.
        Query::Largest { bucket } => {
            let found = largest_keys(&client, bucket, LOAD_ROWS, drop).await;
            send(found.map_or_else(QueryResult::Failed, |(keys, _)| QueryResult::Largest(keys))).await;
            return;
        }
        Query::Load => LOAD_INTERVAL,
        Query::Buckets => LOAD_BUCKETS_INTERVAL,
        Query::Keys { prefix, .. } if is_glob(prefix) => SEARCH_INTERVAL,
        Query::Keys { count, .. } => LOAD_INTERVAL * u32::try_from(count / KEYS_STEP).unwrap_or(1).max(1),
        Query::Value { .. } => LOAD_INTERVAL,
    };
    let mut changes = match &query {
        Query::Keys { bucket, prefix, .. } if !is_glob(prefix) => {
            Some(Changes::new(client.bucket(bucket), Watch::prefix(prefix.as_bytes().to_vec())))
        }
        Query::Value { bucket, key } => Some(Changes::new(client.bucket(bucket), Watch::key(key.clone()))),
        _ => None,
    };
    let mut has_changed = false;
    loop {
        let loaded = match &query {
            Query::Buckets => client.list_buckets("").await.map(QueryResult::Buckets),
            Query::Keys { bucket, prefix, count } => keys(&client, bucket, prefix, *count).await.map(QueryResult::Keys),
            Query::Value { bucket, key } => {
                let bucket = client.bucket(bucket);
                let facts = facts::lines(&facts::read(&bucket, key, ReadMode::Local).await);
                let opened = |entry| Box::new(OpenedKey { entry, facts });
                value(&bucket, key).await.map(|entry| QueryResult::Value(entry.map(opened)))
            }
            Query::Load => {
                let request = CallsRequest { all_members: true, limit: LOAD_ROWS, ..CallsRequest::default() };
                client.calls(request).await.map(QueryResult::Load)
            }
            Query::Nothing | Query::Logs | Query::Calls | Query::Largest { .. } => return,
        };
        let is_large =
            matches!(&loaded, Ok(QueryResult::Value(Some(key))) if key.entry.value.len() > VALUES_BYTES_MAX / 16);
        let interval = if is_large { interval * 5 } else { interval };
        let expires = loaded.as_ref().is_ok_and(QueryResult::has_expiring_keys);
        if !send(loaded.unwrap_or_else(QueryResult::Failed)).await {
            return;
        }
        let Some(changes) = &mut changes else {
            sleep(interval).await;
            continue;
        };
        // Large data is also loaded less often if it changes all the time.
        sleep(CHANGES_PAUSE.max(interval / 8)).await;
        // The remaining times to live change all the time. And the node that was read may have been
        // behind the one that reported a change.
        let unchanged_interval = if expires || has_changed { interval } else { UNCHANGED_INTERVAL };
        let changed = timeout(unchanged_interval, changes.next()).await;
        has_changed = changed.is_ok();
        if let Ok(Err(_)) = changed {
            sleep(interval).await;
        }
    }
}

impl QueryResult {
    fn has_expiring_keys(&self) -> bool {
        match self {
            QueryResult::Keys(keys) => keys.keys.iter().any(|key| key.ttl_ms.is_some()),
            QueryResult::Value(key) => key.as_ref().is_some_and(|key| key.entry.ttl_ms.is_some()),
            _ => false,
        }
    }
}

/// Reads a key. The value of a collection is a text with its first elements.
async fn value(bucket: &drey_client::Bucket, key: &Bytes) -> Result<Option<Entry>, Error> {
    let mut chunk = scan_key(bucket, key, ReadMode::Local).await?.next_chunk().await?.unwrap_or_default();
    let Some(part) = chunk.parts.pop() else { return Ok(chunk.entries.pop()) };
    let mut lines: Vec<_> = part.elements.iter().map(|element| element_line(&element.strings)).collect();
    lines.extend(part.more.then(|| "… `drey get` prints all elements.".to_owned()));
    Ok(part.entry.map(|entry| Entry { value: lines.join("\n").into(), ..entry }))
}

/// Reads keys with their values. When the values have too many bytes, it reads the other keys
/// without them.
async fn keys(client: &Client, bucket: &str, prefix: &str, count: u64) -> Result<Keys, Error> {
    let bucket = client.bucket(bucket);
    let wanted =
        if is_glob(prefix) { Scan::all().matching(prefix.to_owned()) } else { Scan::prefix(prefix.to_owned()) };
    let wanted = wanted.read(ReadMode::Local);
    let all = wanted.clone().limit(count);
    let mut found = Keys::default();
    let mut value_bytes = 0;
    let mut scan = bucket.scan(all.clone()).await?;
    while let Some(chunk) = scan.next_chunk().await? {
        found.more = chunk.more;
        value_bytes += chunk.entries.iter().map(|entry| entry.value.len()).sum::<usize>();
        found.keys.extend(chunk.entries.into_iter().map(|entry| line(entry, true)));
        if value_bytes > VALUES_BYTES_MAX {
            drop(scan);
            let read = found.keys.len();
            let mut rest = bucket.scan(all.keys_only(true)).await?;
            let mut index = 0;
            while let Some(chunk) = rest.next_chunk().await? {
                found.more = chunk.more;
                for entry in chunk.entries {
                    if index >= read {
                        found.keys.push(line(entry, false));
                    }
                    index += 1;
                }
            }
            break;
        }
    }
    if is_glob(prefix) {
        found.matching = Some(if found.more { bucket.count(wanted).await? } else { found.keys.len() as u64 });
    }
    Ok(found)
}

/// Returns whether the filter of keys is a pattern. Otherwise, it is a prefix.
pub(super) fn is_glob(filter: &str) -> bool {
    filter.contains('*')
}

fn line(entry: Entry, has_value: bool) -> KeyLine {
    // Copy the beginning, so that the memory of a large value is released.
    let preview = |value: &Bytes| Bytes::copy_from_slice(&value[..value.len().min(PREVIEW_BYTES_MAX)]);
    let bytes = entry
        .collection
        .as_ref()
        .map(|collection| collection.bytes as usize)
        .or(has_value.then_some(entry.value.len()));
    let value = bytes.map(|bytes| (preview(&shown_value(&entry)), bytes));
    KeyLine { key: entry.key, value, version: entry.version, ttl_ms: entry.ttl_ms }
}
