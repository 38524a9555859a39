//! Shows the reference model what drey has: the commands of an entry, the contents of a
//! store, and the changes for watchers. All of it comes in the model's plain types.

pub(crate) mod collections;
mod history;
mod keyspace;
pub(crate) mod members;
mod sessions;

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::entry::{EntryCommands, Stamp, format_of};
use drey_machine::feed::{RecentChange, RecentChanges, RecentKind};
use drey_machine::history::{History, Order, Past, State as Keys};
use drey_machine::protection::Protection;
use drey_machine::record::{Lineage, StoredRecord, ValueRecord};
use drey_machine::rounds::receipts::Receipts;
use drey_machine::{Bucket, Machine, StoredPages};
use drey_types::collection::{Collection, Kind};
use drey_types::error::failure::Failure;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::Command;
use imbl::{OrdMap, Vector};

use crate::inspection::collections::InspectCollection;
use crate::inspection::history::InspectHistory;
use crate::inspection::members::InspectMembers;
use crate::inspection::sessions::InspectSessions;
use crate::state as plain;
use crate::state::{ChangeKind, Content, Event, Note};
pub(crate) use drey_types::operation::replay::{Kind as StoredKind, Step as ReplayStep};
use drey_types::store::Read;
use drey_types::{Term, Version};

/// An entry of the log, with the whole command if it has the last piece of one.
pub(crate) struct DecodedEntry {
    pub term: Term,
    pub format: u16,
    pub epoch: u64,
    pub stamp: Stamp,
    pub ends_outage: bool,
    pub is_fenced: bool,
    pub bytes: usize,
    /// None stands for a command that cannot be read.
    pub commands: Vec<Option<(Command, Receipts)>>,
}

/// A bucket with the id of its history.
type HistoryName = (BucketName, Version);

/// Decodes the entries of one group, in their order.
#[derive(Default)]
pub(crate) struct EntryDecoder {
    term: Term,
    pieces: Vec<u8>,
}

impl EntryDecoder {
    /// Returns None for an entry that must change nothing: it is empty, or cannot be read.
    pub(crate) fn decode(&mut self, entry: &Committed) -> Option<DecodedEntry> {
        if std::mem::replace(&mut self.term, entry.term) != entry.term {
            self.pieces.clear();
        }
        let mut input = EntryCommands::new(entry.commands.clone()).ok().filter(|_| !entry.commands.is_empty())?;
        if let Some(piece) = input.piece.take() {
            let mut joined = std::mem::take(&mut self.pieces);
            if piece.offset as usize != joined.len() || piece.bytes.is_empty() {
                return None;
            }
            joined.extend_from_slice(&piece.bytes);
            if piece.is_last { input.complete(joined.into()) } else { self.pieces = joined }
        }
        let mut commands = Vec::new();
        while let Some(command) = input.next_command() {
            commands.push(command.ok().map(|command| (command, input.receipts.clone())));
        }
        let EntryCommands { epoch, stamp, ends_outage, is_fenced, .. } = input;
        let (format, bytes) = (format_of(&entry.commands), entry.commands.len());
        Some(DecodedEntry { term: entry.term, format, epoch, stamp, ends_outage, is_fenced, bytes, commands })
    }
}

/// Returns the number that a new history has for life.
pub(crate) fn origin_of(name: &BucketName, id: Version, clock_ms: u64) -> u64 {
    History::new(name, id, 0, clock_ms).origin
}

impl From<StoredKind> for ChangeKind {
    fn from(kind: StoredKind) -> ChangeKind {
        match kind {
            StoredKind::Put => ChangeKind::Put,
            StoredKind::Delete => ChangeKind::Delete,
            StoredKind::Expire => ChangeKind::Expire,
            StoredKind::Clear => ChangeKind::Clear,
        }
    }
}

/// What the model reads of [`StoredRecord`].
pub(crate) trait InspectStoredRecord {
    fn contents(self, pages: StoredPages) -> Result<plain::Value, Failure>;
}

