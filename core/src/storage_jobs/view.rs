//! Views of a shard's state. Reads use them, so that they and the storage thread never wait for
//! each other.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::machine::keys::StoreRange;
use crate::machine::{Catalog, Machine};
use crate::mutation::{Mutation, is_on};
use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::in_memory::{Allowance, Rationed};
use crate::storage_jobs::job::StorageDone;
use crate::store::{Detail, Outline, Read, Store, StoreError, VisitOutline};
use crate::types::{GroupId, LogIndex};

/// The state of a shard's groups between two jobs. Later jobs do not change it, and any number of
/// threads can read it.
pub struct StateView {
    /// In the order of groups.
    groups: Vec<Catalog>,
    pub(crate) store: Box<dyn SharedView>,
}

/// The view of an engine, for any thread.
pub(crate) trait SharedView: Read + Send + Sync {
    /// See [`Read::narrowed`].
    fn narrowed_and_boxed(&self, range: &StoreRange) -> Option<Box<dyn SharedView>>;
}

impl<V: Read + Send + Sync + 'static> SharedView for V {
    fn narrowed_and_boxed(&self, (start, end): &StoreRange) -> Option<Box<dyn SharedView>> {
        Some(Box::new(self.narrowed(start, end)?))
    }
}

impl StateView {
    /// Returns a view for one range of a group that keeps less memory, if the engine can make one.
    pub(super) fn narrowed(&self, group: GroupId, range: &StoreRange) -> Option<StateView> {
        Some(StateView {
            groups: vec![self.catalog(group).ok()?.clone()],
            store: self.store.narrowed_and_boxed(range)?,
        })
    }

    /// Returns a view of a group that reads only from memory, and only as much as it is allowed.
    pub(super) fn in_memory(self: &Arc<Self>, group: GroupId) -> Option<(Arc<StateView>, Allowance)> {
        let allowance = Allowance::default();
        let store = Box::new(Rationed(Arc::clone(self), allowance.clone()));
        Some((Arc::new(StateView { groups: vec![self.catalog(group).ok()?.clone()], store }), allowance))
    }

    /// Returns the index of the last entry of a group that the view has.
    pub fn applied(&self, group: GroupId) -> Option<LogIndex> {
        self.catalog(group).ok().map(|catalog| catalog.applied)
    }

    /// Returns the keys of the store that the commands of an entry will probably read, and that are
    /// not in memory.
    pub fn keys_to_fetch(&self, group: GroupId, commands: Bytes) -> Vec<Bytes> {
        self.reads_to_fetch(group, commands).into_iter().map(|(key, _)| key).collect()
    }

    /// Like [`Self::keys_to_fetch`], with how much of each record the commands need.
    pub fn reads_to_fetch(&self, group: GroupId, commands: Bytes) -> Vec<(Bytes, Detail)> {
        let mut reads = self.catalog(group).map(|catalog| catalog.keys_read_by(commands)).unwrap_or_default();
        // Of several reads of a key, one that needs its value comes first, and stays.
        reads.sort_unstable();
        reads.dedup_by(|(one, _), (other, _)| one == other);
        reads.retain(|(key, _)| !self.store.is_in_memory(key));
        reads
    }

    /// Performs one of these reads, and returns how many bytes it has loaded.
    pub fn fetch_in(&self, key: &[u8], detail: Detail) -> Result<usize, StoreError> {
        match detail {
            Detail::Values => self.fetch_and_measure(key),
            Detail::Outlines => Ok(self.store.get_outline(key)?.map_or(0, |outline| outline.start.len())),
        }
    }

    /// Reads one of these keys, so that the engine has it in memory.
    pub fn fetch(&self, key: &[u8]) -> Result<(), StoreError> {
        self.fetch_and_measure(key).map(drop)
    }

    /// Like [`Self::fetch`], and returns the size of the record.
    pub fn fetch_and_measure(&self, key: &[u8]) -> Result<usize, StoreError> {
        // No cache would keep a larger one.
        let found = self.store.get_up_to(key, super::reader::UNRESERVED_BYTES_MAX)?;
        Ok(found.map_or_else(|bytes| bytes, |record| record.map_or(0, |record| record.len())))
    }

    pub(crate) fn catalog(&self, group: GroupId) -> Result<&Catalog, StoreError> {
        let place = self.groups.binary_search_by_key(&group, |catalog| catalog.group);
        let place = place.map_err(|_| StoreError::Failed(format!("group {group} is not on this shard")))?;
        Ok(&self.groups[place])
    }
}

impl StorageDone {
    /// Returns whether its job has changed what reads must see. Then the caller must replace its
    /// [`StateView`] before it passes this result to the shard.
    pub fn outdates_views(&self) -> bool {
        match self {
            StorageDone::Applied { replies, .. } => !(replies.is_empty() && is_on(Mutation::ViewOnlyWithReplies)),
            StorageDone::Purged { .. } | StorageDone::SnapshotInstalled { .. } => true,
            _ => false,
        }
    }
}

impl<S: Store> StorageWorker<S> {
    /// Returns a view of the present state. There is none after a failure, because a state machine
    /// may then be ahead of the store.
    pub fn view(&self) -> Option<StateView>
    where
        S::View: Sync,
    {
        (!self.is_broken).then(|| self.view_of(Box::new(self.store.view())))
    }

    /// Returns a view for the worker's own reads, with any engine.
    pub(super) fn own_view(&self) -> StateView {
        self.view_of(Box::new(Exclusive(Mutex::new(self.store.view()))))
    }

    fn view_of(&self, store: Box<dyn SharedView>) -> StateView {
        let mut groups: Vec<Catalog> = self.machines.values().map(Machine::catalog).collect();
        let Some(paused) = &self.paused else { return StateView { groups, store } };
        groups.insert(groups.partition_point(|other| other.group < paused.catalog.group), paused.catalog.clone());
        StateView { groups, store: paused.beside(store) }
    }
}

/// The view of an engine that need not be `Sync`.
struct Exclusive<V>(Mutex<V>);

impl<V> Exclusive<V> {
    fn lock(&self) -> MutexGuard<'_, V> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<V: Read> Read for Exclusive<V> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.lock().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.lock().scan(start, end, reverse, visit)
    }

    fn get_outline(&self, key: &[u8]) -> Result<Option<Outline>, StoreError> {
        self.lock().get_outline(key)
    }

    fn scan_outlines(
        &self,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        visit: VisitOutline<'_>,
    ) -> Result<(), StoreError> {
        self.lock().scan_outlines(start, end, reverse, visit)
    }
}
