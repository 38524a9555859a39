//! The jobs that receive a snapshot and install it.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_machine::{Meta, keys};
use drey_types::GroupId;
use drey_types::name::BucketName;
use drey_types::store::{Store, StoreError, WriteSet};

use crate::storage_jobs::job::StorageDone;
use crate::storage_jobs::staging::{Refused, Staging};
use crate::storage_jobs::{Origin, SnapshotMeta, Staged, StorageWorker};

impl<S: Store> StorageWorker<S> {
    /// Finds the snapshots that were being received before a restart. From now on, the purge leaves
    /// them alone.
    pub fn find_staged(&mut self) -> Result<BTreeMap<GroupId, Staged>, StoreError> {
        let mut found = BTreeMap::new();
        for machine in self.machines.values_mut() {
            let group = machine.group();
            let key = keys::staged(group);
            if self.store.get(&key)?.is_none() {
                continue;
            }
            // A snapshot whose progress cannot be decoded is given up, and received again.
            if let Some((staging, staged)) = Staging::load(&self.store, machine)? {
                self.staging.insert(group, staging);
                found.insert(group, staged);
            } else {
                machine.sweep_again();
                self.store.write(WriteSet { changes: [(key, None)].into() })?;
            }
        }
        Ok(found)
    }

    /// Returns the last key of each snapshot that is being received.
    pub(crate) fn last_staged_keys(&self) -> impl Iterator<Item = (GroupId, Bytes)> {
        self.staging.iter().map(|(group, staging)| (*group, staging.last_key().clone()))
    }

    pub(super) fn snapshot_stage(
        &mut self,
        group: GroupId,
        origin: &Origin,
        chunk: u64,
        data: Bytes,
    ) -> Result<Result<(), Refused>, StoreError> {
        let staged = if chunk == 0 { self.stage_first(group, data)? } else { self.stage_next(group, chunk, data) };
        match staged {
            Ok(mut writes) => {
                if let Some(staging) = self.staging.get(&group) {
                    writes.changes.insert(keys::staged(group), Some(staging.record(origin)));
                }
                self.store.write(writes).map(Ok)
            }
            Err(refused) => Ok(Err(refused)),
        }
    }

    pub(super) fn snapshot_forget(&mut self, group: GroupId) -> Result<StorageDone, StoreError> {
        if self.staging.remove(&group).is_some() {
            self.machine_mut(group)?.sweep_again();
            self.store.write(WriteSet { changes: [(keys::staged(group), None)].into() })?;
        }
        Ok(StorageDone::SnapshotForgotten { group })
    }

    /// Begins a snapshot in an unused generation. The keys of an earlier attempt are left to the
    /// purge, which removes them in bounded steps.
    fn stage_first(&mut self, group: GroupId, data: Bytes) -> Result<Result<WriteSet, Refused>, StoreError> {
        let machine = self.machine(group)?;
        let generation = machine.free_generation(&self.store)?;
        let default_exists = machine.owns(&BucketName::DEFAULT);
        let (staging, writes) = match Staging::begin(group, generation, default_exists, data) {
            Ok(begun) => begun,
            Err(refused) => return Ok(Err(refused)),
        };
        if self.staging.insert(group, staging).is_some() {
            self.machine_mut(group)?.sweep_again();
        }
        Ok(Ok(writes))
    }

    fn stage_next(&mut self, group: GroupId, chunk: u64, data: Bytes) -> Result<WriteSet, Refused> {
        match self.staging.get_mut(&group) {
            Some(staging) => staging.chunk(group, chunk, data),
            None => Err(format!("chunk {chunk} came without those before it")),
        }
    }

    pub(super) fn snapshot_install(&mut self, group: GroupId, meta: SnapshotMeta) -> Result<StorageDone, StoreError> {
        let complete = self.staging.remove(&group).and_then(Staging::complete);
        let Some((staged, buckets)) = complete else {
            return Err(StoreError::Failed(format!("no whole snapshot of group {group} is there to be installed")));
        };
        if (staged.applied, staged.term) != (meta.index, meta.term) {
            return Err(StoreError::Failed(format!(
                "another snapshot of group {group} is there than is to be installed"
            )));
        }
        self.reader.close_group(group);
        self.watches.forget_group(group);
        let staged = Meta { configuration: meta.configuration.clone(), ..staged };
        let mut writes = self.machine_mut(group)?.replace(staged, buckets);
        writes.changes.insert(keys::staged(group), None);
        self.store.write(writes)?;
        self.persist_now()?;
        let StorageWorker { machines, store, .. } = self;
        let Some(machine) = machines.get_mut(&group) else {
            return Err(StoreError::Failed(format!("group {group} is not on this shard")));
        };
        machine.load_rest(store)?;
        let members = machine.members().cloned();
        Ok(StorageDone::SnapshotInstalled { group, meta, clock: machine.clock(), members })
    }
}
