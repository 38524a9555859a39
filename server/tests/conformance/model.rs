//! A simple model of drey, based on maps, which determines the expected replies.
//!
//! Versions count the writes of all buckets. The version in a reply is 0 if nothing was written,
//! because the real version also depends on writes to other buckets of the group.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::limits::{DELETE_STEP_KEYS_MAX, KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, BucketInfo, Condition, Entry, OpResult, Page, Reply};
use drey_core::{GroupId, Version};
use drey_node::BucketOptions;

use super::table::{CURRENT, Request};

/// A reply, or an error code.
pub(super) type Answer = Result<Reply, &'static str>;

type Entries = BTreeMap<Bytes, Entry>;

#[derive(Default)]
pub(super) struct Model {
    buckets: BTreeMap<String, Bucket>,
    writes: u64,
}

#[derive(Clone)]
struct Bucket {
    options: BucketOptions,
    entries: Entries,
}

impl Model {
    /// Applies a request to a bucket, and returns the expected reply.
    pub(super) fn answer(&mut self, name: &str, request: &Request) -> Answer {
        if name.contains(' ') {
            return Err("invalid_argument");
        }
        let next = Version(self.writes + 1);
        let answer = match request {
            Request::CreateBucket(options) => self.create(name, *options),
            Request::DropBucket => Ok(Reply::Dropped { existed: self.buckets.remove(name).is_some() }),
            Request::ListBuckets => {
                let listed = self.buckets.iter().filter(|(listed, _)| listed.starts_with(name));
                Ok(Reply::Buckets(listed.map(|(name, bucket)| bucket.describe(name)).collect()))
            }
            request => match self.buckets.get_mut(name) {
                Some(bucket) if matches!(request, Request::DescribeBucket) => {
                    Ok(Reply::Buckets(vec![bucket.describe(name)]))
                }
                Some(bucket) => bucket.answer(request, next),
                None => Err("bucket_not_found"),
            },
        };
        self.writes += 1;
        answer
    }

    /// Returns the current version of a key, or 0 if it does not exist.
    pub(super) fn version(&self, name: &str, key: &Bytes) -> Version {
        let entry = self.buckets.get(name).and_then(|bucket| bucket.entries.get(key));
        entry.map(|entry| entry.version).unwrap_or_default()
    }

    fn create(&mut self, name: &str, options: BucketOptions) -> Answer {
        let created = !self.buckets.contains_key(name);
        if !created && !options.if_not_exists {
            return Err("bucket_exists");
        }
        let new = Bucket { options, entries: Entries::new() };
        let options = self.buckets.entry(name.to_owned()).or_insert(new).options;
        // The reply to a creation has no sizes.
        Ok(Reply::Created { bucket: Bucket { options, entries: Entries::new() }.describe(name), created })
    }
}

impl Bucket {
    fn describe(&self, name: &str) -> BucketInfo {
        BucketInfo {
            name: BucketName::new(name.to_owned()).unwrap(),
            keys_estimate: self.entries.len() as u64,
            bytes_estimate: self.bytes(),
            default_ttl_ms: self.options.default_ttl_ms,
            max_bytes: self.options.max_bytes,
            group: GroupId(0),
            created_ms: 0,
            created_version: Version(0),
        }
    }

    fn bytes(&self) -> u64 {
        self.entries.values().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>() as u64
    }

    fn is_full(&self) -> bool {
        self.options.max_bytes.is_some_and(|max| self.bytes() >= max)
    }

