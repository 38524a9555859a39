//! The header of a batch: what one write contains, and what its existence proves about the batches
//! before it.
//!
//! The header has its own checksum and fits in one sector. So a batch whose records are incomplete
//! still attests the batches before it, and searching for later batches behind a broken one is
//! cheap.

use super::correction::{WrongByte, correct_body, explanations};
use super::record::Reader;
use super::segment::data_end;
use super::{BLOCK_BYTES, SealWrite, SegmentId};

const MAGIC: [u8; 8] = *b"dreyLOGB";
/// The format of batches and records.
pub(super) const VERSION: u16 = 1;
/// The header's size; the records follow.
pub(super) const BATCH_HEADER_BYTES: usize = 96;
const CHECKED_BYTES: usize = BATCH_HEADER_BYTES - 4;

/// This shard's groups have a checkpoint in this chain, in this batch or before it.
const FLAG_EARLIER_EPOCHS_CARRIED: u8 = 1;

/// The purpose of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchKind {
    /// Contains records.
    Records,
    /// Contains nothing, and attests that the batches before it were synced.
    Attest,
    /// Contains nothing, and ends the chain for ever.
    Seal,
}

/// The first bytes of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchHeader {
    pub(super) kind: BatchKind,
    /// Whether this chain holds everything that earlier epochs hold of this shard's groups, in this
    /// batch or before it.
    pub(super) earlier_epochs_carried: bool,
    /// The number of shards in this epoch.
    pub(super) shards: u32,
    pub(super) segment: SegmentId,
    /// Its position in the segment, in bytes.
    pub(super) offset: u64,
    /// Its number in the chain, counted from 1 over all segments.
    pub(super) sequence: u64,
    /// The last batch that was synced when this one was written.
    pub(super) synced_through: u64,
    /// The first segment of this chain that is needed once this batch is synced.
    pub(super) oldest: u64,
    /// The last segment of this chain that exists, or existed and is not needed.
    pub(super) newest: u64,
    /// The size of the records, without padding.
    pub(super) payload_bytes: u32,
    /// The number of records.
    pub(super) records: u32,
    /// Covers everything behind the header, including the padding.
    pub(super) body_checksum: u32,
    /// A second check of the records, which confirms a [correction](super::correction). Releases before 0.1.6 wrote 0.
    pub(super) body_hash: u64,
}

/// Why there is no header at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoBatch {
    /// Never written, incomplete, damaged, or of another segment.
    Invalid,
    /// Intact, but of another format version.
    Version(u16),
}

/// Returns the size of a batch with its header and padding.
pub(super) fn padded_bytes(payload_bytes: usize) -> usize {
    (BATCH_HEADER_BYTES + payload_bytes).next_multiple_of(BLOCK_BYTES)
}

pub(super) fn body_hash(payload: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(payload)
}

