//! A simple model of the state machine: maps in maps, without a store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::Error;
use drey_types::name::{BucketName, Key, KeyRange};
use drey_types::operation::{BatchOp, BucketInfo, Command, Condition, Entry, OpResult, Reply, Write, WriteId};

use super::GROUP;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ModelValue {
    pub(super) version: u64,
    pub(super) value: Bytes,
    pub(super) expiry_ms: Option<u64>,
}

#[derive(Clone)]
pub(super) struct ModelBucket {
    pub(super) info: BucketInfo,
    pub(super) pairs: BTreeMap<Bytes, ModelValue>,
    /// The expiry index. An entry is out of date if a blind put has replaced its value.
    pub(super) index: BTreeSet<(u64, Bytes)>,
    /// The version of the write that created its first keys: that of the bucket, or a later one if
    /// it was emptied or got the keys of another bucket. Then even the bucket `default` has a record
    /// in the store.
    pub(super) data_version: u64,
    clock_ms: u64,
}

/// A session: the first write that is not acknowledged, and the replies from there on.
pub(super) struct ModelSession {
    first_unacked: u64,
    pub(super) replies: BTreeMap<u64, Result<Reply, Error>>,
}

pub(super) struct Model {
    pub(super) version: u64,
    pub(super) clock_ms: u64,
    pub(super) sessions: BTreeMap<u64, ModelSession>,
    pub(super) buckets: BTreeMap<BucketName, ModelBucket>,
}

impl Model {
    pub(super) fn new() -> Model {
        let mut model = Model { version: 0, clock_ms: 0, sessions: BTreeMap::new(), buckets: BTreeMap::new() };
        model.insert(&BucketName::DEFAULT, 0, None, None);
        model
    }

    fn insert(
        &mut self,
        name: &BucketName,
        created_ms: u64,
        default_ttl_ms: Option<u64>,
        max_bytes: Option<u64>,
    ) -> BucketInfo {
        let info = BucketInfo {
            name: name.clone(),
            group: GROUP,
            keys_estimate: 0,
            bytes_estimate: 0,
            default_ttl_ms,
            max_bytes,
            created_ms,
            created_version: Version(self.version),
        };
        let bucket = ModelBucket {
            info: info.clone(),
            pairs: BTreeMap::new(),
            index: BTreeSet::new(),
            data_version: self.version,
            clock_ms: 0,
        };
        self.buckets.insert(name.clone(), bucket);
        info
    }

    /// Applies an entry: removes the keys that have expired at its stamp, then applies the
    /// commands.
    pub(super) fn entry(&mut self, clock_ms: u64, commands: &[Command]) -> Vec<Result<Reply, Error>> {
        self.clock_ms = self.clock_ms.max(clock_ms);
        let mut expired = false;
        for bucket in self.buckets.values_mut() {
            while let Some((expiry_ms, key)) =
                bucket.index.first().cloned().filter(|(expiry_ms, _)| *expiry_ms <= self.clock_ms)
            {
                bucket.index.pop_first();
                if bucket.pairs.get(&key).is_some_and(|value| value.expiry_ms == Some(expiry_ms)) {
                    bucket.pairs.remove(&key);
                    expired = true;
                }
            }
        }
        self.version += u64::from(expired);
        commands.iter().map(|command| self.apply(command)).collect()
    }

    fn apply(&mut self, command: &Command) -> Result<Reply, Error> {
        command.validate()?;
        let Some(WriteId { session: id, sequence, first_unacked }) = command.id else { return self.write(command) };
        let Some(session) = self.sessions.get_mut(&id) else { return Err(Error::SessionExpired) };
        session.first_unacked = session.first_unacked.max(first_unacked);
        session.replies = session.replies.split_off(&session.first_unacked);
        if sequence < session.first_unacked {
            return Err(Error::invalid(format!("write {sequence} of session {id} was already acknowledged")));
        }
        if let Some(reply) = session.replies.get(&sequence) {
            return reply.clone();
        }
        let reply = self.write(command);
        if let Some(session) = self.sessions.get_mut(&id) {
            session.replies.insert(sequence, reply.clone());
        }
        reply
    }

