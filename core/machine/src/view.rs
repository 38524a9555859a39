//! An immutable state of a shard's groups, which any thread can read.

use std::sync::Arc;

use bytes::Bytes;
use drey_types::store::{Detail, Read, StoreError};
use drey_types::{GroupId, LogIndex};

use crate::Catalog;
use crate::in_memory::{Allowance, Rationed};
use crate::keys::StoreRange;

/// The state of a shard's groups between two jobs. Later jobs do not change it, and any number of
/// threads can read it.
pub struct StateView {
    /// In the order of groups.
    pub groups: Vec<Catalog>,
    pub store: Box<dyn SharedView>,
}

/// The view of an engine, for any thread.
pub trait SharedView: Read + Send + Sync {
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
    pub fn narrowed(&self, group: GroupId, range: &StoreRange) -> Option<StateView> {
        Some(StateView {
            groups: vec![self.catalog(group).ok()?.clone()],
            store: self.store.narrowed_and_boxed(range)?,
        })
    }

    /// Returns a view of a group that reads only from memory, and only as much as it is allowed.
    pub fn in_memory(self: &Arc<Self>, group: GroupId) -> Option<(Arc<StateView>, Allowance)> {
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
        let found = self.store.get_up_to(key, UNRESERVED_BYTES_MAX)?;
        Ok(found.map_or_else(|bytes| bytes, |record| record.map_or(0, |record| record.len())))
    }

    pub fn catalog(&self, group: GroupId) -> Result<&Catalog, StoreError> {
        let place = self.groups.binary_search_by_key(&group, |catalog| catalog.group);
        let place = place.map_err(|_| StoreError::Failed(format!("group {group} is not on this shard")))?;
        Ok(&self.groups[place])
    }
}

/// The largest record that a read loads without a reservation. Each thread that reads has the memory for one.
pub const UNRESERVED_BYTES_MAX: usize = 7 << 19;