impl BatchHeader {
    /// Writes the header and the checksums around the records in `batch`, which is [`padded_bytes`]
    /// long. Fills in `body_checksum` and `body_hash`.
    pub(super) fn finish(mut self, seed: u32, batch: &mut [u8]) {
        let (header, body) = batch.split_at_mut(BATCH_HEADER_BYTES);
        body[self.payload_bytes as usize..].fill(0);
        self.body_checksum = crc32c::crc32c_append(seed, body);
        header.fill(0);
        header[..8].copy_from_slice(&MAGIC);
        header[8..10].copy_from_slice(&VERSION.to_le_bytes());
        header[10] = match self.kind {
            BatchKind::Records => 1,
            BatchKind::Attest => 2,
            BatchKind::Seal => 3,
        };
        header[11] = if self.earlier_epochs_carried { FLAG_EARLIER_EPOCHS_CARRIED } else { 0 };
        header[12..16].copy_from_slice(&self.shards.to_le_bytes());
        header[16..20].copy_from_slice(&self.segment.epoch.to_le_bytes());
        header[20..24].copy_from_slice(&self.segment.shard.to_le_bytes());
        header[24..32].copy_from_slice(&self.segment.number.to_le_bytes());
        header[32..40].copy_from_slice(&self.offset.to_le_bytes());
        header[40..48].copy_from_slice(&self.sequence.to_le_bytes());
        header[48..56].copy_from_slice(&self.synced_through.to_le_bytes());
        header[56..64].copy_from_slice(&self.oldest.to_le_bytes());
        header[64..68].copy_from_slice(&self.payload_bytes.to_le_bytes());
        header[68..72].copy_from_slice(&self.records.to_le_bytes());
        header[72..76].copy_from_slice(&self.body_checksum.to_le_bytes());
        header[76..84].copy_from_slice(&self.newest.to_le_bytes());
        header[84..92].copy_from_slice(&body_hash(&body[..self.payload_bytes as usize]).to_le_bytes());
        let checksum = crc32c::crc32c_append(seed, &header[..CHECKED_BYTES]);
        header[CHECKED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
    }

    /// The size of the batch in its segment.
    pub(super) fn padded_bytes(&self) -> usize {
        padded_bytes(self.payload_bytes as usize)
    }
}

/// A batch in which one byte was wrong.
pub(super) struct CorrectedBatch {
    pub(super) header: BatchHeader,
    /// The whole batch, as it was written.
    pub(super) bytes: Vec<u8>,
    pub(super) wrong_position: usize,
}

impl CorrectedBatch {
    pub(super) fn payload(&self) -> &[u8] {
        &self.bytes[BATCH_HEADER_BYTES..][..self.header.payload_bytes as usize]
    }

    /// Returns the write that replaces the block with the wrong byte.
    pub(super) fn repair(&self) -> SealWrite {
        let start = self.wrong_position / BLOCK_BYTES * BLOCK_BYTES;
        let bytes = self.bytes[start..][..BLOCK_BYTES].to_vec();
        SealWrite { segment: self.header.segment, offset: self.header.offset + start as u64, bytes }
    }
}

/// Reads batches of one segment. Trusts no bytes before it has verified their checksum.
pub(super) struct Batches<'a> {
    segment: SegmentId,
    seed: u32,
    bytes: &'a [u8],
    /// The segment's size by its header, or the maximum. The file itself may have been cut short.
    segment_bytes: u64,
}

impl<'a> Batches<'a> {
    /// `bytes` is the available part of the segment.
    pub(super) fn new(seed: u32, segment: SegmentId, bytes: &'a [u8], segment_bytes: u64) -> Batches<'a> {
        Batches { segment, seed, bytes, segment_bytes }
    }

    /// The size of the available part.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns the header at `offset`, if there is an intact one whose batch fits in the segment.
    pub(super) fn header(&self, offset: u64) -> Result<BatchHeader, NoBatch> {
        self.decode_header(offset, self.header_bytes(offset).ok_or(NoBatch::Invalid)?)
    }

    fn header_bytes(&self, offset: u64) -> Option<&'a [u8; BATCH_HEADER_BYTES]> {
        self.bytes.get(usize::try_from(offset).ok()?..)?.first_chunk()
    }

    /// Returns the batch with the number `sequence` at `offset`, if it is intact except for one byte.
    pub(super) fn corrected(&self, offset: u64, sequence: u64) -> Option<CorrectedBatch> {
        let mut header_bytes = *self.header_bytes(offset)?;
        let mut wrong_position = None;
        if self.decode_header(offset, &header_bytes).is_err() {
            let WrongByte { position, bits } = self.wrong_byte_of_header(&header_bytes)?;
            header_bytes[position] ^= bits;
            wrong_position = Some(position);
        }
        let header = self.decode_header(offset, &header_bytes).ok().filter(|header| header.sequence == sequence)?;
        let mut bytes = self.bytes.get(offset as usize..offset as usize + header.padded_bytes())?.to_vec();
        bytes[..BATCH_HEADER_BYTES].copy_from_slice(&header_bytes);
        let wrong_position = match wrong_position {
            Some(position) if self.payload(&header).is_some() => position,
            Some(_) => return None,
            None => correct_body(self.seed, &header, &mut bytes)?,
        };
        Some(CorrectedBatch { header, bytes, wrong_position })
    }