    fn write(&mut self, command: &Command) -> Result<Reply, Error> {
        let name = &command.bucket;
        match &command.write {
            Write::CreateBucket { if_not_exists, created_ms, default_ttl_ms, max_bytes } => {
                match self.buckets.get(name) {
                    Some(bucket) if *if_not_exists => {
                        Ok(Reply::Created { bucket: bucket.info.clone(), created: false })
                    }
                    Some(_) => Err(Error::BucketExists(name.to_string())),
                    None => {
                        self.version += 1;
                        Ok(Reply::Created {
                            bucket: self.insert(name, *created_ms, *default_ttl_ms, *max_bytes),
                            created: true,
                        })
                    }
                }
            }
            Write::DropBucket { .. } if *name == BucketName::DEFAULT => {
                Err(Error::invalid("the bucket \"default\" cannot be dropped"))
            }
            Write::DropBucket { created_version } => {
                let existed = self
                    .buckets
                    .get(name)
                    .is_some_and(|bucket| created_version.is_none_or(|version| version == bucket.info.created_version));
                if existed {
                    self.version += 1;
                    self.buckets.remove(name);
                }
                Ok(Reply::Dropped { existed })
            }
            Write::RenameBucket { to, created_version, replace } => self.rename(name, to, *created_version, *replace),
            Write::SkipVersions { last } => {
                self.version = self.version.max(last.0);
                Ok(Reply::Done)
            }
            Write::OpenSession => {
                self.version += 1;
                let session = ModelSession { first_unacked: 1, replies: BTreeMap::new() };
                self.sessions.insert(self.version, session);
                Ok(Reply::SessionOpened { session: self.version })
            }
            data => {
                let version = &mut self.version;
                let bucket = self.buckets.get_mut(name).ok_or_else(|| Error::BucketNotFound(name.to_string()))?;
                bucket.clock_ms = self.clock_ms;
                bucket.change(version, data)
            }
        }
    }
}

impl Model {
    fn rename(
        &mut self,
        name: &BucketName,
        to: &BucketName,
        created_version: Version,
        replace: bool,
    ) -> Result<Reply, Error> {
        let existing = self.buckets.get(to);
        if let Some(renamed) =
            existing.filter(|bucket| [bucket.info.created_version.0, bucket.data_version].contains(&created_version.0))
        {
            return Ok(Reply::Created { bucket: renamed.info.clone(), created: false });
        }
        let is_renamed =
            |bucket: &&ModelBucket| [bucket.info.created_version.0, bucket.data_version] == [created_version.0; 2];
        if self.buckets.get(name).filter(is_renamed).is_none() {
            return Err(Error::BucketNotFound(name.to_string()));
        }
        let is_default = *to == BucketName::DEFAULT;
        if !replace && existing.is_some_and(|existing| !is_default || !existing.pairs.is_empty()) {
            return Err(Error::BucketExists(to.to_string()));
        }
        self.version += 1;
        let mut bucket = self.buckets.remove(name).expect("it was found");
        bucket.info = match self.buckets.get(to) {
            Some(default) if is_default => default.info.clone(),
            _ => BucketInfo { name: to.clone(), ..bucket.info },
        };
        let info = bucket.info.clone();
        self.buckets.insert(to.clone(), bucket);
        Ok(Reply::Created { bucket: info, created: true })
    }
}

impl ModelBucket {
    fn expiry_ms(&self, ttl_ms: Option<u64>) -> Option<u64> {
        ttl_ms.or(self.info.default_ttl_ms).map(|ttl_ms| self.clock_ms + ttl_ms)
    }

    /// Sets a key. `is_blind` says whether the write did not read the old value.
    fn set(&mut self, key: &Key, version: u64, value: Bytes, expiry_ms: Option<u64>, is_blind: bool) {
        if !is_blind {
            self.unset(key);
        }
        self.index.extend(expiry_ms.map(|expiry_ms| (expiry_ms, key.as_bytes().clone())));
        self.pairs.insert(key.as_bytes().clone(), ModelValue { version, value, expiry_ms });
    }

    fn unset(&mut self, key: &Key) {
        if let Some(ModelValue { expiry_ms: Some(expiry_ms), .. }) = self.pairs.remove(key.as_bytes()) {
            self.index.remove(&(expiry_ms, key.as_bytes().clone()));
        }
    }

