//! Applies the steps of an import.

use drey_types::Version;
use drey_types::encoding::writes::imports::ensure;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::corrections;
use drey_types::name::BucketName;
use drey_types::operation::KeyValue;
use drey_types::operation::keyspace::{ImportState, ImportStep, ImportedChange};

use crate::applier::{Applier, NewValue};
use crate::history::{History, Position};
use crate::record::{Lineage, ValueHeader, ValueRecord};

impl Applier<'_> {
    pub(super) fn import(&mut self, name: &BucketName, source: u64, step: ImportStep) -> Result<(), Failure> {
        let state = self.machine.buckets.histories.get(name).and_then(History::import);
        ensure(state.is_none_or(|state| state.source == source), "the bucket follows another store")?;
        let current = self.machine.version_of(name);
        match (step, state.map(|state| state.complete)) {
            (ImportStep::Begin { version, .. }, Some(None)) if version == current => {}
            (ImportStep::Begin { version, created_ms }, _) => {
                self.begin_import(name, version, created_ms)?;
                self.keyspace_mut(name).import = Some(ImportState { source, complete: None });
            }
            (ImportStep::End, None) => {}
            (_, None) => ensure(false, "it has ended, or has not begun")?,
            (ImportStep::Keys { version, keys, is_last }, Some(complete)) => {
                ensure(version == current, "another import has replaced it")?;
                if complete.is_none() {
                    keys.into_iter().try_for_each(|key| self.import_key(name, key))?;
                    self.keyspace_mut(name).import = Some(ImportState { source, complete: is_last.then_some(version) });
                }
            }
            (ImportStep::Leases(leases), _) => leases.into_iter().try_for_each(|lease| self.set_lease(name, lease))?,
            (ImportStep::Changes(changes), Some(Some(_))) => {
                let imported = changes.into_iter().try_for_each(|change| self.import_change(name, change));
                // This ends all waits, so that no watcher gets a part of a version.
                if self.past(name)?.history.check_complete().is_err() {
                    self.machine.watched_histories.remove(name);
                }
                imported?;
            }
            (ImportStep::End, Some(Some(_))) => {
                self.keyspace_mut(name).import = None;
                self.resume_leases(name);
                // The members that a recovery has given up may have ended this import, and then used further versions.
                let may_be_used = self.machine.epoch() > 0 && current < self.machine.version().start_of_epoch();
                if may_be_used && self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES {
                    let version = self.take_version();
                    self.history_mut(name).skip_to(version);
                    self.machine.watched_histories.remove(name);
                }
            }
            (ImportStep::Changes(_) | ImportStep::End, _) => ensure(false, "some keys are not copied yet")?,
        }
        self.note_keyspace_import(name)
    }

    fn begin_import(&mut self, name: &BucketName, version: Version, created_ms: u64) -> Result<(), Failure> {
        let old = self.machine.buckets.records.get(name).copied();
        if let Some(old) = old {
            let history = self.machine.buckets.histories.get(name);
            let is_imported = history.is_some_and(|history| history.import().is_some());
            let has_no_past = history.is_none_or(|history| history.oldest.is_none() && !history.has_leases());
            let is_unused = has_no_past && self.is_empty(old.data_version())?;
            ensure(is_imported || is_unused, "the bucket is in use: name another one, or drop it")?;
            ensure(history.is_none_or(|history| history.version() <= version), "the bucket has a later version")?;
            let has_copy = history.and_then(History::import).is_some_and(|import| import.complete.is_some());
            if has_copy && self.machine.is_protected(name) && self.format >= corrections::PROTECTION_KEEPS_IMPORTED_COPY
            {
                return Err(Error::protected(name).into());
            }
            self.drop_bucket(name, None)?;
        }
        self.create_bucket(name, None, old.and_then(|old| old.max_bytes), false, created_ms)?;
        self.begin_keyspace(name, version);
        self.pause_leases(name);
        Ok(())
    }

    fn import_key(
        &mut self,
        name: &BucketName,
        KeyValue { entry, created, puts, lease, .. }: KeyValue,
    ) -> Result<(), Error> {
        let header = ValueHeader {
            version: entry.version,
            expiry_ms: None,
            lineage: Lineage { created, puts, lease, ..Lineage::default() },
            is_head: false,
        };
        self.put_record(self.target(name)?.data.key(&entry.key), Some(header.encode(&entry.value)));
        self.move_between_leases(name, &entry.key, 0, lease);
        Ok(())
    }

    fn import_change(&mut self, name: &BucketName, change: ImportedChange) -> Result<(), Failure> {
        let ImportedChange { key, value, lease, version, ordinal, is_last } = change;
        let (target, history) = (self.target(name)?, self.past(name)?.history);
        let (position, last) = (Position { version, ordinal }, history.last.position);
        if position <= last {
            return Ok(());
        }
        let next = if history.check_complete().is_ok() { Position::first_of(last.version.next()) } else { last.next() };
        ensure(position == next, "a change is missing")?;
        if self.recorder.is_full() {
            return Err(Error::Overloaded("the step replaces too many large values: repeat it".to_owned()).into());
        }
        let record = value.map(|value| ValueRecord::plain(version, None, value));
        ensure(record.is_some() || self.existing(&target, &key)?.record.is_some(), "a deleted key was not copied")?;
        let new = record.as_ref().map_or(NewValue::Delete, |record| NewValue::Leased(record, lease));
        self.change(&target, target.store_key(&key), None, new, version)?;
        if let Some(import) = self.keyspace_mut(name).import.as_mut().filter(|_| is_last) {
            import.complete = Some(version);
        }
        Ok(())
    }
}
