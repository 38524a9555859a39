//! Bounds the entries that all groups of a shard hold in memory because they are not applied yet.
//!
//! The limits of a single group would add up to more than a small node has. While the shard is above its
//! limit, a group that has more than an equal share of it takes no more. So the groups that cause the
//! backlog wait, and the others continue.

use crate::operation::LimitStatus;

/// The limit of a shard, unless its node has too little memory for it.
const BACKLOG_BYTES_MAX: usize = 1 << 30;
/// A leader takes writes up to this size until the shard has twice its limit. They add little, and may be
/// those of another tenant in the group.
const SMALL_WRITE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Backlog {
    /// The backlog of all groups at the end of the last turn.
    bytes: usize,
    bytes_max: usize,
    groups: usize,
    refused: u64,
}

impl Backlog {
    pub(crate) fn new(groups: usize) -> Backlog {
        Backlog { bytes: 0, bytes_max: BACKLOG_BYTES_MAX, groups: groups.max(1), refused: 0 }
    }

    pub(crate) fn lower_limit(&mut self, bytes_max: usize) {
        self.bytes_max = self.bytes_max.min(bytes_max);
    }

    pub(crate) fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
    }

    /// Returns whether a leader with this backlog must refuse a write. The size of the write is rarely needed.
    pub(super) fn refuses_write(&mut self, group_bytes: usize, write_bytes: impl FnOnce() -> usize) -> bool {
        let is_spared = || self.bytes <= 2 * self.bytes_max && write_bytes() <= SMALL_WRITE_BYTES_MAX;
        self.count(self.is_exceeded_by(group_bytes) && !is_spared())
    }

    /// Returns whether a follower must drop an append. Only its committed entries count: the others may need
    /// this append to be committed.
    pub(super) fn refuses_append(&mut self, unapplied_bytes: usize) -> bool {
        self.count(self.is_exceeded_by(unapplied_bytes))
    }

    fn is_exceeded_by(&self, group_bytes: usize) -> bool {
        self.bytes > self.bytes_max && group_bytes > self.bytes_max / self.groups
    }

    fn count(&mut self, is_refused: bool) -> bool {
        self.refused += u64::from(is_refused);
        is_refused
    }

    pub(crate) fn limit(&self) -> LimitStatus {
        LimitStatus {
            name: "backlog_bytes",
            used: self.bytes as u64,
            max: self.bytes_max as u64,
            refused: self.refused,
        }
    }
}
