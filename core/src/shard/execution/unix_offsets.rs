//! Converts between Unix times, which some clients name, and the clocks of groups, on which keys expire.

use std::collections::BTreeMap;

use drey_types::{GroupId, Term, Tick};

/// Two readings of the wall clock and a group's clock differ by more than this only if the wall clock was set.
const JITTER_MS_MAX: u64 = 100;

/// How far the wall clock is ahead of each group's clock. Each reading is rounded differently, so the first one of a
/// term is kept. Otherwise the same key would expire at another Unix time whenever a client asks.
#[derive(Default)]
pub(super) struct UnixOffsets(BTreeMap<GroupId, (Term, i64)>);

impl UnixOffsets {
    /// Returns the offset of a group, whose clock shows `clock_ms` now.
    pub(super) fn of(&mut self, group: GroupId, term: Term, now: Tick, clock_ms: u64) -> i64 {
        let read_ms = now.wall_ms.wrapping_sub(clock_ms).cast_signed();
        let (kept_term, kept_ms) = self.0.entry(group).or_insert((term, read_ms));
        if *kept_term != term || kept_ms.abs_diff(read_ms) > JITTER_MS_MAX {
            *kept_term = term;
            *kept_ms = read_ms;
        }
        *kept_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_changes_only_with_the_term_or_when_the_wall_clock_is_set() {
        let mut offsets = UnixOffsets::default();
        let mut offset =
            |term, wall_ms, clock_ms| offsets.of(GroupId(1), Term(term), Tick { mono_ms: 0, wall_ms }, clock_ms);
        assert_eq!([offset(1, 5_000, 1_000), offset(1, 6_001, 2_000)], [4_000, 4_000]);
        assert_eq!([offset(2, 7_003, 3_000), offset(2, 1_000, 4_000)], [4_003, -3_000]);
    }
}
