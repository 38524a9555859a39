//! Decides when disks fill up and have space again: those of one node, of some, or of all at once.

use drey_core::DiskSpace;

use crate::plan::Plan;
use crate::rng::Rng;

/// The space that every node keeps free.
const RESERVE_BYTES: u64 = 100 << 20;
/// A disk with enough space.
pub const AMPLE: DiskSpace = DiskSpace { free_bytes: 100 * RESERVE_BYTES, reserve_bytes: RESERVE_BYTES };
/// A disk that is nearly full.
pub const LOW: DiskSpace = DiskSpace { free_bytes: RESERVE_BYTES / 2, reserve_bytes: RESERVE_BYTES };
/// A disk on which no more log segments can be created.
pub const FULL: DiskSpace = DiskSpace { free_bytes: 1 << 20, reserve_bytes: RESERVE_BYTES };

/// How long other nodes may still consider a disk full after it has space again.
pub const STALE_REPORT_MS: u64 = 8_000;

/// Draws when disks fill up. It has a random stream of its own, so that no other choice depends on
/// it.
pub struct DiskSpaceSchedule {
    rng: Rng,
    hosts: usize,
    every_ms: u64,
    next_ms: u64,
}

impl DiskSpaceSchedule {
    /// Creates the schedule of a plan.
    pub fn new(plan: &Plan) -> DiskSpaceSchedule {
        let mut rng = Rng::stream(plan.seed, "rooms", 0);
        let next_ms =
            if plan.full_disks_every_ms == 0 { u64::MAX } else { rng.between(0, 2 * plan.full_disks_every_ms) };
        DiskSpaceSchedule { rng, hosts: plan.hosts(), every_ms: plan.full_disks_every_ms, next_ms }
    }

    /// Returns the hosts whose disks fill up now, the space that they have left, and until when.
    pub fn due(&mut self, now_ms: u64) -> Option<(Vec<usize>, DiskSpace, u64)> {
        if now_ms < self.next_ms {
            return None;
        }
        self.next_ms = now_ms + self.rng.between(100, 2 * self.every_ms);
        let mut hosts: Vec<usize> = (1..=self.hosts).collect();
        self.rng.shuffle(&mut hosts);
        hosts.truncate(match self.rng.below(10) {
            0..5 => 1,
            5..8 => 2,
            _ => self.hosts,
        });
        let space = *self.rng.pick(&[LOW, FULL]);
        Some((hosts, space, now_ms + self.rng.between(200, 6_000)))
    }

    /// Stops filling disks.
    pub fn stop(&mut self) {
        self.next_ms = u64::MAX;
    }
}

/// Returns whether no log segment can be created.
pub fn is_full(space: DiskSpace) -> bool {
    space.free_bytes <= FULL.free_bytes
}