impl InspectStoredRecord for StoredRecord {
    fn contents(self, pages: StoredPages) -> Result<plain::Value, Failure> {
        let Lineage { created, puts, lease, attributes } = self.header.lineage;
        let record = ValueRecord::from(self);
        let content = match record.head(&[])? {
            Some(head) => Content::Collection(Collection::open(head, pages).contents()?),
            None => Content::Plain(record.value),
        };
        let value = plain::Value::new(content, record.version, record.expiry_ms);
        Ok(plain::Value { created, puts, lease, attributes, ..value })
    }
}

/// Reads all keys of a state, page by page.
fn read_all(keys: Keys, pages: StoredPages) -> Result<OrdMap<Bytes, plain::Value>, Failure> {
    let mut all = OrdMap::new();
    let mut rest = Some(KeyRange::default());
    while let Some(range) = rest {
        let span = keys.span(&range, Order::default(), usize::MAX)?;
        for (key, record) in span.records {
            all.insert(key, record.contents(pages)?);
        }
        rest = span.rest;
    }
    Ok(all)
}

/// What the model reads of [`Machine`].
pub(crate) trait InspectMachine {
    /// Reads the whole state.
    fn contents(&self, reader: &dyn Read) -> Result<plain::State, Failure>;

    fn bucket_contents(&self, reader: &dyn Read, name: &BucketName, bucket: &Bucket) -> Result<plain::Bucket, Failure>;

    fn pages_of<'a>(&self, reader: &'a dyn Read, bucket: &Bucket) -> StoredPages<'a>;

    fn past_of<'a>(&'a self, reader: &'a dyn Read, name: &BucketName) -> Option<Past<'a>>;

    /// Reads the keys that a bucket with history had at a version.
    fn keys_at(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        version: Version,
    ) -> Result<OrdMap<Bytes, plain::Value>, Failure>;

    /// Opens the collection of a key as a round does, or else a new one of this type.
    fn collection_or_new<'a>(
        &self,
        reader: &'a dyn Read,
        name: &BucketName,
        key: Option<&Bytes>,
        kind: Kind,
    ) -> Result<Collection<StoredPages<'a>>, Failure>;

    /// Forgets the changes so far, and keeps the next ones as if each bucket had a watcher.
    fn watch_everything(&mut self, with_previous: bool);

    /// Returns the changes since [`Machine::watch_everything`], which was called at `version`: those of the
    /// group, and those of each history with its id. drey may drop changes from memory, so a list can be missing.
    fn watched_changes(&self, version: Version) -> Vec<(Option<HistoryName>, Vector<Event>)>;
}

impl InspectMachine for Machine {
    fn contents(&self, reader: &dyn Read) -> Result<plain::State, Failure> {
        let mut buckets = OrdMap::new();
        for (name, bucket) in self.buckets.records.iter() {
            buckets.insert(name.clone(), self.bucket_contents(reader, name, bucket)?);
        }
        Ok(plain::State {
            version: self.version(),
            clock_ms: self.clock_ms(),
            buckets,
            sessions: self.sessions.contents(),
            cluster: self.members.as_ref().map(|members| members.contents()),
        })
    }

    fn bucket_contents(&self, reader: &dyn Read, name: &BucketName, bucket: &Bucket) -> Result<plain::Bucket, Failure> {
        let Bucket { created_version, created_ms, default_ttl_ms, max_bytes, emptied_version } = *bucket;
        let pages = self.pages_of(reader, bucket);
        let keys = Keys::current(reader, self.generation().data(bucket.data_version()), 0);
        Ok(plain::Bucket {
            created_version,
            created_ms,
            emptied_version,
            default_ttl_ms,
            max_bytes,
            keys: read_all(keys, pages)?,
            history: self.past_of(reader, name).map(|past| past.contents(pages)).transpose()?,
            functions: self.catalog().functions(reader, name)?.map(|entry| (entry.version, entry.value)),
            protection: self.buckets.protected.get(name).map(|protection| match protection {
                Protection::AllKeys => plain::Protection::AllKeys,
                Protection::NearlyAllKeys => plain::Protection::NearlyAllKeys,
            }),
            policy: self.policy(name).map(|policy| plain::Policy {
                evicts: policy.evicts,
                had_default_ttl: policy.had_default_ttl,
                evicted_keys: policy.evicted_keys,
                step: policy.step,
                is_resumed: Note::default(),
            }),
            import: self.buckets.imports.get(name).cloned(),
            had_collections: Note::default(),
        })
    }

