//! Buckets as a whole: their creation and their end, their limits, protection, eviction and functions.

use bytes::Bytes;
use drey_machine::choices::Choice;
use drey_types::Version;
use drey_types::format::{FORMAT_WITH_FORKS, corrections};
use drey_types::limits::BUCKETS_PER_GROUP_MAX;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::policy::LimitsChange;
use drey_types::operation::{BucketInfo, Reply};
use drey_types::placement::{SYSTEM_GROUP, group_of};

use super::Model;
use crate::refusal::{Why, require};
use crate::state::{Bucket, ChangeKind, Note, Protection, Value};

impl Bucket {
    pub(super) fn bytes_with_history(&self) -> u64 {
        let present: u64 = self.keys.iter().map(|(key, value)| key.len() as u64 + value.bytes()).sum();
        present + self.history.as_ref().map_or(0, |history| history.bytes)
    }

    /// Returns whether a write that deletes these ranges counts as emptying the protected bucket.
    pub(super) fn would_be_emptied_by(&self, ranges: &[&KeyRange]) -> bool {
        let is_unbounded = |range: &KeyRange| range.end.is_none() && range.start.as_deref() <= Some(&[0]);
        let has_all_keys = |range: &KeyRange| self.keys.len() > 1 && self.keys.keys().all(|key| range.contains(key));
        let deleted = self.keys.keys().filter(|key| ranges.iter().any(|range| range.contains(key))).count();
        let remaining = self.keys.len() - deleted;
        // Nearly all is 95 % of the keys. It must be at least 100 keys, and leave fewer than 5,000.
        let is_nearly_all = deleted >= 100 && deleted >= 19 * remaining && remaining < 5_000;
        ranges.iter().any(|range| is_unbounded(range) || has_all_keys(range))
            || (is_nearly_all && self.protection == Some(Protection::NearlyAllKeys))
    }

    /// Returns the version under which the bucket got its present set of keys.
    pub(super) fn data_version(&self) -> Version {
        self.emptied_version.unwrap_or(self.created_version)
    }
}

impl Model {
    pub(super) fn names(&self) -> Vec<BucketName> {
        self.state.buckets.keys().cloned().collect()
    }

    fn check_group(&self, name: &BucketName) -> Result<(), Why> {
        require(self.group != SYSTEM_GROUP && group_of(name, self.groups) == self.group, Why::OtherGroup)
    }

    pub(super) fn describe(&self, name: &BucketName, created: bool) -> Result<Reply, Why> {
        let Bucket { default_ttl_ms, max_bytes, created_ms, created_version, .. } = *self.bucket(name)?;
        let bucket = BucketInfo {
            name: name.clone(),
            group: self.group,
            keys_estimate: 0,
            bytes_estimate: 0,
            default_ttl_ms,
            max_bytes,
            created_ms,
            created_version,
        };
        Ok(Reply::Created { bucket, created })
    }

    pub(super) fn create(
        &mut self,
        name: &BucketName,
        default_ttl_ms: Option<u64>,
        max_bytes: Option<u64>,
        if_not_exists: bool,
        created_ms: u64,
    ) -> Result<Reply, Why> {
        if self.bucket(name).is_ok() {
            require(if_not_exists, Why::BucketExists)?;
            return self.describe(name, false);
        }
        self.check_group(name)?;
        require(self.state.buckets.len() < BUCKETS_PER_GROUP_MAX, Why::TooMany)?;
        let created_version = self.take_version();
        let bucket = Bucket { created_version, created_ms, default_ttl_ms, max_bytes, ..Bucket::default() };
        self.state.buckets.insert(name.clone(), bucket);
        self.describe(name, true)
    }

