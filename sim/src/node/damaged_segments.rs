//! Damages copies of a node's log segments, and checks that a start notices it.

use drey_core::log::{BLOCK_BYTES, LogScan, RecoveredLog, SegmentId};

use super::{CLUSTER, Node};

/// A kind of damage.
#[derive(Clone, Copy, Debug)]
enum Mishap {
    Deleted,
    /// The file has no bytes.
    Emptied,
    HeaderChanged,
    /// All blocks after the header have only zeros.
    Zeroed,
    /// The disk has also written the first batch to the last block.
    Misdirected,
}

impl Mishap {
    const ALL: [Mishap; 5] =
        [Mishap::Deleted, Mishap::Emptied, Mishap::HeaderChanged, Mishap::Zeroed, Mishap::Misdirected];

    fn hit(self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let last_block = bytes.len() - BLOCK_BYTES;
        match self {
            Mishap::Deleted => return None,
            Mishap::Emptied => bytes.clear(),
            // This is just behind the magic.
            Mishap::HeaderChanged => bytes[8] ^= 1,
            Mishap::Zeroed => bytes[BLOCK_BYTES..].fill(0),
            Mishap::Misdirected => bytes.copy_within(BLOCK_BYTES..2 * BLOCK_BYTES, last_block),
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
                Mishap::ALL.into_iter().try_for_each(|mishap| self.check_segment(&whole, segment, mishap))?;
            }
        }
        Ok(())
    }

    fn check_segment(&self, whole: &RecoveredLog, damaged: SegmentId, mishap: Mishap) -> Result<(), String> {
        let mut scan = LogScan::new(CLUSTER, self.id());
        let read = whole.segments.iter().try_for_each(|&segment| {
            let bytes = self.disk.read(segment);
            let bytes = if segment == damaged { mishap.hit(bytes) } else { Some(bytes) };
            bytes.map_or(Ok(()), |bytes| scan.segment(segment, &bytes))
        });
        let wrong = match read.and_then(|()| scan.finish()) {
            Ok(found) if found.groups != whole.groups => "has another log, and does not notice",
            Err(damage) if matches!(mishap, Mishap::Deleted) && !damage.what.remedy().contains("restore") => {
                "does not advise to restore the file"
            }
            _ => return Ok(()),
        };
        Err(format!("{damaged} is {mishap:?}: node {} {wrong}", self.id()))
    }
}
