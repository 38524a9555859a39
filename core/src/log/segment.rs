//! A segment is one file of a chain. Its first block repeats the file's name.

use std::fmt;

use drey_types::{ClusterId, NodeId};

use super::batch::BATCH_HEADER_BYTES;
use super::record::Reader;
use super::{BLOCK_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};

const MAGIC: [u8; 8] = *b"dreyLOGS";
const VERSION: u32 = 1;
/// The size of everything before the checksum.
const CHECKED_BYTES: usize = 64;
const SUFFIX: &str = ".log";

/// A segment's name. The segments of one epoch and one shard form a chain, in the order of their
/// numbers. Each start of the node begins a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId {
    /// Grows at each start of the node.
    pub epoch: u32,
    /// The shard that wrote it.
    pub shard: u32,
    /// Counts from 0 without gaps.
    pub number: u64,
}

impl SegmentId {
    /// Parses the name of a segment's file: `{epoch:08x}-{shard:04x}-{number:016x}.log`.
    pub fn parse(name: &str) -> Option<SegmentId> {
        let mut parts = name.strip_suffix(SUFFIX)?.split('-');
        let (epoch, shard, number) = (parts.next()?, parts.next()?, parts.next()?);
        let id = SegmentId {
            epoch: u32::from_str_radix(epoch, 16).ok()?,
            shard: u32::from_str_radix(shard, 16).ok()?,
            number: u64::from_str_radix(number, 16).ok()?,
        };
        // A segment has exactly one name: no signs, capitals, missing zeros or further parts.
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for SegmentId {
    /// The file's name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{:04x}-{:016x}{SUFFIX}", self.epoch, self.shard, self.number)
    }
}

/// The first block of a segment. It is written and synced before any batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The cluster that the file belongs to.
    pub cluster: ClusterId,
    /// The node that the file belongs to.
    pub node: NodeId,
    /// The same as in the file's name.
    pub segment: SegmentId,
    /// The file's size.
    pub segment_bytes: u64,
}

/// Why a block is not a segment's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoHeader {
    /// Never written, incomplete or damaged.
    Invalid,
    /// Intact, but of another format version.
    Version(u32),
}

impl SegmentHeader {
    /// Fills the first [`BLOCK_BYTES`] of a segment.
    ///
    /// # Panics
    /// If the buffer has another length.
    pub fn encode_into(&self, block: &mut [u8]) {
        assert_eq!(block.len(), BLOCK_BYTES, "a header is one block");
        block.fill(0);
        block[..8].copy_from_slice(&MAGIC);
        block[8..12].copy_from_slice(&VERSION.to_le_bytes());
        block[12..16].copy_from_slice(&self.segment.epoch.to_le_bytes());
        block[16..20].copy_from_slice(&self.segment.shard.to_le_bytes());
        block[24..32].copy_from_slice(&self.segment.number.to_le_bytes());
        block[32..48].copy_from_slice(&self.cluster.0.to_le_bytes());
        block[48..56].copy_from_slice(&self.node.0.to_le_bytes());
        block[56..64].copy_from_slice(&self.segment_bytes.to_le_bytes());
        let checksum = crc32c::crc32c(&block[..CHECKED_BYTES]);
        block[CHECKED_BYTES..CHECKED_BYTES + 4].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Decodes the header at the start of `bytes`.
    pub(super) fn decode(bytes: &[u8]) -> Result<SegmentHeader, NoHeader> {
        let fields = bytes.get(..CHECKED_BYTES).ok_or(NoHeader::Invalid)?;
        let mut reader = Reader(&bytes[CHECKED_BYTES..]);
        if !fields.starts_with(&MAGIC) || reader.u32() != Some(crc32c::crc32c(fields)) {
            return Err(NoHeader::Invalid);
        }
        Self::fields(&fields[MAGIC.len()..]).unwrap_or(Err(NoHeader::Invalid))
    }

    fn fields(bytes: &[u8]) -> Option<Result<SegmentHeader, NoHeader>> {
        let mut reader = Reader(bytes);
        let version = reader.u32()?;
        if version != VERSION {
            return Some(Err(NoHeader::Version(version)));
        }
        let (epoch, shard, _reserved, number) = (reader.u32()?, reader.u32()?, reader.u32()?, reader.u64()?);
        let cluster = ClusterId(reader.u128()?);
        let node = NodeId(reader.u64()?);
        let segment_bytes = reader.u64()?;
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&segment_bytes)
            || !segment_bytes.is_multiple_of(BLOCK_BYTES as u64)
        {
            return None;
        }
        Some(Ok(SegmentHeader { cluster, node, segment: SegmentId { epoch, shard, number }, segment_bytes }))
    }
}

