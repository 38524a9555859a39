//! Keys with their values, versions and times to live.
//!
//! All changes of one write have one version. A write that changes nothing uses no version.

use std::ops::Bound;

use bytes::Bytes;
use drey_types::Version;
use drey_types::format::corrections;
use drey_types::knobs::Knob;
use drey_types::limits::{DELETE_STEP_KEYS_MAX, EMPTYINGS_KEPT_MAX, TTL_MS_MAX};
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::locks::{Attributes, Behavior};
use drey_types::operation::{Condition, Content as Shown, Entry, KeyValue, Reply};
use drey_types::unfinished_buckets::is_unfinished;
use imbl::OrdMap;

use super::Model;
use super::entries::LARGE_BYTES;
use crate::refusal::{Why, require};
use crate::state::{Answer, Bucket, ChangeKind, Content, Event, Note, Value};

/// When a new value expires.
#[derive(Clone, Copy)]
pub(super) enum Expiry {
    /// A client has chosen this time to live. `None` means that the key stays.
    Chosen(Option<u64>),
    /// The time to live is that of another key, so it may be a bucket's default.
    Carried(u64),
    /// The bucket's default applies, except to a key that a session has locked.
    Default,
    /// An existing key keeps its time. A new key gets the bucket's default.
    Kept,
    /// The key expires at this time, or never.
    At(Option<u64>),
}

/// What a new value does to the lease, the lock and the flags of its key. Only a history has these.
#[derive(Clone, Copy)]
pub(super) enum Ties {
    /// The key leaves its lease. A lock is advisory, so it stays with its holder.
    Plain,
    /// The key gets this lease, and loses its lock unless that is the same lease.
    Lease(u64),
    /// The key gets exactly these.
    Exactly(u64, Attributes),
}

/// Returns the keys of a range, in order.
pub(super) fn within<'a>(
    keys: &'a OrdMap<Bytes, Value>,
    range: &'a KeyRange,
) -> impl Iterator<Item = (&'a Bytes, &'a Value)> {
    let start = range.start.clone().map_or(Bound::Unbounded, Bound::Included);
    keys.range((start, Bound::Unbounded)).take_while(|(key, _)| range.end.as_ref().is_none_or(|end| *key < end))
}

impl Value {
    pub(crate) fn new(content: Content, version: Version, expiry_ms: Option<u64>) -> Value {
        Value {
            content,
            version,
            expiry_ms,
            created: version,
            puts: 1,
            lease: 0,
            attributes: Attributes::default(),
            has_client_ttl: Note(false),
            is_unfinished: Note(false),
        }
    }

    pub(super) fn plain(&self) -> Option<&Bytes> {
        if let Content::Plain(bytes) = &self.content { Some(bytes) } else { None }
    }

    /// Returns the value as reads show it. A collection shows its summary.
    pub(super) fn shown(&self) -> Bytes {
        match &self.content {
            Content::Plain(bytes) => bytes.clone(),
            Content::Collection(collection) => collection.summary().to_value(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        match &self.content {
            Content::Plain(bytes) => bytes.len() as u64,
            Content::Collection(collection) => collection.summary().bytes,
        }
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms)
    }
}

impl Bucket {
    /// Returns the time up to which expired keys are hidden. In a history, the state at a version never
    /// changes, so only a sweep removes a key. In an import, only the source does.
    pub(super) fn hidden_ms(&self, now_ms: u64) -> u64 {
        match (&self.history, &self.import) {
            (Some(history), _) => history.began_ms,
            (None, Some(import)) => import.began_ms,
            (None, None) => now_ms,
        }
    }
}

pub(super) fn holds(condition: Option<&Condition>, found: Option<&Value>) -> bool {
    match condition {
        None => true,
        Some(Condition::VersionIs(version)) => found.map_or(Version(0), |value| value.version) == *version,
        Some(Condition::ValueIs(bytes)) => found.and_then(Value::plain) == Some(bytes),
        Some(Condition::Exists(exists)) => found.is_some() == *exists,
    }
}

impl Model {
    /// Returns the value of a key, unless it has expired.
    pub(crate) fn get(&self, name: &BucketName, key: &Bytes) -> Result<Option<Value>, Why> {
        let bucket = self.bucket(name)?;
        Ok(bucket.keys.get(key).filter(|value| !value.has_expired(bucket.hidden_ms(self.state.clock_ms))).cloned())
    }

