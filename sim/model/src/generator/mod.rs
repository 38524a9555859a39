//! Draws random writes of every kind, on few buckets, keys and identities, so that they collide.
//!
//! A write names versions, leases and tokens that exist in the model now, and sometimes others. It may be stale by
//! the time that it is applied, as the write of a real client can be.

mod access;
mod buckets;
mod collections;
mod dice;
mod imports;
mod keys;
mod keyspaces;
mod replay;

use drey_types::Version;
use drey_types::limits::SESSION_REPLIES_MAX;
use drey_types::name::BucketName;
use drey_types::operation::{Command, Owner, Write, WriteId};
use drey_types::placement::SYSTEM_GROUP;
use drey_types::unfinished_buckets::unfinished_names;

use super::Judge;
use super::refusal::Why;
use super::rules::Outcome;
use super::state::{Bucket, History};
pub(super) use dice::Dice;

/// The sessions that the generator keeps open.
const SESSIONS: usize = 4;
/// The place of a name that no write uses among the temporary names of a bucket.
const MISSING_COPY: usize = 2;

pub(super) struct Generator<'a> {
    judge: &'a Judge,
    dice: Dice,
    names: &'a [BucketName],
    /// The bucket of the next write.
    name: BucketName,
}

impl<'a> Generator<'a> {
    pub(super) fn new(judge: &'a Judge, seed: u64, names: &'a [BucketName]) -> Generator<'a> {
        let dice = Dice::new(seed);
        let name = dice.pick(names);
        Generator { judge, dice, names, name }
    }

    fn bucket(&self) -> Option<&'a Bucket> {
        self.judge.model.state.buckets.get(&self.name)
    }

    fn history(&self) -> Option<&'a History> {
        self.bucket()?.history.as_ref()
    }

    /// Returns `fitting` most of the time, and otherwise a number next to it.
    fn about(&self, fitting: u64) -> u64 {
        if self.dice.one_in(8) { (fitting + self.dice.below(3)).saturating_sub(1) } else { fitting }
    }

    /// Draws a version around the latest ones of the bucket.
    pub(super) fn version(&self) -> Version {
        Version(
            (self.judge.model.version_of(&self.name).0 + 1).saturating_sub(self.dice.pick(&[0, 1, 1, 2, 3, 5, 9, 30])),
        )
    }

    pub(super) fn command(&self) -> Command {
        if self.sessions().len() < SESSIONS && self.dice.one_in(12) {
            return Command::open_session_for(self.owner(), self.name.clone());
        }
        let id = match self.dice.below(8) {
            0 | 1 => Some(self.session_id()),
            2 => Some(self.keyed_id()),
            _ => None,
        };
        Command { bucket: self.name.clone(), id, write: self.write() }
    }

    /// Also draws the writes that do not fit their bucket, or whose bucket does not exist.
    pub(super) fn unusual_command(&self) -> Command {
        if self.judge.model.group == SYSTEM_GROUP || self.dice.one_in(2) {
            return self.command();
        }
        let has_no_history = self.bucket().is_some_and(|bucket| bucket.history.is_none());
        let write = if has_no_history && self.dice.one_in(3) { self.write_of_wrong_kind() } else { self.any_write() };
        let command = Command { bucket: self.name.clone(), id: None, write };
        let missing = unfinished_names(&self.name, self.judge.model.groups).nth(MISSING_COPY);
        match missing.map(|bucket| Command { bucket, ..command.clone() }) {
            // No write may create that bucket.
            Some(astray)
                if self.dice.one_in(3) && self.judge.model.foresee(&astray) == Outcome::Refused(Why::NoBucket) =>
            {
                astray
            }
            _ => command,
        }
    }

    /// Prefers the writes that take the bucket further from its present state.
    fn write(&self) -> Write {
        if self.judge.model.group == SYSTEM_GROUP {
            return self.system_write();
        }
        let Some(bucket) = self.bucket().filter(|_| !self.dice.one_in(4)) else {
            return if self.bucket().is_none() && !self.dice.one_in(3) { self.creation() } else { self.any_write() };
        };
        match &bucket.history {
            _ if self.judge.model.import_of_keyspace(&self.name).is_some() => {
                if bucket.protection.is_none() && self.dice.one_in(6) {
                    Write::Protect { is_protected: true }
                } else {
                    self.import_from_etcd()
                }
            }
            _ if bucket.import.is_some() => self.import_from_redis(),
            _ if bucket.protection.is_some() && self.dice.one_in(6) => self.emptying(),
            Some(history) if (history.replaying.is_some() || !history.gaps.is_empty()) && self.dice.one_in(5) => {
                self.compaction()
            }
            Some(history) if history.replaying.is_some() => self.replay(),
            // A new TTL adds nothing to a bucket, so it passes the leader even if the history is full.
            Some(_) if bucket.max_bytes.is_some() && self.dice.one_in(3) => self.new_ttl(),
            Some(history) if history.bytes > 0 && !history.yields() && self.dice.one_in(16) => self.tight_quota(),
            Some(_) if self.dice.one_in(3) => self.key_write(),
            Some(_) => self.keyspace_write(),
            None if bucket.keys.is_empty() && self.dice.one_in(4) => self.replay(),
            None if self.collection_keys().next().is_some() && self.dice.one_in(8) => {
                Write::Transaction(self.transaction(false, 0))
            }
            None if self.dice.one_in(16) => self.import_from_redis(),
            None if self.dice.one_in(2) => self.collection_write(),
            None => self.key_write(),
        }
    }

    /// Draws a write that is likely to meet a key or a bucket of the wrong kind: a write of a plain value to a
    /// collection, a creation, or a write of a keyspace. Few states have a collection, so other writes seldom meet one.
    fn write_of_wrong_kind(&self) -> Write {
        match (self.dice.pick_any(self.collection_keys()), self.dice.below(4)) {
            (Some(key), 0 | 1) => self.write_of_value(key),
            (Some(_), 2) => self.creation(),
            _ => self.keyspace_write(),
        }
    }

    fn any_write(&self) -> Write {
        match self.dice.below(20) {
            0..=3 => self.key_write(),
            4..=10 => self.bucket_write(),
            11..=13 => self.keyspace_write(),
            14 | 15 => self.collection_write(),
            16 => self.creation(),
            17 => self.import_from_etcd(),
            18 => self.import_from_redis(),
            _ => self.replay(),
        }
    }

    fn owner(&self) -> Owner {
        self.dice.pick(&[Owner::ANONYMOUS, Owner(3), Owner(4)])
    }

    /// Returns the generator's own sessions, each with its first unacknowledged write.
    fn sessions(&self) -> Vec<(u64, u64)> {
        let all = self.judge.model.state.sessions.iter();
        let own = all.filter(|(_, session)| session.bucket.0.as_ref().is_some_and(|name| self.names.contains(name)));
        own.map(|(id, session)| (*id, session.first_unacked)).collect()
    }

    /// Draws an id in a session, which may be used, acknowledged or too far ahead.
    pub(super) fn session_id(&self) -> WriteId {
        let (session, first) =
            self.dice.pick_any(self.sessions()).filter(|_| !self.dice.one_in(20)).unwrap_or((u64::MAX, 2));
        let first_unacked = (first + self.dice.below(4)).saturating_sub(1).max(1);
        let ahead = if self.dice.one_in(12) { SESSION_REPLIES_MAX - 1 } else { 0 };
        WriteId::in_session(session, first_unacked + ahead + self.dice.below(4), first_unacked)
    }

    /// Draws one of the idempotency keys that are in use at about this time.
    fn keyed_id(&self) -> WriteId {
        let number = self.judge.applied().0 / 8 + self.dice.below(2);
        let id =
            WriteId::from_idempotency_key(&number.to_le_bytes(), self.dice.pick(&["one", "one", "other"]).as_bytes());
        if self.dice.one_in(2) { id.owned_by(self.owner()) } else { id }
    }
}
