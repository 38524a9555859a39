//! Passes each ended call to those who want it, and puts it into words for them. Values are never shown.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::ServedCall;
use drey_core::name::BucketName;
use drey_core::placement::{group_of, shard_of};
use drey_core::printable::printable;
use drey_node::runtime;

use super::records::Records;
use super::{CALLS_ARE_WATCHED, Subject, busiest, for_each_watcher, slowest};
use crate::Call;

/// The most characters of a key that are shown.
const KEY_CHARS_MAX: usize = 200;

/// The commands of a request, as its protocol knows them. Each default leaves the answer to the request's first
/// operation. `place` is below [`Commands::count`].
pub trait Commands {
    /// Returns the number of commands that ran together.
    fn count(&self) -> usize {
        1
    }

    /// Returns their bucket.
    fn bucket(&self) -> Option<&BucketName> {
        None
    }

    /// Returns the first key of a command, which is empty if it has none.
    fn key(&self, _place: usize) -> Option<&[u8]> {
        None
    }

    /// Returns the name of a command, and its arguments without values and secrets.
    fn words(&self, _place: usize) -> Option<(&'static str, Vec<Bytes>)> {
        None
    }

    /// Returns the name that the client has given itself.
    fn client_name(&self) -> String {
        String::new()
    }

    /// Returns whether they wait for something to happen, so that their duration says nothing about the node.
    fn wait(&self) -> bool {
        false
    }
}

/// A request that has ended.
pub(super) struct Ended<'a> {
    pub(super) commands: &'a dyn Commands,
    pub(super) subject: Option<&'a Subject>,
    pub(super) took: Duration,
    pub(super) waited: Duration,
    pub(super) in_cluster: Duration,
    pub(super) code: &'static str,
}

impl Ended<'_> {
    fn bucket(&self) -> Option<&BucketName> {
        self.commands.bucket().or_else(|| self.subject?.bucket.as_ref())
    }

    fn bucket_name(&self) -> &str {
        self.bucket().map_or("", BucketName::as_str)
    }

    fn key(&self, place: usize) -> &[u8] {
        self.commands.key(place).or_else(|| self.subject?.key.as_deref()).unwrap_or_default()
    }

    fn waits(&self) -> bool {
        self.commands.wait() || self.subject.is_some_and(|subject| subject.waits)
    }
}

impl Call {
    pub(super) fn record(&self, ended: &Ended<'_>) {
        // The tenants of a bucket see its records, so only `drey tail` shows the refused call of a stranger.
        let is_stranger = |bucket: &BucketName| !self.caller().uses(&self.backend().access(), bucket.as_str());
        let records = self.records();
        let drawn = busiest::draw(ended.commands.count());
        let is_slow = ended.took >= slowest::SLOW_CALL && !ended.waits();
        if drawn.is_none() && !is_slow && !records.monitor.is_wanted() && !CALLS_ARE_WATCHED.load(Ordering::Relaxed) {
            return;
        }
        let is_shown_to_tenants = !ended.bucket().is_some_and(is_stranger);
        let count = ended.commands.count();
        if let Some(drawn) = drawn.filter(|_| is_shown_to_tenants) {
            let privileges = self.privileges();
            let client = busiest::ClientKey {
                host: self.caller().address().ip(),
                name: &ended.commands.client_name(),
                identity: privileges.as_ref().map_or("", |privileges| &privileges.user.name),
                protocol: self.protocol.name(),
                bucket: ended.bucket_name(),
            };
            records.busiest.count(&client, ended.key(drawn.place), drawn.calls);
        }
        if is_slow && is_shown_to_tenants {
            records
                .slowest
                .offer(ended.took, || ServedCall { sync_us: self.sync_us(ended), ..self.describe(ended, 0) });
        }
        if records.monitor.is_wanted() && is_shown_to_tenants {
            records.monitor.add((0..count).map(|place| self.describe(ended, place)));
        }
        if CALLS_ARE_WATCHED.load(Ordering::Relaxed) {
            let at_ms = runtime::now().wall_ms;
            for_each_watcher(|watcher| {
                if watcher.filter.wants_call(ended.bucket_name(), ended.took) {
                    (0..count).for_each(|place| watcher.news().push_call(at_ms, || self.describe(ended, place)));
                }
            });
        }
    }

