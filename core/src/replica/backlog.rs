//! Bounds the entries that all groups of a shard hold in memory because they are not synced or not applied yet.
//!
//! The limits of a single group would add up to more than a small node has. While the shard is above its
//! limit, a group that has more than an equal share of it takes no more. So the groups that cause the
//! backlog wait, and the others continue.
//!
//! A follower gets its entries later, but a leader refuses writes. So the groups that the shard leads have a
//! limit of their own, which the backlog of the others does not use up.

use drey_types::budget::Budget;
use drey_types::operation::LimitStatus;

/// The limit of a shard, unless its node has too little memory for it.
const BACKLOG_BYTES_MAX: usize = 1 << 30;
/// A leader takes writes up to this size until the backlog is twice its limit. They add little, and may be
/// those of another tenant in the group.
const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Backlog {
    budget: Budget,
    all: Sum,
    led: Sum,
    groups: usize,
    refused: u64,
}

/// The backlog of some groups at the end of the last turn.
#[derive(Clone, Copy)]
struct Sum {
    bytes: usize,
    /// The limit is never lower, however little the budget has left.
    floor_bytes: usize,
}

impl Backlog {
    pub(crate) fn new(groups: usize) -> Backlog {
        let empty = Sum { bytes: 0, floor_bytes: 0 };
        Backlog { budget: Budget::of_one(BACKLOG_BYTES_MAX), all: empty, led: empty, groups: groups.max(1), refused: 0 }
    }

    pub(crate) fn set_budget(&mut self, budget: Budget, led_floor_bytes: usize) {
        self.budget = budget;
        self.led.floor_bytes = led_floor_bytes;
    }

    /// Tells the other shards what has been added up.
    pub(crate) fn announce(&self) {
        self.budget.announce(self.all.bytes);
    }

    fn bytes_max(&self, sum: Sum) -> usize {
        self.budget.free_bytes().max(sum.floor_bytes).min(BACKLOG_BYTES_MAX)
    }

    /// Returns whether a sum is below its limit, as far as that is known without asking the other shards.
    fn is_modest(&self, sum: Sum) -> bool {
        sum.bytes <= self.budget.equal_share_bytes().min(BACKLOG_BYTES_MAX)
    }

    /// Begins to add up the groups again.
    pub(crate) fn clear(&mut self) {
        (self.all.bytes, self.led.bytes) = (0, 0);
    }

    pub(crate) fn add(&mut self, group_bytes: usize, is_led: bool) {
        self.all.bytes += group_bytes;
        self.led.bytes += if is_led { group_bytes } else { 0 };
    }

    /// Returns whether a leader with this backlog must refuse a write.
    pub(super) fn refuses_write(&mut self, group_bytes: usize, write_bytes: usize) -> bool {
        let is_spared = self.is_modest(self.led)
            || (write_bytes <= SMALL_WRITE_BYTES_MAX && self.led.bytes <= 2 * self.bytes_max(self.led));
        !is_spared && self.refuses(self.led, group_bytes)
    }

    /// Returns whether a leader must refuse to queue a write, beside those of all groups and of its own.
    pub(crate) fn refuses_queueing(&mut self, bytes: usize, group_bytes: usize) -> bool {
        self.refuses(Sum { bytes, ..self.led }, group_bytes)
    }

    /// Returns whether a follower with this backlog must drop an append.
    pub(super) fn refuses_append(&mut self, group_bytes: usize) -> bool {
        self.refuses(self.all, group_bytes)
    }

    fn refuses(&mut self, sum: Sum, group_bytes: usize) -> bool {
        if self.is_modest(sum) {
            return false;
        }
        let bytes_max = self.bytes_max(sum);
        let is_refused = sum.bytes > bytes_max && group_bytes > bytes_max / self.groups;
        self.refused += u64::from(is_refused);
        is_refused
    }

    pub(crate) fn limit(&self) -> LimitStatus {
        let max = self.bytes_max(self.all) as u64;
        LimitStatus { name: "backlog_bytes", used: self.all.bytes as u64, max, refused: self.refused }
    }
}
