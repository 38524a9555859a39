//! The leases of etcd's API, and the sessions and locks of Consul's.

use bytes::Bytes;
use drey_machine::choices::Choice;
use drey_types::Version;
use drey_types::format::corrections;
use drey_types::knobs::Knob;
use drey_types::limits::{LEASE_GRACE_MS, LEASES_MAX, REMOVED_KEYS_MAX};
use drey_types::name::BucketName;
use drey_types::operation::KeyValue;
use drey_types::operation::keyspace::locks::{
    Action, Attributes, Behavior, Guard, GuardedOp, LockSession, Locking, SESSIONS_MAX, Unmet,
};
use drey_types::operation::keyspace::{self, Outcome};

use super::Model;
use super::keys::{Expiry, Ties};
use crate::refusal::{Why, require};
use crate::state::{ChangeKind, Content, Keyspace, Lease, Note, Value};

/// A holder can release its lock with a value of this size even if the history is full.
const RELEASED_BYTES_MAX: usize = 4 << 10;

impl Keyspace {
    /// Returns a number that rises whenever a lease begins or ends.
    pub(crate) fn lease_events(&self) -> u64 {
        2 * self.granted - self.leases.len() as u64 + 1
    }
}

impl Model {
    pub(crate) fn keyspace(&self, name: &BucketName) -> Option<&Keyspace> {
        self.history(name).ok()?.keyspace.as_ref()
    }

    /// Any bucket with a history becomes a keyspace when it is used as one.
    pub(super) fn keyspace_mut(&mut self, name: &BucketName) -> Result<&mut Keyspace, Why> {
        Ok(self.history_mut(name)?.keyspace.get_or_insert_default())
    }

    /// Returns a lease that clients can use. One that is due exists until a sweep ends it.
    pub(super) fn live_lease(&self, name: &BucketName, id: u64) -> Option<&Lease> {
        self.keyspace(name)?.leases.get(&id).filter(|lease| lease.ttl_ms > 0)
    }

    pub(super) fn keys_of_lease(&self, name: &BucketName, id: u64) -> Result<Vec<Bytes>, Why> {
        let attached = self.history(name)?.keyspace.iter().flat_map(|it| it.attached.range((id, Bytes::new())..));
        Ok(attached.take_while(|(lease, _)| *lease == id).map(|(_, key)| key.clone()).collect())
    }

    /// Moves a key from one lease to another. 0 stands for none.
    pub(super) fn move_between_leases(
        &mut self,
        name: &BucketName,
        key: &Bytes,
        from: u64,
        to: u64,
    ) -> Result<(), Why> {
        if from != to {
            let attached = &mut self.keyspace_mut(name)?.attached;
            attached.remove(&(from, key.clone()));
            attached.extend((to != 0).then(|| (to, key.clone())));
        }
        Ok(())
    }

    /// Creates a lease, or gives it other times.
    pub(super) fn set_lease(&mut self, name: &BucketName, lease: keyspace::Lease) -> Result<keyspace::Lease, Why> {
        let (expiry_ms, term) = (self.state.clock_ms + lease.left_ms, self.term);
        let keyspace = self.keyspace_mut(name)?;
        keyspace.term = Note(term);
        let old = keyspace.leases.remove(&lease.id);
        keyspace.granted += u64::from(old.is_none());
        let session = old.and_then(|old| old.session);
        keyspace.leases.insert(lease.id, Lease { ttl_ms: lease.ttl_ms, expiry_ms, session });
        Ok(lease)
    }

    /// drey may choose any id that no lease has.
    fn new_lease_id(&mut self, name: &BucketName) -> u64 {
        let id = self.follow(|choice| if let Choice::LeaseId(id) = choice { Some(id) } else { None }).unwrap_or(0);
        let is_free = id != 0 && self.keyspace(name).is_none_or(|keyspace| !keyspace.leases.contains_key(&id));
        self.insist(is_free, || format!("a new lease of {name} needs an unused id, not {id}"));
        id
    }