    pub(super) fn drop_bucket(&mut self, name: &BucketName, created_version: Option<Version>) -> Result<Reply, Why> {
        require(*name != BucketName::DEFAULT, Why::DefaultBucket)?;
        let is_meant = |bucket: &Bucket| created_version.is_none_or(|version| version == bucket.created_version);
        let existed = self.bucket(name).is_ok_and(is_meant);
        if existed {
            self.drop_staged_copy(name)?;
            self.take_bucket(name);
            if self.format >= corrections::DROPPED_NAMES_ARE_REMEMBERED {
                self.former_keyspaces.insert(name.clone());
            }
            let version = self.take_version();
            self.announce(name, None, ChangeKind::Drop, version);
        }
        Ok(Reply::Dropped { existed })
    }

    /// Takes a bucket from its name.
    fn take_bucket(&mut self, name: &BucketName) -> Option<Bucket> {
        self.remember_keyspace(name);
        self.state.buckets.remove(name)
    }

    /// Notes that a name is about to lose its keyspace, if it has one.
    pub(super) fn remember_keyspace(&mut self, name: &BucketName) {
        if self.keyspace(name).is_some() {
            self.former_keyspaces.insert(name.clone());
        }
    }

    /// Gives a bucket that was filled under another name its real one, at once and complete.
    pub(super) fn rename(
        &mut self,
        name: &BucketName,
        to: &BucketName,
        created_version: Version,
        replace: bool,
    ) -> Result<Reply, Why> {
        self.check_group(to)?;
        let is_meant = |bucket: &Bucket| [bucket.created_version, bucket.data_version()].contains(&created_version);
        if self.bucket(to).is_ok_and(is_meant) {
            return self.describe(to, false);
        }
        // A bucket that was emptied since lacks keys that the caller has written.
        let bucket = self.bucket(name)?;
        require(bucket.created_version == created_version && bucket.emptied_version.is_none(), Why::NoBucket)?;
        require(bucket.history.as_ref().is_none_or(|history| history.replaying.is_none()), Why::BadReplay)?;
        let is_default = *to == BucketName::DEFAULT;
        if let Ok(replaced) = self.bucket(to) {
            require(replaced.protection.is_none(), Why::Protected)?;
            let is_unused = replaced.keys.is_empty() && replaced.history.is_none() && replaced.functions.is_none();
            require(replace || (is_default && is_unused), Why::BucketExists)?;
        }

        let mut bucket = self.take_bucket(name).ok_or(Why::NoBucket)?;
        let replaced = self.take_bucket(to);
        let version = self.take_version();
        if let Some(history) = &mut bucket.history {
            history.skip_to(version);
            let is_same = |replaced: &Bucket| replaced.history.as_ref().is_some_and(|it| it.origin == history.origin);
            if replace && replaced.as_ref().is_some_and(|replaced| !is_same(replaced)) {
                history.named_since = version.next();
            }
        }
        if is_default && let Some(default) = replaced {
            bucket = self.as_default(bucket, default);
        }
        self.state.buckets.insert(to.clone(), bucket);
        // Nobody could renew a restored lease while its bucket had another name.
        if self.keyspace(to).is_some_and(|it| it.is_paused) && self.format >= corrections::RESTORED_LEASES_RESTART {
            self.restart_leases_of(to);
        }
        self.resume_leases(to);
        self.announce(name, None, ChangeKind::Drop, version);
        self.announce(to, None, ChangeKind::Drop, version);
        self.describe(to, true)
    }

    /// The bucket `default` always exists. It gets the contents of another bucket, and keeps its own limits
    /// unless a change has set those of the other one.
    fn as_default(&self, mut bucket: Bucket, default: Bucket) -> Bucket {
        let had_default_ttl = bucket.default_ttl_ms.is_some() && self.format >= FORMAT_WITH_FORKS;
        bucket.emptied_version = Some(bucket.created_version);
        bucket.created_version = default.created_version;
        bucket.created_ms = default.created_ms;
        if bucket.policy.is_none() {
            bucket.default_ttl_ms = default.default_ttl_ms;
            bucket.max_bytes = default.max_bytes;
            bucket.policy = default.policy;
        }
        if had_default_ttl {
            bucket.policy.get_or_insert_default().had_default_ttl = true;
        }
        bucket
    }

