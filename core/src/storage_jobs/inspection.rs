//! What the simulator checks in a storage worker at rest.

use drey_types::GroupId;
use drey_types::store::{Store, StoreError};

use crate::storage_jobs::StorageWorker;

/// The checks of a worker whose groups are at rest.
pub trait AtRest {
    /// Returns a kind of work that it still holds something for.
    fn unfinished(&self) -> Option<&'static str>;

    /// Returns a record of a group that nothing refers to, or that is missing. There must be none.
    fn audit(&self, group: GroupId) -> Result<Option<String>, StoreError>;
}

impl<S: Store> AtRest for StorageWorker<S> {
    fn unfinished(&self) -> Option<&'static str> {
        // The pattern names every field, so that a new table cannot escape this check.
        let StorageWorker {
            watches,
            snapshots,
            staging,
            divergent_searches,
            persisting,
            // `audit` and `differs_from_store` check these.
            store: _,
            machines: _,
            // Scans end by their age, which a drill checks.
            reader: _,
            // These have a fixed size, or an entry for each group.
            bounds: _,
            changes_budget: _,
            paused: _,
            memory: _,
            epoch: _,
            is_broken: _,
        } = self;
        let parts = [
            ("watches", watches.is_idle()),
            ("the view of a snapshot", snapshots.is_empty()),
            ("a part of a snapshot", staging.is_empty()),
            ("a search for divergent data", divergent_searches.is_empty()),
            ("a persist", persisting.is_none()),
        ];
        parts.into_iter().find(|(_, is_idle)| !is_idle).map(|(what, _)| what)
    }

    fn audit(&self, group: GroupId) -> Result<Option<String>, StoreError> {
        self.machine(group)?.audit(&self.store)
    }
}
