//! The memory that a shard has for recent changes, which watchers read. It shares that with the other shards.
//!
//! One write can change more than all of it. A watcher that is between two reads would then miss that
//! write. So the last two large writes of watched groups stay for a few seconds, in addition. After a large read, they
//! stay for a minute, because other watchers may wait for their turns. A node that needs the memory ends that earlier.

use std::collections::{BTreeMap, BTreeSet};

use drey_machine::Machine;
use drey_types::GroupId;
use drey_types::budget::Budget;
use drey_types::operation::ReadOp;

const BYTES_DEFAULT: usize = 16 << 20;
/// The whole budget has room for a smaller write, unless a test has made it tiny.
const LARGE_BYTES_MIN: usize = 2 << 20;
/// About how long a watcher waits for the memory of its reply.
const TURN_PERIODS: u32 = 12;
/// For so many periods after a large write or read, the large writes stay even if memory is short.
const PROTECTED_PERIODS: u32 = 2;

pub(super) struct ChangesBudget {
    budget: Budget,
    /// The present period of maintenance, and the one before.
    periods: [Period; 2],
    /// For how many further periods the last large writes stay.
    kept_periods: u32,
    /// The periods that have ended since the last large write or read.
    unused_periods: u32,
    /// The group and the size of each of these writes, the latest first.
    last_large: [(GroupId, usize); 2],
}

#[derive(Default)]
struct Period {
    /// The groups whose changes were read.
    read: BTreeSet<GroupId>,
    /// The size of the writes that need room.
    extra_bytes: usize,
}

impl Default for ChangesBudget {
    fn default() -> ChangesBudget {
        ChangesBudget::of(Budget::of_one(BYTES_DEFAULT))
    }
}

impl ChangesBudget {
    pub(super) fn of(budget: Budget) -> ChangesBudget {
        ChangesBudget {
            budget,
            periods: Default::default(),
            kept_periods: 0,
            unused_periods: 0,
            last_large: Default::default(),
        }
    }

    pub(super) fn note_read(&mut self, group: GroupId, read: &ReadOp) {
        self.periods[0].read.insert(group);
        // The watchers of a large write take turns for the memory of their replies.
        if matches!(read, ReadOp::Changes { read, is_bounded: true, .. } if read.bytes_max > LARGE_BYTES_MIN) {
            self.kept_periods = TURN_PERIODS;
            self.unused_periods = 0;
        }
    }

    pub(super) fn was_read_lately(&self, group: GroupId) -> bool {
        self.periods.iter().any(|period| period.read.contains(&group))
    }

    /// Notes the size of the changes that a job has added to a watched group.
    pub(super) fn make_room_for(&mut self, group: GroupId, bytes: usize) {
        let small_bytes_max = LARGE_BYTES_MIN.max(self.budget.total_bytes() / 2) / self.budget.shards();
        if bytes > small_bytes_max && bytes > self.budget.fair_bytes() / 2 {
            let before = if self.extra_bytes() > 0 { self.last_large[0] } else { Default::default() };
            self.periods[0].extra_bytes = self.periods[0].extra_bytes.max(bytes + before.1);
            self.last_large = [(group, bytes), before];
            self.unused_periods = 0;
        }
    }

    pub(super) fn grow_older(&mut self) {
        self.unused_periods = self.unused_periods.saturating_add(1);
        if self.kept_periods > 0 {
            self.kept_periods -= 1;
            self.periods[0].extra_bytes = self.extra_bytes();
        }
        self.periods[1] = std::mem::take(&mut self.periods[0]);
    }

    /// Returns whether large writes stay only because a watcher may still wait for its turn.
    pub(super) fn has_unused_writes(&self) -> bool {
        self.unused_periods >= PROTECTED_PERIODS && self.extra_bytes() > 0
    }

    pub(super) fn release_unused_writes(&mut self) {
        if self.has_unused_writes() {
            self.periods.iter_mut().for_each(|period| period.extra_bytes = 0);
        }
    }

    fn extra_bytes(&self) -> usize {
        self.periods[0].extra_bytes.max(self.periods[1].extra_bytes)
    }

    /// Forgets the oldest changes of the groups that have most of them, if there are too many. The last large writes
    /// do not count for their groups, or they would be the first to go.
    pub(super) fn shrink(&self, machines: &mut BTreeMap<GroupId, Machine>) {
        let all = machines.values_mut().flat_map(Machine::all_recent_changes);
        let bytes: usize = all.map(|recent| recent.bytes()).sum();
        let counted_bytes = bytes.saturating_sub(self.extra_bytes());
        let is_modest = counted_bytes <= self.budget.equal_share_bytes();
        let mut excess = if is_modest { 0 } else { counted_bytes.saturating_sub(self.budget.fair_bytes()) };
        self.budget.announce(counted_bytes - excess);
        while excess > 0 {
            let all = machines.iter_mut().flat_map(|(group, machine)| {
                let large = self.last_large.iter().filter(|(written, _)| written == group);
                let mut spared = large.map(|(_, bytes)| bytes).sum::<usize>().min(self.extra_bytes());
                machine.all_recent_changes().map(move |recent| (recent, std::mem::take(&mut spared)))
            });
            let largest = all.max_by_key(|(recent, spared)| recent.bytes().saturating_sub(*spared));
            let Some((largest, spared)) = largest else { break };
            let before = largest.bytes();
            largest.shrink(before.saturating_sub(excess).max(spared));
            excess = excess.saturating_sub(before - largest.bytes());
        }
    }
}