    fn wrong_byte_of_header(&self, header: &[u8; BATCH_HEADER_BYTES]) -> Option<WrongByte> {
        let (checked, checksum) = header.split_last_chunk::<4>()?;
        let stored = u32::from_le_bytes(*checksum);
        let difference = (crc32c::crc32c_append(self.seed, checked) ^ stored).to_le_bytes();
        let mut differing = difference.into_iter().enumerate().filter(|(_, bits)| *bits != 0);
        match (differing.next(), differing.next()) {
            (Some((place, bits)), None) => Some(WrongByte { position: CHECKED_BYTES + place, bits }),
            _ => explanations(self.seed, checked, stored).next(),
        }
    }

    fn decode_header(&self, offset: u64, header: &[u8; BATCH_HEADER_BYTES]) -> Result<BatchHeader, NoBatch> {
        if !header.starts_with(&MAGIC) {
            return Err(NoBatch::Invalid);
        }
        let (fields, mut checksum) = (&header[MAGIC.len()..CHECKED_BYTES], Reader(&header[CHECKED_BYTES..]));
        if checksum.u32() != Some(crc32c::crc32c_append(self.seed, &header[..CHECKED_BYTES])) {
            return Err(NoBatch::Invalid);
        }
        self.fields(offset, fields).unwrap_or(Err(NoBatch::Invalid))
    }

    fn fields(&self, at: u64, bytes: &[u8]) -> Option<Result<BatchHeader, NoBatch>> {
        let mut reader = Reader(bytes);
        let version = reader.u16()?;
        if version != VERSION {
            return Some(Err(NoBatch::Version(version)));
        }
        let kind = match reader.u8()? {
            1 => BatchKind::Records,
            2 => BatchKind::Attest,
            3 => BatchKind::Seal,
            // A new kind comes with a new version.
            _ => return None,
        };
        let flags = reader.u8()?;
        let shards = reader.u32()?;
        let segment = SegmentId { epoch: reader.u32()?, shard: reader.u32()?, number: reader.u64()? };
        let offset = reader.u64()?;
        let sequence = reader.u64()?;
        let synced_through = reader.u64()?;
        let oldest = reader.u64()?;
        let payload_bytes = reader.u32()?;
        let records = reader.u32()?;
        let body_checksum = reader.u32()?;
        let newest = reader.u64()?;
        let body_hash = reader.u64()?;
        let end = offset.checked_add(padded_bytes(payload_bytes as usize) as u64)?;
        let end_max = if kind == BatchKind::Seal { self.segment_bytes } else { data_end(self.segment_bytes) };
        let sensible = segment == self.segment
            && offset == at
            && end <= end_max
            && synced_through < sequence
            && sequence < u64::MAX
            && oldest <= segment.number
            && segment.number <= newest
            && segment.shard < shards
            && (kind == BatchKind::Records) == (records > 0);
        sensible.then_some(Ok(BatchHeader {
            kind,
            earlier_epochs_carried: flags & FLAG_EARLIER_EPOCHS_CARRIED != 0,
            shards,
            segment: self.segment,
            offset,
            sequence,
            synced_through,
            oldest,
            newest,
            payload_bytes,
            records,
            body_checksum,
            body_hash,
        }))
    }

    /// Returns the records of a batch whose header was read here, if they and the padding are
    /// intact.
    pub(super) fn payload(&self, header: &BatchHeader) -> Option<&'a [u8]> {
        let start = header.offset as usize + BATCH_HEADER_BYTES;
        let body = self.bytes.get(start..header.offset as usize + header.padded_bytes())?;
        let intact = crc32c::crc32c_append(self.seed, body) == header.body_checksum;
        intact.then(|| &body[..header.payload_bytes as usize])
    }
}