    fn answer(&mut self, request: &Request, next: Version) -> Answer {
        let written = |is_written: bool| if is_written { next } else { Version(0) };
        match request {
            Request::Get(key) => {
                check_key(key)?;
                Ok(Reply::Entry(self.entries.get(key).cloned()))
            }
            Request::GetMany(keys) => {
                keys.iter().try_for_each(check_key)?;
                Ok(Reply::Entries(keys.iter().map(|key| self.entries.get(key).cloned()).collect()))
            }
            Request::Scan { range, limit, reverse, keys_only } => {
                let mut entries = self.within(&range.bounds())?;
                if *reverse {
                    entries.reverse();
                }
                if *keys_only {
                    entries.iter_mut().for_each(|entry| entry.value.clear());
                }
                let more = *limit != 0 && entries.len() > *limit as usize;
                if more {
                    entries.truncate(*limit as usize);
                }
                Ok(Reply::Page(Page { entries, version: Version(0), next: None, more }))
            }
            Request::Put { key, value, ttl_ms, condition, return_previous } => {
                check_key(key)?;
                check_ttl(*ttl_ms)?;
                if value.len() > VALUE_BYTES_MAX {
                    return Err("invalid_argument");
                }
                let can_never_fit = self.options.max_bytes.is_some_and(|max| (key.len() + value.len()) as u64 > max);
                if self.is_full() || can_never_fit {
                    return Err("quota_exceeded");
                }
                let before = self.entries.get(key).cloned();
                let applied = holds(condition.as_ref(), before.as_ref());
                let mut version = before.as_ref().map(|entry| entry.version).unwrap_or_default();
                if applied {
                    version = next;
                    self.set(key, value.clone(), ttl_ms.or(self.options.default_ttl_ms), next);
                }
                Ok(Reply::Put { applied, version, previous: before.filter(|_| *return_previous) })
            }
            Request::Delete { key, condition, return_previous } => {
                check_key(key)?;
                let before = self.entries.get(key).cloned();
                let (existed, applied) = (before.is_some(), holds(condition.as_ref(), before.as_ref()));
                if applied {
                    self.entries.remove(key);
                }
                let previous = before.filter(|_| *return_previous);
                Ok(Reply::Delete { applied, existed, version: written(applied && existed), previous })
            }
            Request::Expire { key, ttl_ms, condition } => {
                check_ttl(*ttl_ms)?;
                let before = self.entries.get(key).cloned();
                let (existed, applied) = (before.is_some(), holds(condition.as_ref(), before.as_ref()));
                if let Some(entry) = before.filter(|_| applied) {
                    self.set(key, entry.value, *ttl_ms, next);
                }
                Ok(Reply::Expire { applied, existed, version: written(applied && existed) })
            }
            Request::DeleteRange { range, return_keys, in_steps } => {
                let range = range.bounds();
                let mut found = self.within(&range)?;
                let more = *in_steps && found.len() > DELETE_STEP_KEYS_MAX;
                // Emptying a whole bucket takes constant time, and does not count the keys.
                let is_emptied = range.is_everything() && !return_keys && !in_steps && !found.is_empty();
                if more {
                    found.truncate(DELETE_STEP_KEYS_MAX);
                }
                found.iter().for_each(|entry| drop(self.entries.remove(&entry.key)));
                let deleted = (!is_emptied).then_some(found.len() as u64);
                let version = written(!found.is_empty());
                let keys = found.into_iter().filter(|_| *return_keys).map(|entry| entry.key).collect();
                Ok(Reply::DeleteRange { deleted, keys, more: more && !is_emptied, version })
            }
            Request::Batch(ops) => {
                let (changed, results) = self.batch(ops, next)?;
                Ok(Reply::Batch { version: written(changed), results })
            }
            Request::Txn { compare, success, failure } => {
                let holds =
                    |(key, condition): &(Key, Condition)| holds(Some(condition), self.entries.get(key.as_bytes()));
                let succeeded = compare.iter().all(holds);
                let (changed, results) = self.batch(if succeeded { success } else { failure }, next)?;
                Ok(Reply::Txn { succeeded, version: written(changed), results })
            }
            Request::CreateBucket(_) | Request::DropBucket | Request::DescribeBucket | Request::ListBuckets => {
                unreachable!()
            }
        }
    }