    /// Returns the keys of a range that have not expired, now or at a version of the history.
    pub(crate) fn list(
        &self,
        name: &BucketName,
        range: &KeyRange,
        at: Option<Version>,
    ) -> Result<Vec<(Bytes, Value)>, Why> {
        let bucket = self.bucket(name)?;
        let keys = at.map_or_else(|| bucket.keys.clone(), |version| bucket.keys_at(version));
        let live = within(&keys, range).filter(|(_, value)| !value.has_expired(bucket.hidden_ms(self.state.clock_ms)));
        Ok(live.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    pub(super) fn entry(&self, key: &Bytes, value: &Value) -> Entry {
        Entry {
            key: key.clone(),
            value: value.shown(),
            version: value.version,
            ttl_ms: value.expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(self.state.clock_ms).max(1)),
            content: if value.plain().is_some() { Shown::Value } else { Shown::Collection },
        }
    }

    /// A read shows the time of a lease as the TTL of a key that will end with it, up to the longest TTL of a key.
    pub(crate) fn entry_for_reads(&self, name: &BucketName, key: &Bytes, value: &Value) -> Entry {
        let ends_with_lease = value.lease != 0 && value.attributes.lock != Some(Behavior::Release);
        if !ends_with_lease {
            return self.entry(key, value);
        }
        let lease = self.keyspace(name).and_then(|keyspace| keyspace.leases.get(&value.lease));
        let expiry_ms = lease.map_or(0, |lease| lease.expiry_ms).min(self.state.clock_ms + TTL_MS_MAX);
        self.entry(key, &Value { expiry_ms: Some(expiry_ms), ..value.clone() })
    }

    pub(super) fn key_value(&self, key: &Bytes, value: &Value) -> KeyValue {
        let Value { created, puts, lease, attributes, .. } = *value;
        KeyValue { entry: self.entry(key, value).into_plain(), created, puts, lease, attributes }
    }

    /// Returns the time at which a key expires that gets the bucket's default now.
    pub(super) fn default_expiry_ms(&self, name: &BucketName) -> Result<Option<u64>, Why> {
        Ok(self.bucket(name)?.default_ttl_ms.map(|ttl_ms| self.state.clock_ms + ttl_ms))
    }

    /// Gives a key a new value.
    pub(super) fn set(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        content: Content,
        (expiry, ties): (Expiry, Ties),
        version: Version,
    ) -> Result<Value, Why> {
        let old = self.get(name, key)?;
        let has_history = self.history(name).is_ok();
        let is_locked = has_history && old.as_ref().is_some_and(|old| old.attributes.lock.is_some());
        let now_ms = self.state.clock_ms;
        let mut new = Value::new(content, version, None);
        match (expiry, &old) {
            (Expiry::Chosen(ttl_ms), _) => {
                new.expiry_ms = ttl_ms.map(|ttl_ms| now_ms + ttl_ms);
                new.has_client_ttl = Note(true);
            }
            (Expiry::Carried(_) | Expiry::Default, _) if is_locked => {}
            (Expiry::Carried(ttl_ms), _) => new.expiry_ms = Some(now_ms + ttl_ms),
            (Expiry::Default, _) | (Expiry::Kept, None) => new.expiry_ms = self.default_expiry_ms(name)?,
            (Expiry::Kept, Some(old)) => {
                new.expiry_ms = old.expiry_ms;
                new.has_client_ttl = old.has_client_ttl.clone();
            }
            (Expiry::At(expiry_ms), _) => new.expiry_ms = expiry_ms,
        }
        if has_history {
            let before = old.unwrap_or(Value { puts: 0, ..new.clone() });
            // A restore writes each key once more, which must not take it off its lease.
            let keeps_lease = is_locked || is_unfinished(name);
            // For a key with a lease, the lease is its time to live.
            let is_update = matches!(expiry, Expiry::Kept) && self.format >= corrections::UPDATE_KEEPS_LEASE;
            new.created = before.created;
            new.puts = before.puts + 1;
            new.lease = match ties {
                Ties::Plain if keeps_lease || is_update => before.lease,
                Ties::Lease(0) if is_locked => before.lease,
                Ties::Plain => 0,
                Ties::Lease(lease) | Ties::Exactly(lease, _) => lease,
            };
            new.attributes = match ties {
                Ties::Exactly(_, attributes) => attributes,
                _ if new.lease == before.lease => before.attributes,
                _ => Attributes { lock: None, ..before.attributes },
            };
        }
        self.change(name, key, ChangeKind::Put, Some(new.clone()), version)?;
        Ok(new)
    }

    /// Stores or removes a value, and tells watchers. Each change of a single key goes through here.
    pub(super) fn change(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        kind: ChangeKind,
        new: Option<Value>,
        version: Version,
    ) -> Result<(), Why> {
        let live = self.get(name, key)?;
        let keys = &mut self.bucket_mut(name)?.keys;
        let stored = match new.clone() {
            Some(new) => keys.insert(key.clone(), new),
            None => keys.remove(key),
        };
        let history = self.history(name).ok().map(|history| history.id);
        // Without a history, the removal of an expired key still shows its value.
        let previous = if history.is_none() && new.is_none() { stored } else { live.clone() };
        let is_plain = new.as_ref().is_none_or(|new| new.plain().is_some());
        self.events.push_back(Event {
            bucket: name.clone(),
            history,
            version,
            kind,
            key: key.clone(),
            new: new.as_ref().map(|new| (new.shown(), new.expiry_ms)),
            previous: if is_plain { previous.and_then(|old| Some((old.plain()?.clone(), old.version))) } else { None },
        });
        match history {
            Some(_) => self.record(name, key, kind, (live, new), version),
            None => {
                self.state.version = version;
                Ok(())
            }
        }
    }

    /// Tells watchers about a change of a whole bucket.
    pub(super) fn announce(&mut self, name: &BucketName, history: Option<Version>, kind: ChangeKind, version: Version) {
        let bucket = name.clone();
        self.events.push_back(Event { bucket, history, version, kind, key: Bytes::new(), new: None, previous: None });
    }

    /// Returns the version that the next change of a bucket gets.
    pub(super) fn next_version(&self, name: &BucketName) -> Version {
        self.version_of(name).next()
    }

    pub(super) fn put(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        value: &Bytes,
        ttl_ms: Option<u64>,
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Result<Reply, Why> {
        let old = self.get(name, key)?;
        let previous = if return_previous { old.as_ref().map(|old| self.entry(key, old)) } else { None };
        if !holds(condition, old.as_ref()) {
            return Ok(Reply::Put { applied: false, version: old.map_or(Version(0), |old| old.version), previous });
        }
        self.check_history_room(name)?;
        let version = self.next_version(name);
        let expiry = if ttl_ms.is_some() { Expiry::Chosen(ttl_ms) } else { Expiry::Default };
        self.set(name, key, Content::Plain(value.clone()), (expiry, Ties::Plain), version)?;
        Ok(Reply::Put { applied: true, version, previous })
    }

    pub(super) fn delete(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        condition: Option<&Condition>,
        return_previous: bool,
    ) -> Result<Reply, Why> {
        let old = self.get(name, key)?;
        let applied = holds(condition, old.as_ref());
        if applied && old.is_some() {
            self.change(name, key, ChangeKind::Delete, None, self.next_version(name))?;
        }
        let previous = if return_previous { old.as_ref().map(|old| self.entry(key, old)) } else { None };
        Ok(Reply::Delete { applied, existed: old.is_some(), version: self.version_of(name), previous })
    }

    pub(super) fn expire(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        ttl_ms: Option<u64>,
        condition: Option<&Condition>,
    ) -> Result<Reply, Why> {
        let old = self.get(name, key)?;
        let existed = old.is_some();
        let applied = holds(condition, old.as_ref());
        if applied && let Some(old) = old {
            self.change_expiry(name, key, old, Expiry::Chosen(ttl_ms), self.next_version(name))?;
        }
        Ok(Reply::Expire { applied, existed, version: self.version_of(name) })
    }

    /// Writes a value again with another time to live.
    pub(super) fn change_expiry(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        old: Value,
        expiry: Expiry,
        version: Version,
    ) -> Result<(), Why> {
        self.check_history_room(name)?;
        let is_unfinished = old.is_unfinished.0 && old.plain().is_none();
        self.set(name, key, old.content, (expiry, Ties::Plain), version)?;
        self.bucket_mut(name)?.keys[key].is_unfinished = Note(is_unfinished);
        Ok(())
    }

    pub(super) fn delete_range(
        &mut self,
        name: &BucketName,
        range: &KeyRange,
        return_keys: bool,
        in_steps: bool,
        answer: &Answer,
    ) -> Result<Reply, Why> {
        let version = self.next_version(name);
        let bucket = self.bucket(name)?;
        let emptyings = bucket.history.as_ref().map_or(0, |history| history.emptyings());
        // A whole bucket is emptied at once, without a count of its keys. A history can keep only so many
        // emptyings, and then lists the keys one by one.
        if range.is_everything() && !return_keys && !in_steps && emptyings < Knob::EmptyingsKept.or(EMPTYINGS_KEPT_MAX)
        {
            let deleted = bucket.keys.is_empty().then_some(0);
            if deleted.is_none() {
                self.empty(name, version)?;
            }
            return Ok(Reply::DeleteRange { deleted, keys: Vec::new(), more: false, version: self.version_of(name) });
        }
        let keys_max = match answer {
            _ if !in_steps => usize::MAX,
            // A step may end earlier if its values are large.
            Ok(Reply::DeleteRange { deleted: Some(count @ 1..), more: true, .. })
                if bucket.bytes_with_history() >= LARGE_BYTES as u64 && (*count as usize) < DELETE_STEP_KEYS_MAX =>
            {
                *count as usize
            }
            _ => DELETE_STEP_KEYS_MAX,
        };
        let more = within(&bucket.keys, range).nth(keys_max).is_some();
        let keys = self.remove_range(name, range, keys_max, version)?;
        let deleted = Some(keys.len() as u64);
        let keys = if return_keys { keys } else { Vec::new() };
        Ok(Reply::DeleteRange { deleted, keys, more, version: self.version_of(name) })
    }

    /// Removes the first keys of a range, also the expired ones. Returns those that had not expired.
    pub(super) fn remove_range(
        &mut self,
        name: &BucketName,
        range: &KeyRange,
        keys_max: usize,
        version: Version,
    ) -> Result<Vec<Bytes>, Why> {
        let stored = self.bucket(name)?.keys.clone();
        let mut deleted = Vec::new();
        for (key, _) in within(&stored, range).take(keys_max) {
            let is_live = self.get(name, key)?.is_some();
            self.change(name, key, if is_live { ChangeKind::Delete } else { ChangeKind::Expire }, None, version)?;
            deleted.extend(is_live.then(|| key.clone()));
        }
        Ok(deleted)
    }

    /// Removes all keys of a bucket as one change.
    pub(super) fn empty(&mut self, name: &BucketName, version: Version) -> Result<(), Why> {
        let emptied_version = Some(self.state.version.next());
        let bucket = self.bucket_mut(name)?;
        bucket.emptied_version = emptied_version;
        bucket.had_collections = Note(false);
        let cleared = std::mem::take(&mut bucket.keys);
        let history = bucket.history.as_ref().map(|history| history.id);
        self.announce(name, history, ChangeKind::Clear, version);
        if history.is_some() {
            return self.record_emptying(name, cleared, version);
        }
        self.state.version = version;
        Ok(())
    }

    /// Returns the value of a key for an operation that a collection does not have.
    pub(super) fn get_plain(&self, name: &BucketName, key: &Bytes) -> Result<Option<Value>, Why> {
        let found = self.get(name, key)?;
        require(found.as_ref().is_none_or(|value| value.plain().is_some()), Why::WrongType)?;
        Ok(found)
    }
}
