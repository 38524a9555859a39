//! The operations of Consul's API: see [`GuardedOp`].

use bytes::Bytes;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::limits::COMPARED_BYTES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::{BucketName, Key};
use drey_types::operation::keyspace::locks::{Action, Attributes, Behavior, GuardedOp, Locking, Unmet};
use drey_types::operation::{KeyValue, TransactionResult};

use super::Running;
use crate::applier::{Applier, NewValue};
use crate::record::{Lineage, StoredRecord, ValueHeader, ValueRecord};

/// The state that an operation gives its key.
#[derive(PartialEq, Eq)]
struct Wanted {
    value: Bytes,
    lease: u64,
    attributes: Attributes,
}

impl Wanted {
    fn of(found: &KeyValue) -> Wanted {
        Wanted { value: found.entry.value.clone(), lease: found.lease, attributes: found.attributes }
    }
}

impl Applier<'_> {
    pub(super) fn apply_guarded(
        &mut self,
        running: &mut Running,
        op: &GuardedOp,
    ) -> Result<TransactionResult, Failure> {
        self.recorder.check_growth(running.batch.recorded_bytes)?;
        let stored = self.current(running.target).get(op.key.as_bytes())?;
        let expiry_ms = stored.as_ref().and_then(|stored| stored.header.expiry_ms);
        let mut entry = stored.map(|stored| stored.key_value(op.key.as_bytes().clone(), self.machine.clock_ms()));
        running.guarded_bytes += entry.as_ref().map_or(0, KeyValue::size);
        if running.guarded_bytes > COMPARED_BYTES_MAX {
            return Err(Error::invalid("the present values of the transaction's keys are too large: split it").into());
        }
        let unmet = match op.guard.holds(entry.as_ref()) {
            true => self.apply_action(running, op, &mut entry, expiry_ms)?,
            false => Some(Unmet::Guard),
        };
        running.has_failed |= unmet.is_some();
        if let Some(found) = &mut entry
            && op.action != Action::Read
        {
            found.entry.value = Bytes::new();
        }
        running.add_result(entry.as_slice())?;
        Ok(TransactionResult::Guarded { entry, unmet })
    }

    /// `entry` has the key's state, before and afterwards.
    fn apply_action(
        &mut self,
        running: &mut Running,
        op @ GuardedOp { key, action, .. }: &GuardedOp,
        entry: &mut Option<KeyValue>,
        old_expiry_ms: Option<u64>,
    ) -> Result<Option<Unmet>, Failure> {
        let target = running.target;
        let version = running.batch.version;
        let (holder, old) = entry.as_ref().map(|found| (found.lease, found.attributes)).unwrap_or_default();
        let wanted = match (action, &*entry) {
            (Action::Check | Action::Read, _) | (Action::Delete | Action::SetFlags(_), None) => return Ok(None),
            (Action::Delete, Some(_)) => {
                *entry = None;
                self.change(target, target.store_key(key), old_expiry_ms, NewValue::Delete, version)?;
                return Ok(None);
            }
            (&Action::SetFlags(flags), Some(found)) => {
                Wanted { attributes: Attributes { flags, ..old }, ..Wanted::of(found) }
            }
            (&Action::Put { ref value, flags, locking }, _) => {
                let (lease, lock_index, lock) = match locking {
                    Locking::Keep if old.lock.is_none() && self.format >= corrections::CONSUL_PUT_LEAVES_LEASE => {
                        (0, 0, None)
                    }
                    Locking::Keep => (holder, 0, old.lock),
                    Locking::Release => (0, old.lock_index, None),
                    Locking::Acquire(id) => match self.check_lock(target.name, key, holder, id)? {
                        Ok(behavior) => (id, old.lock_index.saturating_add((holder != id).into()), Some(behavior)),
                        Err(unmet) => return Ok(Some(unmet)),
                    },
                };
                Wanted { value: value.clone(), lease, attributes: Attributes { flags, lock_index, lock } }
            }
        };
        let expiry_ms = match action {
            Action::SetFlags(_) => old_expiry_ms,
            _ if wanted.lease == 0 => self.expiry_ms(target, None),
            _ => None,
        };
        if expiry_ms == old_expiry_ms && entry.as_ref().is_some_and(|found| Wanted::of(found) == wanted) {
            return Ok(None);
        }
        let Wanted { value, lease, attributes } = wanted;
        if !op.is_small_release() {
            self.check_room(&mut running.batch, value.len())?;
        }
        let record = ValueRecord::plain(version, expiry_ms, value);
        self.change(
            target,
            target.store_key(key),
            old_expiry_ms,
            NewValue::Whole(&record, lease, &attributes),
            version,
        )?;
        let (created, puts) = entry.as_ref().map_or((version, 1), |old| (old.created, old.puts.saturating_add(1)));
        let header = ValueHeader { lineage: Lineage { created, puts, lease, attributes }, ..record.header() };
        let stored = StoredRecord { header, value: record.value };
        *entry = Some(stored.key_value(key.as_bytes().clone(), self.machine.clock_ms()));
        Ok(None)
    }

    /// Returns the behavior of a session, if it may lock the key. The checks have the order of Consul's.
    fn check_lock(
        &self,
        name: &BucketName,
        key: &Key,
        holder: u64,
        id: u64,
    ) -> Result<Result<Behavior, Unmet>, Failure> {
        let past = self.past(name)?;
        if past.is_lock_delayed(key.as_bytes())? {
            return Ok(Err(Unmet::LockDelay));
        }
        Ok(match past.live_session(id)? {
            None => Err(Unmet::NoSession),
            Some(session) if holder == 0 || holder == id || is_on(Mutation::HeldLockAcquired) => Ok(session.behavior),
            Some(_) => Err(Unmet::Guard),
        })
    }
}