    pub(super) fn grant(&mut self, name: &BucketName, id: u64, ttl_ms: u64) -> Result<keyspace::Lease, Why> {
        let leases = &self.keyspace_mut(name)?.leases;
        require(!leases.contains_key(&id), Why::LeaseExists)?;
        require((leases.len() as u64) < LEASES_MAX, Why::TooMany)?;
        let id = if id == 0 { self.new_lease_id(name) } else { id };
        self.set_lease(name, keyspace::Lease::new(id, ttl_ms, ttl_ms))
    }

    pub(super) fn grant_session(
        &mut self,
        name: &BucketName,
        session: &LockSession,
        ttl_ms: u64,
    ) -> Result<keyspace::Lease, Why> {
        require((self.keyspace_mut(name)?.leases.len() as u64) < SESSIONS_MAX, Why::TooMany)?;
        let lease = self.grant(name, session.id, ttl_ms)?;
        // A recovery skips the indexes that lost sessions may have had.
        let index = self.epoch_part(self.version_of(name).0) + self.keyspace_mut(name)?.lease_events();
        self.describe_session(name, LockSession { index, ..session.clone() })?;
        Ok(lease)
    }

    fn epoch_part(&self, index: u64) -> u64 {
        if self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES { Version(index).start_of_epoch().0 } else { 0 }
    }

    /// Makes a lease a session. The index of the keyspace never falls below that of a restored session.
    pub(super) fn describe_session(&mut self, name: &BucketName, session: LockSession) -> Result<(), Why> {
        require(self.keyspace(name).is_some_and(|it| it.leases.contains_key(&session.id)), Why::BadReplay)?;
        let events = session.index - self.epoch_part(session.index);
        let keyspace = self.keyspace_mut(name)?;
        keyspace.granted += events.saturating_sub(keyspace.lease_events());
        keyspace.leases[&session.id].session = Some(session.clone());
        Ok(())
    }

    /// Gives a lease its whole time again. The reply for a lease that does not exist has no times.
    pub(super) fn renew(&mut self, name: &BucketName, id: u64) -> Result<keyspace::Lease, Why> {
        self.history(name)?;
        match self.live_lease(name, id).map(|lease| lease.ttl_ms) {
            Some(ttl_ms) => self.set_lease(name, keyspace::Lease::new(id, ttl_ms, ttl_ms)),
            None => Ok(keyspace::Lease::new(id, 0, 0)),
        }
    }

    pub(super) fn revoke(&mut self, name: &BucketName, id: u64) -> Result<Outcome, Why> {
        Ok(if self.end_lease(name, id, ChangeKind::Delete)? { Outcome::Done } else { Outcome::Unfinished })
    }

