//! Removes data that is no longer part of the group's state, such as the keys of dropped buckets,
//! in small steps between other jobs of the store.

use drey_types::GroupId;

use crate::output::Output;
use crate::storage_jobs::job::StorageJob;

/// The maximum number of keys that one job removes. Other jobs wait meanwhile.
const KEYS_PER_JOB_MAX: usize = 512;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Purge {
    Idle,
    /// There may be something to remove: after a start, too.
    #[default]
    Due,
    Running,
}

impl Purge {
    /// Notes that there may be something to remove.
    pub(crate) fn request(&mut self) {
        if *self == Purge::Idle {
            *self = Purge::Due;
        }
    }

    /// Starts a job if there may be something to remove, and no job is running.
    pub(crate) fn start_if_due(&mut self, group: GroupId, out: &mut Vec<Output>) {
        if *self == Purge::Due {
            *self = Purge::Running;
            out.push(Output::Storage(StorageJob::Purge { group, limit: KEYS_PER_JOB_MAX }));
        }
    }

    /// Notes that a job has ended, and whether there is `more` to remove.
    pub(crate) fn finished(&mut self, more: bool) {
        *self = if more { Purge::Due } else { Purge::Idle };
    }
}
