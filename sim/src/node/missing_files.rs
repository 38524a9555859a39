//! What a node would do if it lacked some of its files. Its real disks stay as they are.

use drey_core::log::{LogScan, RecoveredLog, SegmentId};
use drey_core::placement::shard_of;
use drey_core::recovery::quorum_loss::SoleMember;
use drey_core::{INITIAL_LOG_POSITION, ShardId, start_shard};

use super::{CLUSTER, Clock, Node};
use crate::store::SharedStore;

impl Node {
    /// Checks that a start would notice the loss of a segment or of the store, unless it needs
    /// nothing from them. Returns what it would overlook.
    pub fn check_missing_files(&self, now_ms: u64) -> Result<(), String> {
        let whole = self.read_log()?;
        for &segment in &whole.segments {
            let is_later = |other: &&SegmentId| {
                (other.epoch, other.shard) == (segment.epoch, segment.shard) && other.number > segment.number
            };
            // Only later writes can show that something is missing. The last segment may have none.
            if whole.segments.iter().filter(is_later).count() >= 2 {
                self.check_segment(&whole, segment, None)?;
                let mut bytes = self.disk.read(segment);
                // This is just behind the magic of the header.
                bytes[8] ^= 1;
                self.check_segment(&whole, segment, Some(bytes))?;
            }
        }
        self.check_empty_store(&whole, now_ms)
    }

    /// Reads the log with other bytes in one segment, or without it.
    fn check_segment(&self, whole: &RecoveredLog, changed: SegmentId, bytes: Option<Vec<u8>>) -> Result<(), String> {
        let mut scan = LogScan::new(CLUSTER, self.id());
        let read = whole.segments.iter().try_for_each(|&segment| match (segment == changed, &bytes) {
            (false, _) => scan.segment(segment, &self.disk.read(segment)),
            (true, Some(bytes)) => scan.segment(segment, bytes),
            (true, None) => Ok(()),
        });
        match read.and_then(|()| scan.finish()) {
            Ok(found) if found.groups != whole.groups => {
                Err(format!("node {} has another log without {changed}, and does not notice", self.id()))
            }
            _ => Ok(()),
        }
    }

    fn check_empty_store(&self, log: &RecoveredLog, now_ms: u64) -> Result<(), String> {
        let now = Clock { mono_base_ms: 0, wall_base_ms: self.wall_base_ms() }.read(now_ms);
        let founders = self.config(ShardId(0)).founders;
        let survivor = SoleMember { node: self.id(), epoch: u64::MAX, groups: self.plan.groups, founders };
        for (&group, group_log) in log.groups.iter().filter(|(_, log)| log.truncated.0 > INITIAL_LOG_POSITION.0) {
            let config = self.config(shard_of(group, self.shards));
            if start_shard(config, 0, now, log, SharedStore::default()).is_ok()
                || survivor.recover(group, Some(group_log.clone()), &mut SharedStore::default()).is_ok()
            {
                return Err(format!("node {} continues group {group} with an empty store", self.id()));
            }
        }
        Ok(())
    }
}