    /// Ends a lease, and removes or releases its keys in one version. If it has many keys, drey may leave some
    /// for later steps. Returns whether the lease is gone.
    pub(super) fn end_lease(&mut self, name: &BucketName, id: u64, how: ChangeKind) -> Result<bool, Why> {
        let lease = self.keyspace_mut(name)?.leases.get(&id).cloned().ok_or(Why::LeaseNotFound)?;
        let mut keys = self.keys_of_lease(name, id)?;
        let version = self.next_version(name);
        // Nobody may lock the keys of a session for a while. A hidden lease ends that delay.
        let delay_ms = lease.session.map_or(0, |session| session.lock_delay_ms);
        let mut delay = None;
        if delay_ms > 0 && !keys.is_empty() {
            let hidden = self.new_lease_id(name);
            self.set_lease(name, keyspace::Lease::new(hidden, 0, delay_ms))?;
            delay = Some((hidden, self.state.clock_ms + delay_ms));
        }
        let kept = self.choices.pop_front();
        let is_gone = matches!(kept, Some(Choice::LeaseEnded));
        if !is_gone {
            let count = keys.iter().position(|key| matches!(&kept, Some(Choice::LeaseKeeps(first)) if first == key));
            let may_stop = count >= Some(Knob::RemovedKeys.or(REMOVED_KEYS_MAX)) || self.has_seen_much_data();
            self.insist(count > Some(0) && may_stop, || {
                format!("lease {id} with {keys:?} neither ends nor shrinks: {kept:?}")
            });
            keys.truncate(count.unwrap_or(0));
        }

        for key in &keys {
            let keyspace = self.keyspace_mut(name)?;
            keyspace.attached.remove(&(id, key.clone()));
            if keyspace.lock_delays.get(key).is_some_and(|(hidden, _)| *hidden == id) {
                keyspace.lock_delays.remove(key);
            }
            let Some(value) = self.get(name, key)?.filter(|value| value.lease == id) else { continue };
            if value.attributes.lock == Some(Behavior::Release) {
                let ties = Ties::Exactly(0, Attributes { lock: None, ..value.attributes });
                self.set(name, key, value.content, (Expiry::At(self.default_expiry_ms(name)?), ties), version)?;
            } else {
                self.change(name, key, how, None, version)?;
            }
            if let Some((hidden, until_ms)) = delay {
                let former = self.keyspace_mut(name)?.lock_delays.insert(key.clone(), (hidden, until_ms));
                self.move_between_leases(name, key, former.map_or(0, |(former, _)| former), hidden)?;
            }
        }
        if is_gone {
            self.keyspace_mut(name)?.leases.remove(&id);
        } else {
            self.set_lease(name, keyspace::Lease::new(id, 0, 0))?;
        }
        Ok(is_gone)
    }

    /// Lets the leases of a keyspace end again, after a time in which their holders can renew them.
    pub(super) fn resume_leases(&mut self, name: &BucketName) {
        let until_ms = self.state.clock_ms + LEASE_GRACE_MS;
        if let Ok(Some(keyspace)) = self.history_mut(name).map(|history| history.keyspace.as_mut()) {
            keyspace.is_paused = false;
            keyspace.grace_until_ms = Note(until_ms);
        }
    }

    fn keyspaces_with_running_leases(&self) -> Vec<BucketName> {
        let is_running =
            |name: &BucketName| self.keyspace(name).is_some_and(|it| !it.is_paused && !it.leases.is_empty());
        self.names().into_iter().filter(is_running).collect()
    }

    /// Nobody could renew a lease while the group had no leader. Paused leases get this time after their pause.
    pub(super) fn pause_leases_after_election(&mut self) {
        let term = self.term;
        let until_ms = self.state.clock_ms + LEASE_GRACE_MS;
        for name in self.names() {
            let Ok(Some(keyspace)) = self.history_mut(&name).map(|history| history.keyspace.as_mut()) else { continue };
            if !keyspace.is_paused && std::mem::replace(&mut keyspace.term.0, term) != term {
                keyspace.may_wait_until_ms = Note(until_ms);
                if !keyspace.leases.is_empty() {
                    keyspace.grace_until_ms = Note(until_ms);
                }
            }
        }
    }

    /// After an outage, each lease lasts at least its whole time.
    pub(super) fn restart_leases(&mut self) {
        self.keyspaces_with_running_leases().iter().for_each(|name| self.restart_leases_of(name));
    }

    pub(super) fn restart_leases_of(&mut self, name: &BucketName) {
        let now_ms = self.state.clock_ms;
        let Ok(Keyspace { leases, .. }) = self.keyspace_mut(name) else { return };
        let restart = |lease: Lease| Lease { expiry_ms: lease.expiry_ms.max(now_ms + lease.ttl_ms), ..lease };
        *leases = leases.clone().into_iter().map(|(id, lease)| (id, restart(lease))).collect();
    }

