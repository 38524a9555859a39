//! Damages copies of a node's log segments, and checks that a start notices it.

use drey_core::log::{BLOCK_BYTES, LogScan, RecoveredLog, SegmentId};

use super::{CLUSTER, Node};

/// A kind of damage.
#[derive(Clone, Copy, Debug)]
enum SegmentDamage {
    Deleted,
    /// The file has no bytes.
    Emptied,
    HeaderChanged,
    /// All blocks after the header have only zeros.
    Zeroed,
    /// The disk has also written the first batch to the last block.
    Misdirected,
}

impl SegmentDamage {
    const ALL: [SegmentDamage; 5] = [
        SegmentDamage::Deleted,
        SegmentDamage::Emptied,
        SegmentDamage::HeaderChanged,
        SegmentDamage::Zeroed,
        SegmentDamage::Misdirected,
    ];

    fn hit(self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let last_block = bytes.len() - BLOCK_BYTES;
        match self {
            SegmentDamage::Deleted => return None,
            SegmentDamage::Emptied => bytes.clear(),
            // This is just behind the magic.
            SegmentDamage::HeaderChanged => bytes[8] ^= 1,
            SegmentDamage::Zeroed => bytes[BLOCK_BYTES..].fill(0),
            SegmentDamage::Misdirected => bytes.copy_within(BLOCK_BYTES..2 * BLOCK_BYTES, last_block),
        }
        Some(bytes)
    }
}

impl Node {
    /// Checks that a start would notice the damage of a segment, unless it needs nothing from it.
    /// Returns what it would overlook.
    pub fn check_damaged_segments(&self) -> Result<(), String> {
        let whole = self.read_log()?;
        for &segment in &whole.segments {
            let is_later = |other: &&SegmentId| {
                (other.epoch, other.shard) == (segment.epoch, segment.shard) && other.number > segment.number
            };
            // Only later writes can show that something is missing. The last segment may have none.
            if whole.segments.iter().filter(is_later).count() >= 2 {
                SegmentDamage::ALL
                    .into_iter()
                    .try_for_each(|damage_kind| self.check_segment(&whole, segment, damage_kind))?;
            }
        }
        Ok(())
    }

    fn check_segment(
        &self,
        whole: &RecoveredLog,
        damaged: SegmentId,
        damage_kind: SegmentDamage,
    ) -> Result<(), String> {
        let mut scan = LogScan::new(CLUSTER, self.id());
        let read = whole.segments.iter().try_for_each(|&segment| {
            let bytes = self.disk.read(segment);
            let bytes = if segment == damaged { damage_kind.hit(bytes) } else { Some(bytes) };
            bytes.map_or(Ok(()), |bytes| scan.segment(segment, &bytes))
        });
        let wrong = match read.and_then(|()| scan.finish()) {
            Ok(found) if found.groups != whole.groups => "has another log, and does not notice",
            Err(damage)
                if matches!(damage_kind, SegmentDamage::Deleted) && !damage.what.remedy().contains("restore") =>
            {
                "does not advise to restore the file"
            }
            _ => return Ok(()),
        };
        Err(format!("{damaged} is {damage_kind:?}: node {} {wrong}", self.id()))
    }
}
