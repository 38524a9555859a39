//! The memory that a shard has for recent changes, which watchers read.
//!
//! One write can change more than all of it. A watcher that is between two reads would then miss that
//! write. So the last large write of a watched group stays for a few seconds, in addition.

use std::collections::{BTreeMap, BTreeSet};

use crate::machine::Machine;
use crate::types::GroupId;

const BYTES_DEFAULT: usize = 16 << 20;
/// Any budget has room for a smaller write, unless a test has made it tiny.
const LARGE_BYTES_MIN: usize = 2 << 20;

pub(super) struct ChangesBudget {
    bytes_max: usize,
    /// The present period of maintenance, and the one before.
    periods: [Period; 2],
}

#[derive(Default)]
struct Period {
    /// The groups whose changes were read.
    read: BTreeSet<GroupId>,
    /// The size of the largest write that needs room.
    extra_bytes: usize,
}

impl Default for ChangesBudget {
    fn default() -> ChangesBudget {
        ChangesBudget::of(BYTES_DEFAULT)
    }
}

impl ChangesBudget {
    pub(super) fn of(bytes_max: usize) -> ChangesBudget {
        ChangesBudget { bytes_max, periods: Default::default() }
    }

    pub(super) fn note_read(&mut self, group: GroupId) {
        self.periods[0].read.insert(group);
    }

    pub(super) fn was_read_lately(&self, group: GroupId) -> bool {
        self.periods.iter().any(|period| period.read.contains(&group))
    }

    /// Notes the size of the changes that a job has added to a watched group.
    pub(super) fn make_room_for(&mut self, bytes: usize) {
        if bytes > LARGE_BYTES_MIN.max(self.bytes_max / 2) {
            self.periods[0].extra_bytes = self.periods[0].extra_bytes.max(bytes);
        }
    }

    pub(super) fn grow_older(&mut self) {
        self.periods[1] = std::mem::take(&mut self.periods[0]);
    }

    /// Forgets the oldest changes of the groups that have most of them, if there are too many.
    pub(super) fn shrink(&self, machines: &mut BTreeMap<GroupId, Machine>) {
        let bytes_max = self.bytes_max + self.periods[0].extra_bytes.max(self.periods[1].extra_bytes);
        let all = machines.values_mut().flat_map(Machine::all_recent_changes);
        let mut excess = all.map(|recent| recent.bytes()).sum::<usize>().saturating_sub(bytes_max);
        while excess > 0 {
            let all = machines.values_mut().flat_map(Machine::all_recent_changes);
            let Some(largest) = all.max_by_key(|recent| recent.bytes()) else { break };
            let bytes = largest.bytes();
            largest.shrink(bytes.saturating_sub(excess));
            excess = excess.saturating_sub(bytes);
        }
    }
}