    /// Returns the records of the node. The budgets of its clients remember them, because each call needs them.
    fn records(&self) -> &Records {
        let node = self.backend().node();
        self.client().budgets().records.get_or_init(|| Records::of(node))
    }

    fn describe(&self, ended: &Ended<'_>, place: usize) -> ServedCall {
        let operation = ended.subject.map_or("other", |subject| subject.operation);
        let (command, words) = ended.commands.words(place).unwrap_or((operation, Vec::new()));
        let arguments = words.iter().map(|word| printable_key(word)).collect();
        let words: Vec<&[u8]> =
            if words.is_empty() { vec![ended.key(place)] } else { words.iter().map(|it| &it[..]).collect() };
        let has_escapes =
            words.iter().any(|word| word.iter().take(KEY_CHARS_MAX).any(|byte| !(b' '..=b'~').contains(byte)));
        // The operations of one request can overlap.
        let waited = ended.waited.min(ended.took);
        ServedCall {
            operation: operation.to_owned(),
            protocol: self.protocol.name().to_owned(),
            bucket: ended.bucket_name().to_owned(),
            key: printable_key(ended.key(place)),
            client: self.caller().address().to_string(),
            duration_us: ended.took.as_micros() as u64,
            code: ended.code.to_owned(),
            command: command.to_owned(),
            arguments,
            unescaped: if has_escapes { words.into_iter().map(shortened).collect() } else { Vec::new() },
            client_name: ended.commands.client_name(),
            identity: self.identity_name(),
            waited_us: waited.as_micros() as u64,
            cluster_us: ended.in_cluster.min(ended.took - waited).as_micros() as u64,
            sync_us: 0,
            together: (ended.commands.count() - 1) as u32,
        }
    }

    /// Returns the name of the caller's identity. It is empty if the caller has none.
    fn identity_name(&self) -> String {
        self.privileges().map(|privileges| privileges.user.name.clone()).unwrap_or_default()
    }

    /// Returns how long the last sync of the log took that has the bucket of a write.
    fn sync_us(&self, ended: &Ended<'_>) -> u64 {
        let node = self.backend().node();
        let Some(bucket) = ended.bucket() else { return 0 };
        if !ended.subject.is_some_and(|subject| subject.is_write) {
            return 0;
        }
        let shards = drey_node::node::instruments::log_progress(node);
        let shard = shard_of(group_of(bucket, node.groups()), shards.len() as u32);
        shards.get(shard.0 as usize).map_or(0, |shard| shard.last.min(ended.in_cluster).as_micros() as u64)
    }
}

fn shortened(word: &[u8]) -> Bytes {
    let end = if word.len() > KEY_CHARS_MAX { "…" } else { "" };
    [&word[..word.len().min(KEY_CHARS_MAX)], end.as_bytes()].concat().into()
}

/// Returns the beginning of a key or an argument, with escapes for what is not printable.
pub fn printable_key(key: &[u8]) -> String {
    // No character has more bytes, so this has all that are shown, and one more.
    let start = &key[..key.len().min(4 * (KEY_CHARS_MAX + 2))];
    match std::str::from_utf8(start) {
        Ok(text) => printable(text, KEY_CHARS_MAX),
        Err(cut) if cut.error_len().is_none() && start.len() < key.len() => {
            printable(&String::from_utf8_lossy(start), KEY_CHARS_MAX)
        }
        Err(_) => printable(&start.escape_ascii().to_string(), KEY_CHARS_MAX),
    }
}
