//! The outputs of the log, above all its writes. A batch is encoded once, directly into the buffer
//! that is written.

use drey_types::Ticket;

use super::batch::{BATCH_HEADER_BYTES, BatchHeader};
use super::{Record, SegmentId};

/// An output of a [`LogWriter`](super::LogWriter). The caller performs them in the order given.
#[derive(Debug)]
pub enum LogOutput {
    /// Write a batch and sync it. Reported back to [`LogWriter::synced`](super::LogWriter::synced).
    Write(Ticket, LogWrite),
    /// Create a segment, with its header written and synced. Reported back to
    /// [`LogWriter::segment_ready`](super::LogWriter::segment_ready).
    PrepareSegment(SegmentId),
    /// Delete or recycle a segment.
    ReleaseSegment(SegmentId),
    /// Delete the segments of earlier epochs, once every shard has said so.
    ReleaseEarlierEpochs,
}

/// A batch with its position, ready to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogWrite {
    /// The file.
    pub segment: SegmentId,
    /// The position in the file, in bytes; a multiple of [`super::BLOCK_BYTES`].
    pub offset: u64,
    pub(super) header: BatchHeader,
    pub(super) records: Vec<Record>,
    pub(super) seed: u32,
}

impl LogWrite {
    /// The number of bytes to write; a multiple of [`super::BLOCK_BYTES`], never 0.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.header.padded_bytes()
    }

    /// Encodes the batch into `buffer`, and sets every byte of it.
    ///
    /// # Panics
    /// If the buffer's length is not [`LogWrite::len`].
    pub fn encode_into(&self, buffer: &mut [u8]) {
        assert_eq!(buffer.len(), self.len(), "the buffer is as long as the write");
        let mut rest = &mut buffer[BATCH_HEADER_BYTES..];
        for record in &self.records {
            record.encode(&mut rest);
        }
        self.header.finish(self.seed, buffer);
    }

    /// Whether it contains only terms and votes.
    pub fn is_promise(&self) -> bool {
        self.records.iter().all(|record| matches!(record, Record::HardState(..)))
    }

    /// Its sequence number in the chain, for traces.
    pub fn sequence(&self) -> u64 {
        self.header.sequence
    }
}