    /// Applies an operation of Consul's API. Returns the key afterwards, and why the operation has failed.
    pub(super) fn guarded(
        &mut self,
        name: &BucketName,
        op: &GuardedOp,
        version: Version,
    ) -> Result<(Option<KeyValue>, Option<Unmet>), Why> {
        let key = op.key.as_bytes();
        let old = self.get(name, key)?;
        let is_met = match op.guard {
            Guard::Always => true,
            Guard::Exists(exists) => old.is_some() == exists,
            Guard::VersionIs(version) => old.as_ref().is_some_and(|old| old.version == version),
            Guard::MissingOr(version) => old.as_ref().is_none_or(|old| old.version == version),
            Guard::HeldBy(id) => old.as_ref().is_some_and(|old| old.lease == id),
        };
        let unmet = if is_met { self.act(name, op, old, version)? } else { Some(Unmet::Guard) };
        let mut found = self.get(name, key)?.map(|value| self.key_value(key, &value));
        if let Some(found) = &mut found
            && op.action != Action::Read
        {
            found.entry.value = Bytes::new();
        }
        Ok((found, unmet))
    }

    fn act(
        &mut self,
        name: &BucketName,
        op: &GuardedOp,
        old: Option<Value>,
        version: Version,
    ) -> Result<Option<Unmet>, Why> {
        let key = op.key.as_bytes();
        let holder = old.as_ref().map_or(0, |old| old.lease);
        let before = old.as_ref().map(|old| old.attributes).unwrap_or_default();
        let (value, lease, attributes) = match (&op.action, &old) {
            (Action::Check | Action::Read, _) | (Action::Delete | Action::SetFlags(_), None) => return Ok(None),
            (Action::Delete, Some(_)) => {
                return self.change(name, key, ChangeKind::Delete, None, version).and(Ok(None));
            }
            (&Action::SetFlags(flags), Some(old)) => (old.shown(), holder, Attributes { flags, ..before }),
            (&Action::Put { ref value, flags, locking }, _) => match locking {
                // As in Consul, a plain put leaves a lock to its holder, and resets the count of its holders.
                Locking::Keep => {
                    let is_tied = before.lock.is_some() || self.format < corrections::CONSUL_PUT_LEAVES_LEASE;
                    (value.clone(), if is_tied { holder } else { 0 }, Attributes { flags, lock_index: 0, ..before })
                }
                Locking::Release => (value.clone(), 0, Attributes { flags, lock: None, ..before }),
                Locking::Acquire(id) => {
                    let delay = self.keyspace(name).and_then(|keyspace| keyspace.lock_delays.get(key));
                    if delay.is_some_and(|(_, until_ms)| *until_ms > self.state.clock_ms) {
                        return Ok(Some(Unmet::LockDelay));
                    }
                    let Some(session) = self.live_lease(name, id).and_then(|lease| lease.session.as_ref()) else {
                        return Ok(Some(Unmet::NoSession));
                    };
                    if holder != 0 && holder != id {
                        return Ok(Some(Unmet::Guard));
                    }
                    let lock_index = before.lock_index + u64::from(holder != id);
                    (value.clone(), id, Attributes { flags, lock_index, lock: Some(session.behavior) })
                }
            },
        };
        let expiry_ms = match op.action {
            Action::SetFlags(_) => old.as_ref().and_then(|old| old.expiry_ms),
            _ if lease == 0 => self.default_expiry_ms(name)?,
            _ => None,
        };
        // As in Consul, a put that changes nothing uses no version.
        if old.is_some_and(|old| {
            (old.shown(), old.lease, old.attributes, old.expiry_ms) == (value.clone(), lease, attributes, expiry_ms)
        }) {
            return Ok(None);
        }
        let is_release =
            matches!((op.guard, &op.action), (Guard::HeldBy(1..), Action::Put { locking: Locking::Release, .. }));
        if !is_release || value.len() > RELEASED_BYTES_MAX {
            self.check_history_room(name)?;
        }
        let ties = Ties::Exactly(lease, attributes);
        self.set(name, key, Content::Plain(value), (Expiry::At(expiry_ms), ties), version).and(Ok(None))
    }
}
