//! Slows the writers of large values down to the rate at which their group commits.
//!
//! Entries reach the followers in the order of the log. On a slow link, a small write would wait for all large values
//! that the leader has accepted before it. So the leader accepts a [bulky](super::cost::Cost::is_bulky) write only
//! while the uncommitted entries need a few ticks at the recent rate. Further ones wait in the [queue](super::queue).

use drey_types::knobs::Knob;

/// The ticks whose commits show the rate, including the current one.
const TICKS: usize = 4;
/// This much may always be uncommitted, so that an idle group can begin.
const UNCOMMITTED_BYTES_MIN: usize = 256 << 10;

/// The bytes that a group has committed in each of the last ticks.
#[derive(Default)]
pub(crate) struct Pace {
    committed_bytes: [usize; TICKS],
}

impl Pace {
    pub(crate) fn tick(&mut self) {
        self.committed_bytes.rotate_right(1);
        self.committed_bytes[0] = 0;
    }

    pub(crate) fn committed(&mut self, bytes: usize) {
        self.committed_bytes[0] += bytes;
    }

    pub(crate) fn has_room(&self, uncommitted_bytes: usize) -> bool {
        let recent_bytes = self.committed_bytes.iter().sum();
        uncommitted_bytes <= Knob::LinkWindowBytes.or(UNCOMMITTED_BYTES_MIN).max(recent_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_follows_the_recent_commits() {
        let mut pace = Pace::default();
        assert!(pace.has_room(0) && !pace.has_room(1 << 20));
        pace.committed(8 << 20);
        assert!(pace.has_room(8 << 20) && !pace.has_room(9 << 20));
        (0..TICKS).for_each(|_| pace.tick());
        assert!(!pace.has_room(1 << 20));
    }
}
