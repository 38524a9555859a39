//! Notices when the disk of a shard's log stalls. A stalled disk reports no error. Only the time
//! that a sync takes shows it.

use drey_types::Tick;

use crate::config::Timing;
use crate::output::{Event, Output};
use crate::shard::Shard;

/// How long the log's disk takes to sync.
#[derive(Debug, Default)]
pub(super) struct LogDisk {
    waits_since_ms: Option<u64>,
    is_reported: bool,
}

/// A change that operators should know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskChange {
    Stalled,
    /// The disk responds again, after this time in milliseconds.
    Recovered(u64),
}

impl LogDisk {
    /// Notes that the disk has synced a write.
    pub(super) fn synced(&mut self, now: Tick) -> Option<DiskChange> {
        let wait_ms = self.wait_ms(now);
        self.waits_since_ms = None;
        std::mem::take(&mut self.is_reported).then_some(DiskChange::Recovered(wait_ms))
    }

    /// Notes at the end of a turn whether the log waits for a sync.
    pub(super) fn end_turn(&mut self, is_waiting: bool, now: Tick, timing: &Timing) -> Option<DiskChange> {
        match is_waiting {
            true => _ = self.waits_since_ms.get_or_insert(now.mono_ms),
            false => self.waits_since_ms = None,
        }
        let is_new = !self.is_reported && self.is_stalled(now, timing);
        self.is_reported |= is_new;
        is_new.then_some(DiskChange::Stalled)
    }

    /// How long the log has been waiting for a sync, in milliseconds.
    pub(super) fn wait_ms(&self, now: Tick) -> u64 {
        self.waits_since_ms.map_or(0, |since_ms| now.mono_ms.saturating_sub(since_ms))
    }

    /// Returns whether the log has been waiting for longer than followers wait for a leader.
    pub(super) fn is_stalled(&self, now: Tick, timing: &Timing) -> bool {
        self.wait_ms(now) >= timing.election_ms()
    }
}

impl Shard {
    pub(super) fn report_log_disk(&self, change: Option<DiskChange>, out: &mut Vec<Output>) {
        let event = match change {
            Some(DiskChange::Stalled) => Event::LogDiskStalled,
            Some(DiskChange::Recovered(wait_ms)) => Event::LogDiskRecovered(wait_ms),
            None => return,
        };
        out.push(Output::Report(event));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_is_measured_from_its_start_and_reported_once() {
        let timing = Timing::default();
        let at = |mono_ms| Tick { mono_ms, wall_ms: 0 };
        let mut disk = LogDisk::default();
        assert_eq!(disk.end_turn(true, at(100), &timing), None);
        assert_eq!(disk.synced(at(150)), None);
        assert_eq!(disk.end_turn(true, at(150), &timing), None, "the next write");
        assert_eq!(disk.end_turn(true, at(1_149), &timing), None);
        assert_eq!(disk.end_turn(true, at(1_150), &timing), Some(DiskChange::Stalled));
        assert_eq!(disk.end_turn(true, at(1_250), &timing), None);
        assert!(disk.is_stalled(at(1_250), &timing));
        assert_eq!(disk.synced(at(2_000)), Some(DiskChange::Recovered(1_850)));
        assert_eq!(disk.end_turn(false, at(9_000), &timing), None, "nothing waits");
        assert!(!disk.is_stalled(at(9_000), &timing));
    }
}
