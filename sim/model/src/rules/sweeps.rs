//! The work that each entry does beside its commands: it removes some of what is due.
//!
//! drey chooses how much. It may remove nothing early, and must know when the next thing is due.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_machine::choices::Choice;
use drey_types::name::BucketName;

use super::Model;
use crate::refusal::Why;
use crate::state::{Bucket, ChangeKind, Content};

/// drey may let old changes wait this long, so that it can forget many at once.
const COMPACTION_DELAY_MS: u64 = 1_000;

impl Model {
    /// Removes expired keys. Together they take one version of the group, and one of each history.
    pub(super) fn sweep_keys(&mut self) {
        let group_version = self.state.version.next();
        let mut versions = BTreeMap::new();
        while let Some((name, key)) =
            self.follow(|it| if let Choice::Expired(name, key) = it { Some((name, key)) } else { None })
        {
            let is_due =
                |bucket: &Bucket| bucket.keys.get(&key).is_some_and(|value| value.has_expired(self.state.clock_ms));
            let may_expire = self.bucket(&name).is_ok_and(|bucket| bucket.import.is_none() && is_due(bucket));
            let own_version = self.history(&name).map_or(group_version, |history| history.version.next());
            let version = *versions.entry(name.clone()).or_insert(own_version);
            let is_removed = may_expire && self.change(&name, &key, ChangeKind::Expire, None, version).is_ok();
            self.insist(is_removed, || format!("key {key:?} of {name} expires, but is not due"));
            self.state.version = group_version;
        }
    }

    /// Ends the leases that are due, each in a version of its own.
    pub(super) fn sweep_leases(&mut self) {
        let now_ms = self.state.clock_ms;
        while let Some((name, id)) =
            self.follow(|it| if let Choice::LeaseDue(name, id) = it { Some((name, id)) } else { None })
        {
            let keyspace = self.keyspace(&name).filter(|it| !it.is_paused && it.grace_until_ms.0 <= now_ms);
            let is_due = keyspace.and_then(|it| it.leases.get(&id)).is_some_and(|lease| lease.expiry_ms <= now_ms);
            let has_ended = is_due && self.end_lease(&name, id, ChangeKind::Expire).is_ok();
            self.insist(has_ended, || format!("lease {id} of {name} ends, but is not due"));
        }
    }

    /// Removes expired fields, in the order of their deadlines. Each hash takes a version. An entry with a
    /// fence removes none, because a round of tasks relies on its hashes.
    pub(super) fn sweep_fields(&mut self, is_fenced: bool) {
        let read = |it| if let Choice::FieldsExpired(name, key, left) = it { Some((name, key, left)) } else { None };
        while let Some((name, key, left)) = self.follow(read) {
            let is_allowed = !is_fenced && self.expire_fields(&name, &key, left) == Ok(true);
            self.insist(is_allowed, || format!("the hash {key:?} of {name} loses fields that are not due"));
        }
    }

    fn expire_fields(&mut self, name: &BucketName, key: &Bytes, left: u64) -> Result<bool, Why> {
        let (mut hash, expiry_ms) = self.open_collection(name, key)?;
        let is_due = hash.len() > left;
        // No time passes for a bucket while it is importing.
        let now_ms = self.bucket(name)?.hidden_ms(self.state.clock_ms);
        for _ in left..hash.len() {
            match hash.first_deadline() {
                Some((deadline_ms, field)) if deadline_ms <= now_ms => hash.remove_field(&field),
                _ => return Ok(false),
            }
        }
        self.store_collection(name, key, (hash, expiry_ms), "hexpired".into(), self.state.version.next())?;
        Ok(is_due)
    }

    /// Forgets the oldest changes of histories, if they are compacted or older than the time to keep them, or if a
    /// history that yields is full.
    pub(super) fn sweep_histories(&mut self) {
        let now_ms = self.state.clock_ms;
        let read = |it| if let Choice::ChangesForgotten(name, count) = it { Some((name, count)) } else { None };
        while let Some((name, count)) = self.follow(read) {
            let is_full = self.bucket(&name).is_ok_and(Bucket::has_history_to_yield);
            let Ok(history) = self.history_mut(&name) else { continue };
            let forgotten = history.changes.slice(..count.min(history.changes.len()));
            history.bytes -= forgotten.iter().map(|change| change.bytes()).sum::<u64>();
            let Some(last) = forgotten.last().filter(|last| last.version >= history.first_change) else { continue };
            let is_old = (is_full || last.clock_ms + history.keep_ms <= now_ms) && history.replaying.is_none();
            history.begin_at(last.version, last.clock_ms, last.version.next());
            self.insist(is_old, || format!("the history of {name} forgets {last:?} too early"));
        }
    }

    /// Returns the earliest time at which a sweep must have work, and what that work is.
    pub(crate) fn first_due(&self) -> Option<(u64, &'static str)> {
        let mut due = Vec::new();
        for bucket in self.state.buckets.values() {
            for value in bucket.keys.values().filter(|value| bucket.import.is_none() && !value.is_unfinished.0) {
                due.extend(value.expiry_ms.map(|expiry_ms| (expiry_ms, "a key")));
                if let Content::Collection(hash) = &value.content {
                    due.extend(hash.first_deadline().map(|(deadline_ms, _)| (deadline_ms, "a field")));
                }
            }
            let Some(history) = &bucket.history else { continue };
            if let (Some(oldest), None) = (history.changes.front(), history.replaying) {
                due.push((oldest.clock_ms + history.keep_ms + COMPACTION_DELAY_MS, "a change"));
            }
            for keyspace in history.keyspace.iter().filter(|keyspace| !keyspace.is_paused) {
                let grace_until_ms = keyspace.grace_until_ms.0.max(keyspace.may_wait_until_ms.0);
                due.extend(keyspace.leases.values().map(|lease| (lease.expiry_ms.max(grace_until_ms), "a lease")));
            }
        }
        due.into_iter().min()
    }
}