    fn pages_of<'a>(&self, reader: &'a dyn Read, bucket: &Bucket) -> StoredPages<'a> {
        StoredPages { reader, heap: self.generation().heap(bucket.data_version()) }
    }

    fn past_of<'a>(&'a self, reader: &'a dyn Read, name: &BucketName) -> Option<Past<'a>> {
        Some(Past {
            reader,
            history: self.buckets.histories.get(name)?,
            generation: self.generation(),
            data_version: self.buckets.records.get(name)?.data_version(),
            clock_ms: self.clock_ms(),
            walls_ahead_ms: 0,
            has_chains: true,
        })
    }

    fn keys_at(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        version: Version,
    ) -> Result<OrdMap<Bytes, plain::Value>, Failure> {
        let past = self.past_of(reader, name).ok_or_else(|| drey_types::Error::no_history(name))?;
        read_all(past.state(version), self.pages_of(reader, self.bucket(name)?))
    }

    fn collection_or_new<'a>(
        &self,
        reader: &'a dyn Read,
        name: &BucketName,
        key: Option<&Bytes>,
        kind: Kind,
    ) -> Result<Collection<StoredPages<'a>>, Failure> {
        let bucket = self.buckets.records.get(name).copied().unwrap_or_default();
        let pages = self.pages_of(reader, &bucket);
        let keys = Keys::current(reader, self.generation().data(bucket.data_version()), 0);
        let record = key.map(|key| keys.get(key)).transpose()?.flatten();
        let head = record.map(|record| ValueRecord::from(record).head(&[])).transpose()?.flatten();
        Ok(head.map_or_else(|| Collection::new(kind, pages), |head| Collection::open(head, pages)))
    }

    fn watch_everything(&mut self, with_previous: bool) {
        self.recent_changes = RecentChanges::after(self.version());
        if with_previous {
            self.recent_changes.want_previous();
        }
        let watch = |(name, history): (&BucketName, &History)| (name.clone(), RecentChanges::after(history.version()));
        self.watched_histories = self.buckets.histories.iter().map(watch).collect();
    }

    fn watched_changes(&self, version: Version) -> Vec<(Option<HistoryName>, Vector<Event>)> {
        let events = |recent: &RecentChanges, history| recent.all().map(|change| change.event(history)).collect();
        let mut lists = Vec::new();
        if !self.recent_changes.has_forgotten_since(version) {
            lists.push((None, events(&self.recent_changes, None)));
        }
        for (name, recent) in self.watched_histories.iter() {
            let id = self.buckets.histories[name].id;
            lists.push((Some((name.clone(), id)), events(recent, Some(id))));
        }
        lists
    }
}

/// What the model reads of [`RecentChange`].
pub(crate) trait InspectRecentChange {
    fn event(&self, history: Option<Version>) -> Event;
}

impl InspectRecentChange for RecentChange {
    fn event(&self, history: Option<Version>) -> Event {
        let (kind, new, is_plain) = match &self.kind {
            RecentKind::Put { value, expiry_ms, content, .. } => {
                let is_plain = *content == drey_types::operation::Content::Value;
                (ChangeKind::Put, Some((value.clone(), expiry_ms.map(u64::from))), is_plain)
            }
            RecentKind::Delete(_) => (ChangeKind::Delete, None, true),
            RecentKind::Expire(_) => (ChangeKind::Expire, None, true),
            RecentKind::Clear => (ChangeKind::Clear, None, true),
            RecentKind::Drop => (ChangeKind::Drop, None, true),
        };
        let previous = self.previous.as_deref().filter(|previous| is_plain && !previous.is_head);
        Event {
            bucket: self.bucket.clone(),
            history,
            version: self.version,
            kind,
            key: self.key().cloned().unwrap_or_default(),
            new,
            previous: previous.map(|previous| (previous.value.clone(), previous.version)),
        }
    }
}