    fn remove(&mut self, range: &KeyRange) -> Vec<Bytes> {
        let has = |key: &Bytes| {
            range.start.as_ref().is_none_or(|start| start <= key) && range.end.as_ref().is_none_or(|end| key < end)
        };
        let keys: Vec<Bytes> = self.pairs.keys().filter(|key| has(key)).cloned().collect();
        for key in &keys {
            self.unset(&Key::new(key.clone()).expect("it was one"));
        }
        keys
    }

    fn get(&self, key: &Key) -> Option<ModelValue> {
        let found = self.pairs.get(key.as_bytes()).cloned();
        found.filter(|value| value.expiry_ms.is_none_or(|expiry_ms| expiry_ms > self.clock_ms))
    }

    fn entry(&self, key: &Key, found: ModelValue) -> Entry {
        let ttl_ms = found.expiry_ms.map(|expiry_ms| expiry_ms - self.clock_ms);
        Entry::plain(key.as_bytes().clone(), found.value, Version(found.version), ttl_ms)
    }

    fn change(&mut self, version: &mut u64, write: &Write) -> Result<Reply, Error> {
        Ok(match write {
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                let before = self.get(key);
                let previous = before.clone().filter(|_| *return_previous).map(|found| self.entry(key, found));
                if !holds(condition.as_ref(), before.as_ref()) {
                    let existing = Version(before.map_or(0, |found| found.version));
                    return Ok(Reply::Put { applied: false, version: existing, previous });
                }
                *version += 1;
                let expiry_ms = self.expiry_ms(*ttl_ms);
                let is_blind = condition.is_none() && !*return_previous && expiry_ms.is_none();
                self.set(key, *version, value.clone(), expiry_ms, is_blind);
                Reply::Put { applied: true, version: Version(*version), previous }
            }
            Write::Delete { key, condition, return_previous } => {
                let before = self.get(key);
                let (applied, existed) = (holds(condition.as_ref(), before.as_ref()), before.is_some());
                if applied && existed {
                    *version += 1;
                    self.unset(key);
                }
                let previous = before.filter(|_| *return_previous).map(|found| self.entry(key, found));
                Reply::Delete { applied, existed, version: Version(*version), previous }
            }
            Write::Expire { key, ttl_ms, condition } => {
                let before = self.get(key);
                let existed = before.is_some();
                let applied = holds(condition.as_ref(), before.as_ref());
                if let Some(before) = before.filter(|_| applied) {
                    *version += 1;
                    let expiry_ms = ttl_ms.map(|ttl_ms| self.clock_ms + ttl_ms);
                    self.set(key, *version, before.value, expiry_ms, false);
                }
                Reply::Expire { applied, existed, version: Version(*version) }
            }
            Write::DeleteRange { range, return_keys: false, in_steps: false } if range.is_everything() => {
                if self.pairs.is_empty() {
                    let version = Version(*version);
                    return Ok(Reply::DeleteRange { deleted: Some(0), keys: Vec::new(), more: false, version });
                }
                *version += 1;
                self.pairs.clear();
                self.index.clear();
                self.data_version = *version;
                Reply::DeleteRange { deleted: None, keys: Vec::new(), more: false, version: Version(*version) }
            }
            Write::DeleteRange { range, return_keys, .. } => {
                let removed = self.remove(range);
                *version += u64::from(!removed.is_empty());
                Reply::DeleteRange {
                    deleted: Some(removed.len() as u64),
                    keys: if *return_keys { removed } else { Vec::new() },
                    more: false,
                    version: Version(*version),
                }
            }
            Write::Batch { ops } => {
                let results = self.apply_ops(version, ops)?;
                Reply::Batch { version: Version(*version), results }
            }
            Write::Txn { compare, success, failure } => {
                let succeeded = compare.iter().all(|(key, condition)| holds(Some(condition), self.get(key).as_ref()));
                let results = self.apply_ops(version, if succeeded { success } else { failure })?;
                Reply::Txn { succeeded, version: Version(*version), results }
            }
            _ => {
                unreachable!("not about data")
            }
        })
    }

    /// Applies all operations to a copy, which then replaces the bucket.
    fn apply_ops(&mut self, version: &mut u64, ops: &[BatchOp]) -> Result<Vec<OpResult>, Error> {
        let mut copy = self.clone();
        let next = *version + 1;
        let mut changed = false;
        let mut results = Vec::new();
        for op in ops {
            results.push(match op {
                BatchOp::Put { key, value, ttl_ms } => {
                    let expiry_ms = copy.expiry_ms(*ttl_ms);
                    copy.set(key, next, value.clone(), expiry_ms, expiry_ms.is_none());
                    changed = true;
                    OpResult { affected: 1, ..OpResult::default() }
                }
                BatchOp::Delete { key } => {
                    let existed = copy.get(key).is_some();
                    if existed {
                        copy.unset(key);
                    }
                    changed |= existed;
                    OpResult { affected: u64::from(existed), ..OpResult::default() }
                }
                BatchOp::Get { key } => {
                    OpResult { entry: copy.get(key).map(|found| copy.entry(key, found)), ..OpResult::default() }
                }
                BatchOp::Replace { key, value } => {
                    let expiry_ms = copy.get(key).map_or(copy.expiry_ms(None), |found| found.expiry_ms);
                    copy.set(key, next, value.clone(), expiry_ms, false);
                    changed = true;
                    OpResult { affected: 1, ..OpResult::default() }
                }
                BatchOp::Expire { key, ttl_ms } => {
                    let before = copy.get(key);
                    let affected = u64::from(before.is_some());
                    if let Some(before) = before {
                        copy.set(key, next, before.value, ttl_ms.map(|ttl_ms| copy.clock_ms + ttl_ms), false);
                        changed = true;
                    }
                    OpResult { affected, ..OpResult::default() }
                }
                BatchOp::DeleteRange { range, return_keys } => {
                    let keys = copy.remove(range);
                    changed |= !keys.is_empty();
                    let affected = keys.len() as u64;
                    OpResult { affected, entry: None, keys: if *return_keys { keys } else { Vec::new() } }
                }
                BatchOp::Increment { key, by } => {
                    let before = copy.get(key);
                    let text = before.as_ref().map_or("0".into(), |found| found.value.clone());
                    let text = String::from_utf8(text.to_vec()).expect("text");
                    let cannot = |why| {
                        let key = String::from_utf8_lossy(key.as_bytes());
                        Error::invalid(format!("cannot increment key {key:?}: its value {why}"))
                    };
                    let digits = text.strip_prefix(['+', '-']).unwrap_or(&text);
                    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
                    let why = if is_number { "does not fit into 64 bits" } else { "is not a number" };
                    let number: i64 = text.parse().map_err(|_| cannot(why))?;
                    // The value is, for example, `07`.
                    if number.to_string() != text {
                        return Err(cannot("is not a plain decimal number"));
                    }
                    let sum = number + by;
                    let expiry_ms = before.map_or(copy.expiry_ms(None), |found| found.expiry_ms);
                    copy.set(key, next, sum.to_string().into(), expiry_ms, false);
                    changed = true;
                    let made = copy.pairs[key.as_bytes()].clone();
                    OpResult { affected: 1, entry: Some(copy.entry(key, made)), keys: Vec::new() }
                }
                BatchOp::Append { key, value } => {
                    let before = copy.get(key);
                    let bytes = before.as_ref().map_or(Bytes::new(), |found| found.value.clone());
                    let expiry_ms = before.map_or(copy.expiry_ms(None), |found| found.expiry_ms);
                    copy.set(key, next, [bytes, value.clone()].concat().into(), expiry_ms, false);
                    changed = true;
                    OpResult { affected: 1, ..OpResult::default() }
                }
            });
        }
        if changed {
            *version = next;
        }
        *self = copy;
        Ok(results)
    }
}

fn holds(condition: Option<&Condition>, before: Option<&ModelValue>) -> bool {
    match condition {
        None => true,
        Some(Condition::VersionIs(Version(0))) | Some(Condition::Exists(false)) => before.is_none(),
        Some(Condition::VersionIs(Version(wanted))) => before.is_some_and(|found| found.version == *wanted),
        Some(Condition::ValueIs(wanted)) => before.is_some_and(|found| found.value == *wanted),
        Some(Condition::Exists(true)) => before.is_some(),
    }
}
