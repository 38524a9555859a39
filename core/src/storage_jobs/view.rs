//! Views of a shard's state. Reads use them, so that they and the storage thread never wait for
//! each other.

use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_machine::view::{SharedView, StateView};
use drey_machine::{Catalog, Machine};
use drey_types::mutation::{Mutation, is_on};
use drey_types::store::{Outline, Read, Store, StoreError, VisitOutline};

use crate::storage_jobs::StorageWorker;
use crate::storage_jobs::job::StorageDone;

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
