//! Removes data that is no longer part of the group's state, such as the keys of dropped buckets,
//! in small steps between other jobs of the store.

use std::sync::Arc;

use crate::machine::BucketBounds;
use crate::output::Output;
use crate::replica::{Replica, Turn};
use crate::storage_jobs::StorageJob;

/// The maximum number of keys that one job removes. Other jobs wait meanwhile.
const KEYS_PER_JOB_MAX: usize = 512;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purge {
    Idle,
    /// There may be something to remove: after a start, too.
    #[default]
    Due,
    Running,
}

impl Replica {
    /// Notes that there may be something to remove.
    pub fn request_purge(&mut self) {
        if self.purge == Purge::Idle {
            self.purge = Purge::Due;
        }
    }

    pub(super) fn purge(&mut self, turn: &mut Turn) {
        if self.purge == Purge::Due && !self.snapshots.is_install_running() {
            self.purge = Purge::Running;
            turn.out.push(Output::Storage(StorageJob::Purge { group: self.group, limit: KEYS_PER_JOB_MAX }));
        }
    }

    /// A purge has ended, and may have `more` to do.
    pub fn purged(&mut self, more: bool, bounds: Option<Arc<BucketBounds>>) {
        self.purge = if more { Purge::Due } else { Purge::Idle };
        self.bounds_changed(bounds);
    }
}
