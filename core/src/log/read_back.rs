//! Checks whether a segment still holds what was written to it, while the node runs.

use std::ops::RangeInclusive;

use drey_types::{ClusterId, NodeId};

use super::batch::{BatchHeader, Batches};
use super::segment::{SegmentHeader, checksum_seed};
use super::{BLOCK_BYTES, SegmentId};

/// The intact batches at the beginning of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntactBatches {
    /// Their sequence numbers, if there are any. They continue over all segments of a chain, so the
    /// next segment shows whether batches are missing here.
    pub sequence: Option<RangeInclusive<u64>>,
    /// Where they end, in bytes: at the end of what was written, or at the first damage.
    pub end: u64,
}

/// Reads a segment up to the first batch that is not intact. `bytes` may be only its beginning.
pub fn read_back(cluster: ClusterId, node: NodeId, segment: SegmentId, bytes: &[u8]) -> IntactBatches {
    let mut found = IntactBatches { sequence: None, end: 0 };
    let Ok(header) = SegmentHeader::decode(bytes) else { return found };
    if (header.cluster, header.node, header.segment) != (cluster, node, segment) {
        return found;
    }
    found.end = BLOCK_BYTES as u64;
    let batches = Batches::new(checksum_seed(cluster, node, segment), segment, bytes, header.segment_bytes);
    while let Ok(batch) = batches.header(found.end)
        && batches.payload(&batch).is_some()
        && follows(&found, &batch)
    {
        let first = found.sequence.as_ref().map_or(batch.sequence, |sequence| *sequence.start());
        found.sequence = Some(first..=batch.sequence);
        found.end += batch.padded_bytes() as u64;
    }
    found
}

fn follows(found: &IntactBatches, batch: &BatchHeader) -> bool {
    found.sequence.as_ref().is_none_or(|sequence| *sequence.end() + 1 == batch.sequence)
}
