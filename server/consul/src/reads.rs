//! Reads a key or a prefix, with its index.
//!
//! The index is the version of the last change, which may be a deletion. If the history does not tell that version, it
//! is the bucket's. That is never too low, so it hides no change. The node remembers what each index has stood for,
//! because a client may come back with it when the history no longer reaches back to it.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::operation::keyspace::Query;
use drey_core::operation::{KeyValue, ReadMode};
use drey_core::{Error, Version};
use drey_node::node::known_indexes::{Fingerprint, IndexUse};
use drey_service::TIMEOUT_DEFAULT_MS;
use memchr::memmem::Finder;

use crate::request::Request;

#[derive(PartialEq, Eq)]
pub(crate) enum Shape {
    Key,
    Tree,
    /// The keys of a tree, without their values.
    Names,
    /// The same, each only up to this separator.
    Children(String),
}

/// What a request reads.
pub(crate) struct Selection<'a> {
    pub request: &'a Request<'a>,
    pub shape: Shape,
    /// The keys, as far as the caller may read them.
    pub ranges: Vec<KeyRange>,
}

/// The keys of a selection at one version of the bucket.
#[derive(Default)]
pub(crate) struct State {
    pub version: Version,
    pub entries: Vec<KeyValue>,
    pub summary: Summary,
    pub last_change: Option<Version>,
}

/// What tells the states of a selection apart. While the newest version stays, keys can only have been deleted. So two
/// states with the same summary have the same keys and values.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The number of keys, and the highest of their versions.
    pub count: u64,
    pub newest: Version,
}

impl State {
    fn of(version: Version, entries: Vec<KeyValue>) -> State {
        let newest = entries.iter().map(|found| found.entry.version).max().unwrap_or_default();
        State { version, summary: Summary { count: entries.len() as u64, newest }, entries, last_change: None }
    }

    pub(crate) fn index(&self) -> Version {
        self.last_change.unwrap_or(self.version)
    }
}

impl Selection<'_> {
    fn queries(&self, at: Option<Version>) -> impl Iterator<Item = Query> {
        self.ranges.iter().map(move |range| {
            let mut query = Query::new(range.clone());
            query.read.keys_only = self.shape != Shape::Tree;
            query.read.at = at;
            query
        })
    }

    pub(crate) async fn read(&self, mode: ReadMode) -> Result<State, Error> {
        if self.shape != Shape::Key {
            return Box::pin(self.read_prefix(mode)).await;
        }
        let (header, found) = self.request.keyspace.0.page(mode, Query::new(self.ranges[0].clone())).await?;
        let last_change = found.entries.first().map(|found| found.entry.version);
        Ok(State { last_change, ..State::of(header.version, found.entries) })
    }

    async fn read_prefix(&self, mode: ReadMode) -> Result<State, Error> {
        let keyspace = self.request.keyspace;
        let state = if let Shape::Children(separator) = &self.shape {
            self.read_children(mode, separator).await?
        } else {
            let (version, found) = keyspace.query_all(mode, self.queries(None).collect()).await?;
            State::of(version, found.into_iter().flat_map(|found| found.entries).collect())
        };
        let last_change = keyspace.last_change(mode, self.ranges.clone(), state.summary.newest, state.version).await?;
        Ok(State { last_change, ..state })
    }

    /// Holds only a page of the keys at a time, because a few folders can have millions.
    async fn read_children(&self, mode: ReadMode, separator: &str) -> Result<State, Error> {
        let keyspace = self.request.keyspace;
        let version = keyspace.0.describe(mode, TIMEOUT_DEFAULT_MS).await?.header.version;
        let mut state = State { version, ..State::default() };
        let mut bytes = 0;
        // Preparing the search reads the whole separator, which can be far longer than the keys.
        let separator = Finder::new(separator);
        for query in self.queries(Some(version)) {
            let mut next = Some(query);
            while let Some(query) = next {
                let page = match bytes {
                    0 => keyspace.0.page(mode, query.clone()).await?.1,
                    _ => keyspace.next_page(mode, query.clone(), bytes).await?,
                };
                next = query.after(&page, version);
                for mut found in page.entries {
                    state.summary.count += 1;
                    state.summary.newest = state.summary.newest.max(found.entry.version);
                    let child = child_of(&found.entry.key, self.request.argument.len(), &separator);
                    if state.entries.last().is_none_or(|last| last.entry.key != child) {
                        // A slice would keep the page in memory.
                        found.entry.key = Bytes::copy_from_slice(child);
                        found.entry.value = Bytes::new();
                        bytes += found.size();
                        state.entries.push(found);
                    }
                }
            }
        }
        Ok(state)
    }

    /// Returns whether a state is that of a single key which exists. Its index is always the key's own version.
    pub(crate) fn is_existing_key(&self, state: &State) -> bool {
        self.shape == Shape::Key && state.summary.count > 0
    }

    /// Returns the fingerprint of the fact that the keys had this summary at an index.
    pub(crate) fn fingerprint(&self, summary: Summary, index: Version) -> Fingerprint {
        let mut hash = self.request.keyspace.reply_hash("keys");
        for range in &self.ranges {
            hash.add_bytes(range.start.as_deref());
            hash.add_bytes(range.end.as_deref());
        }
        hash.add_number(summary.count);
        hash.add_number(summary.newest.0);
        hash.with_indexes(&[index.0])
    }

    /// Remembers the index of a state that a client gets.
    pub(crate) fn remember(&self, state: &State, usage: IndexUse) {
        if !self.is_existing_key(state) {
            self.request.keyspace.remember(self.fingerprint(state.summary, state.index()), usage);
        }
    }

    /// Returns the number of keys at a version, unless that cannot be read.
    pub(crate) async fn count_at(&self, version: Version) -> Option<u64> {
        let mut queries: Vec<_> = self.queries(Some(version)).collect();
        queries.iter_mut().for_each(|query| query.count_only = true);
        let (_, found) = self.request.keyspace.query_all(self.request.mode, queries).await.ok()?;
        Some(found.iter().map(|found| found.count).sum())
    }
}

/// Cuts a key behind the first separator after its prefix.
fn child_of<'a>(key: &'a [u8], prefix_len: usize, separator: &Finder) -> &'a [u8] {
    let at = separator.find(&key[prefix_len..]);
    at.map_or(key, |at| &key[..prefix_len + at + separator.needle().len()])
}