    /// Applies all operations or none. Returns whether they changed anything.
    fn batch(&mut self, ops: &[BatchOp], next: Version) -> Result<(bool, Vec<OpResult>), &'static str> {
        let mut after = self.clone();
        let results = ops.iter().map(|op| after.op(op, next)).collect::<Result<_, _>>()?;
        let changed = after.entries != self.entries;
        *self = after;
        Ok((changed, results))
    }

    fn op(&mut self, op: &BatchOp, next: Version) -> Result<OpResult, &'static str> {
        let affected = |affected: u64| OpResult { affected, ..OpResult::default() };
        let (BatchOp::Put { key, .. }
        | BatchOp::Delete { key }
        | BatchOp::Get { key }
        | BatchOp::Increment { key, .. }
        | BatchOp::Append { key, .. }
        | BatchOp::Replace { key, .. }
        | BatchOp::Expire { key, .. }) = op
        else {
            let BatchOp::DeleteRange { range, return_keys } = op else { unreachable!() };
            let found = self.within(range)?;
            found.iter().for_each(|entry| drop(self.entries.remove(&entry.key)));
            let count = found.len() as u64;
            let keys = found.into_iter().filter(|_| *return_keys).map(|entry| entry.key).collect();
            return Ok(OpResult { affected: count, entry: None, keys });
        };
        let key = key.as_bytes();
        let before = self.entries.get(key).cloned();
        let kept_ttl_ms = before.as_ref().map_or(self.options.default_ttl_ms, |entry| entry.ttl_ms);
        let value = before.as_ref().map(|entry| entry.value.clone());
        match op {
            BatchOp::Put { value, ttl_ms, .. } => {
                self.set(key, value.clone(), ttl_ms.or(self.options.default_ttl_ms), next);
            }
            BatchOp::Replace { value, .. } => self.set(key, value.clone(), kept_ttl_ms, next),
            BatchOp::Append { value: more, .. } => {
                let joined = [value.unwrap_or_default(), more.clone()].concat();
                if joined.len() > VALUE_BYTES_MAX {
                    return Err("invalid_argument");
                }
                self.set(key, joined.into(), kept_ttl_ms, next);
            }
            BatchOp::Increment { by, .. } => {
                let text = value.unwrap_or("0".into());
                let number = std::str::from_utf8(&text).ok().and_then(|text| text.parse::<i64>().ok());
                let sum = number.and_then(|number| number.checked_add(*by)).ok_or("invalid_argument")?;
                self.set(key, sum.to_string().into(), kept_ttl_ms, next);
                return Ok(OpResult { entry: self.entries.get(key).cloned(), ..affected(1) });
            }
            BatchOp::Expire { ttl_ms, .. } => match value {
                Some(value) => self.set(key, value, *ttl_ms, next),
                None => return Ok(affected(0)),
            },
            BatchOp::Delete { .. } => return Ok(affected(self.entries.remove(key).is_some().into())),
            BatchOp::Get { .. } => return Ok(OpResult { entry: before, ..affected(0) }),
            BatchOp::DeleteRange { .. } => unreachable!(),
        }
        Ok(affected(1))
    }

    fn set(&mut self, key: &Bytes, value: Bytes, ttl_ms: Option<u64>, version: Version) {
        self.entries.insert(key.clone(), Entry::plain(key.clone(), value, version, ttl_ms));
    }

    fn within(&self, KeyRange { start, end }: &KeyRange) -> Result<Vec<Entry>, &'static str> {
        if let (Some(start), Some(end)) = (start, end)
            && start > end
        {
            return Err("invalid_argument");
        }
        let is_within =
            |key: &Bytes| start.as_ref().is_none_or(|start| key >= start) && end.as_ref().is_none_or(|end| key < end);
        Ok(self.entries.values().filter(|entry| is_within(&entry.key)).cloned().collect())
    }
}

fn check_key(key: &Bytes) -> Result<(), &'static str> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) { Ok(()) } else { Err("invalid_argument") }
}

fn check_ttl(ttl_ms: Option<u64>) -> Result<(), &'static str> {
    if ttl_ms.is_none_or(|ttl_ms| (1..=TTL_MS_MAX).contains(&ttl_ms)) { Ok(()) } else { Err("invalid_argument") }
}

fn holds(condition: Option<&Condition>, found: Option<&Entry>) -> bool {
    match condition {
        None => true,
        Some(Condition::Exists(exists)) => found.is_some() == *exists,
        Some(Condition::ValueIs(value)) => found.is_some_and(|entry| entry.value == *value),
        Some(Condition::VersionIs(Version(0))) => found.is_none(),
        // Versions that are written in the table are outdated, except [`CURRENT`].
        Some(Condition::VersionIs(version)) => found.is_some() && *version == CURRENT,
    }
}