    pub(super) fn protect(&mut self, name: &BucketName, is_protected: bool) -> Result<Reply, Why> {
        let newest = if self.format >= FORMAT_WITH_FORKS { Protection::NearlyAllKeys } else { Protection::AllKeys };
        let protection = &mut self.bucket_mut(name)?.protection;
        let wanted = if is_protected { Some(newest).max(*protection) } else { None };
        let applied = std::mem::replace(protection, wanted) != wanted;
        Ok(Reply::Put { applied, version: self.state.version, previous: None })
    }

    pub(super) fn set_limits(&mut self, name: &BucketName, change: &LimitsChange) -> Result<Reply, Why> {
        if let Some(copy) = self.staged_copy_of(name) {
            self.set_limits(&copy, change)?;
        }
        let bucket = self.bucket_mut(name)?;
        let had_default_ttl = change.had_default_ttl || bucket.default_ttl_ms.is_some();
        bucket.default_ttl_ms = change.default_ttl_ms.unwrap_or(bucket.default_ttl_ms);
        bucket.max_bytes = change.max_bytes.unwrap_or(bucket.max_bytes);
        let policy = bucket.policy.get_or_insert_default();
        policy.had_default_ttl |= had_default_ttl || bucket.default_ttl_ms.is_some();
        policy.evicts = change.evicts.unwrap_or(policy.evicts);
        policy.step += 1;
        self.describe(name, false)
    }

    /// Deletes the keys that expire soonest, until enough bytes are free. drey may stop earlier.
    pub(super) fn evict(&mut self, name: &BucketName, step: u64, wanted_bytes: u64) -> Result<Reply, Why> {
        let bucket = self.bucket(name)?.clone();
        let Some(mut policy) = bucket.policy.filter(|policy| policy.evicts && policy.step == step) else {
            return Ok(Reply::Batch { version: self.version_of(name), results: Vec::new() });
        };
        let is_evictable = |value: &Value| {
            value.expiry_ms.is_some()
                && value.attributes.lock.is_none()
                && (value.has_client_ttl.0 || !policy.had_default_ttl)
        };
        let mut evictable: Vec<_> = bucket.keys.iter().filter(|(_, value)| is_evictable(value)).collect();
        evictable.sort_by_key(|(key, value)| (value.expiry_ms, *key));
        // drey does not know the origin of each time to live, and may spare a key for that reason.
        let may_skip = |value: &Value| policy.had_default_ttl || policy.is_resumed.0 || value.is_unfinished.0;

        let version = self.next_version(name);
        let group_version = self.state.version.next();
        let mut evictable = evictable.into_iter();
        let mut freed_bytes = 0;
        while freed_bytes < wanted_bytes
            && let Some(key) = self.follow(|choice| if let Choice::Evicted(key) = choice { Some(key) } else { None })
        {
            let next = evictable.find(|(other, value)| **other == key || !may_skip(value));
            self.insist(next.is_some_and(|(next, _)| *next == key), || {
                format!("{key:?} is evicted instead of {next:?}")
            });
            freed_bytes += next.map_or(0, |(key, value)| key.len() as u64 + value.bytes());
            self.change(name, &key, ChangeKind::Delete, None, version)?;
            self.state.version = group_version;
            policy.evicted_keys += 1;
        }
        policy.step += 1;
        policy.is_resumed = Note(freed_bytes < wanted_bytes);
        self.bucket_mut(name)?.policy = Some(policy);
        Ok(Reply::Batch { version: self.version_of(name), results: Vec::new() })
    }

    /// Replaces the functions of a bucket, if they still have the version that the caller has read.
    pub(super) fn set_functions(&mut self, name: &BucketName, former: Version, code: &Bytes) -> Result<Reply, Why> {
        let applied = self.bucket(name)?.functions.as_ref().map_or(Version(0), |(version, _)| *version) == former;
        if applied {
            let version = self.take_version();
            self.bucket_mut(name)?.functions = (!code.is_empty()).then(|| (version, code.clone()));
        }
        Ok(Reply::Put { applied, version: self.state.version, previous: None })
    }
}