/// Returns the initial value for every checksum in a segment. It ensures that no bytes of another
/// segment, node or cluster are accepted.
pub(super) fn checksum_seed(cluster: ClusterId, node: NodeId, segment: SegmentId) -> u32 {
    let mut identity = [0; 40];
    identity[..16].copy_from_slice(&cluster.0.to_le_bytes());
    identity[16..24].copy_from_slice(&node.0.to_le_bytes());
    identity[24..28].copy_from_slice(&segment.epoch.to_le_bytes());
    identity[28..32].copy_from_slice(&segment.shard.to_le_bytes());
    identity[32..].copy_from_slice(&segment.number.to_le_bytes());
    crc32c::crc32c(&identity)
}

/// The end of the space for batches. The block behind it is reserved, so that a seal always fits.
pub(super) fn data_end(segment_bytes: u64) -> u64 {
    segment_bytes - BLOCK_BYTES as u64
}

/// Returns the maximum size of the records in a batch at `offset`.
pub(super) fn payload_room(segment_bytes: u64, offset: u64) -> usize {
    let room = data_end(segment_bytes).saturating_sub(offset);
    usize::try_from(room).unwrap_or(usize::MAX).saturating_sub(BATCH_HEADER_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> SegmentId {
        SegmentId { epoch: 0x1a, shard: 3, number: 0x1_0000_0000 }
    }

    #[test]
    fn only_exact_names_are_parsed() {
        assert_eq!(id().to_string(), "0000001a-0003-0000000100000000.log");
        assert_eq!(SegmentId::parse("0000001a-0003-0000000100000000.log"), Some(id()));
        let wide = SegmentId { epoch: u32::MAX, shard: u32::MAX, number: u64::MAX };
        assert_eq!(SegmentId::parse(&wide.to_string()), Some(wide));
        for no in [
            "",
            ".log",
            "0000001a-0003-0000000100000000",
            "0000001A-0003-0000000100000000.log",
            "1a-3-100000000.log",
            "+000001a-0003-0000000100000000.log",
            "0000001a-0003-0000000100000000-1.log",
            "0000001a-0003-0000000100000000.log.tmp",
        ] {
            assert_eq!(SegmentId::parse(no), None, "{no:?}");
        }
    }

    #[test]
    fn names_sort_as_segments_do() {
        let ids = [(1, 0, 0), (1, 0, 1), (1, 1, 0), (2, 0, 0), (0x10, 0, 0)];
        let names: Vec<String> =
            ids.iter().map(|&(epoch, shard, number)| SegmentId { epoch, shard, number }.to_string()).collect();
        assert!(names.is_sorted());
    }

    #[test]
    fn any_flipped_bit_of_a_header_is_noticed() {
        let header = SegmentHeader {
            cluster: ClusterId(0xfeed_0000_0000_0000_0000_0000_0000_beef),
            node: NodeId(7),
            segment: id(),
            segment_bytes: 16 << 20,
        };
        let mut block = vec![0xff; BLOCK_BYTES];
        header.encode_into(&mut block);
        assert_eq!(SegmentHeader::decode(&block), Ok(header));
        for bit in 0..(CHECKED_BYTES + 4) * 8 {
            block[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&block), Err(NoHeader::Invalid), "bit {bit}");
            block[bit / 8] ^= 1 << (bit % 8);
        }
        for short in 0..CHECKED_BYTES + 4 {
            assert_eq!(SegmentHeader::decode(&block[..short]), Err(NoHeader::Invalid));
        }
    }

    #[test]
    fn another_version_is_reported() {
        let header = SegmentHeader { cluster: ClusterId(1), node: NodeId(1), segment: id(), segment_bytes: 16 << 20 };
        let mut block = vec![0; BLOCK_BYTES];
        header.encode_into(&mut block);
        block[8] = 9;
        let checksum = crc32c::crc32c(&block[..CHECKED_BYTES]);
        block[CHECKED_BYTES..CHECKED_BYTES + 4].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(SegmentHeader::decode(&block), Err(NoHeader::Version(9)));
    }
}
