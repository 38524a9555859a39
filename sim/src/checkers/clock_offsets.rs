//! How far the wall times of a group's past versions have moved back.
//!
//! A history has the times of the group's clock, and shows them with the latest offset to the wall
//! clocks. That offset includes the delay of the leader's last survey, so it falls when a quick survey
//! follows a slow one.

use std::collections::BTreeMap;

use drey_core::{GroupId, LogIndex};

#[derive(Clone, Copy)]
struct Offset {
    index: LogIndex,
    highest_ms: i64,
    fall_ms: u64,
}

/// The offsets in the entries that each group has applied.
#[derive(Default)]
pub(crate) struct ClockOffsets(BTreeMap<GroupId, Offset>);

impl ClockOffsets {
    /// A replica has applied the entries up to an index. One that lags tells nothing new.
    pub(crate) fn applied(&mut self, group: GroupId, index: LogIndex, walls_ahead_ms: i64) {
        let offset = self.0.entry(group).or_insert(Offset { index, highest_ms: walls_ahead_ms, fall_ms: 0 });
        if index > offset.index {
            let highest_ms = offset.highest_ms.max(walls_ahead_ms);
            *offset = Offset { index, highest_ms, fall_ms: offset.fall_ms.max(highest_ms.abs_diff(walls_ahead_ms)) };
        }
    }

    /// Returns the most by which a group's offset was below an earlier one.
    pub(crate) fn fall_ms(&self, group: GroupId) -> u64 {
        self.0.get(&group).map_or(0, |offset| offset.fall_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_entry_lets_the_offset_fall() {
        let (mut offsets, group) = (ClockOffsets::default(), GroupId(1));
        for (index, walls_ahead_ms, fall_ms) in [(1, 5, 0), (3, 200, 0), (2, 5, 0), (4, 20, 180), (5, 100, 180)] {
            offsets.applied(group, LogIndex(index), walls_ahead_ms);
            assert_eq!(offsets.fall_ms(group), fall_ms);
        }
    }
}
