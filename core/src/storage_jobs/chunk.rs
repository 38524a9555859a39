//! The bytes of a chunk, which is a part of a snapshot. They do not depend on the sender's storage
//! engine, the number of its generation, or its dropped buckets. Continuous backups store chunks, so
//! every later version must read them.
//!
//! ```text
//! magic "DSNP" | format u8 = 3 | flags u8 (1: the last) | group u32 | applied u64 | term u64 | chunk u64
//! chunk 0:  version u64 | clock ms u64 | walls ahead ms i64 | counted since u64 | epoch u64 | configuration length u32 | configuration
//! records:  key length u16 | key (kind and rest, as `machine::keys` has them) | value length u32 | value
//! CRC-32C of all before u32
//! ```
//! Numbers are little-endian. Records are sorted by key, across all chunks.

use bytes::{BufMut, Bytes};
use drey_machine::entry::Stamp;
use drey_machine::keys::{KIND_HISTORY, SUFFIX_BYTES_MAX};
use drey_machine::{History, Meta};
use drey_types::codec::{Cursor, DecodeError};
use drey_types::limits::{KEPT_REPLY_BYTES_MAX, MEMBER_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::{GroupId, LogIndex, Term, Version};

use crate::storage_jobs::SnapshotMeta;

const MAGIC: &[u8; 4] = b"DSNP";
const FORMAT: u8 = 3;
const FLAGS_AT: usize = 5;
const LAST: u8 = 1;
/// The largest record is the head of a collection. It has up to four roots. A root with long separators
/// has at most three links, and the first has none.
pub(crate) const RECORD_VALUE_BYTES_MAX: usize = 4 * 2 * MEMBER_BYTES_MAX + (1 << 20);
const _: () = assert!(RECORD_VALUE_BYTES_MAX > 2 * KEPT_REPLY_BYTES_MAX);

/// A chunk that is being built.
pub(super) struct ChunkBuilder {
    bytes: Vec<u8>,
}

impl ChunkBuilder {
    pub(super) fn new(group: GroupId, meta: &Meta, chunk: u64, capacity: usize) -> ChunkBuilder {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.put_slice(MAGIC);
        bytes.put_slice(&[FORMAT, 0]);
        bytes.put_u32_le(group.0);
        bytes.put_u64_le(meta.applied.0);
        bytes.put_u64_le(meta.term.0);
        bytes.put_u64_le(chunk);
        if chunk == 0 {
            bytes.put_u64_le(meta.version.0);
            bytes.put_u64_le(meta.stamp.clock_ms);
            bytes.put_i64_le(meta.stamp.walls_ahead_ms);
            bytes.put_u64_le(meta.stamp.counted_since.0);
            bytes.put_u64_le(meta.epoch);
            bytes.put_u32_le(meta.configuration.len() as u32);
            bytes.put_slice(&meta.configuration);
        }
        ChunkBuilder { bytes }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a record. `key` has no generation.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) {
        self.bytes.put_u16_le(key.len() as u16);
        self.bytes.put_slice(key);
        self.bytes.put_u32_le(value.len() as u32);
        self.bytes.put_slice(value);
    }

    pub(super) fn finish(mut self, last: bool) -> Bytes {
        self.bytes[FLAGS_AT] = if last { LAST } else { 0 };
        let checksum = crc32c::crc32c(&self.bytes);
        self.bytes.put_u32_le(checksum);
        self.bytes.into()
    }
}

/// The header of a chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ChunkHeader {
    pub(super) group: GroupId,
    pub(super) applied: LogIndex,
    pub(super) term: Term,
    pub(super) number: u64,
    pub(super) last: bool,
}

impl ChunkHeader {
    fn read(input: &mut Cursor) -> Result<ChunkHeader, DecodeError> {
        if input.take(MAGIC.len())? != MAGIC.as_slice() {
            return Err(DecodeError::Malformed("this is no chunk of a snapshot"));
        }
        if input.u8()? != FORMAT {
            return Err(DecodeError::UnknownFormat("unknown format of a chunk"));
        }
        let last = match input.u8()? {
            0 => false,
            LAST => true,
            _ => return Err(DecodeError::Malformed("unknown flags")),
        };
        let group = GroupId(input.u32()?);
        let (applied, term) = (LogIndex(input.u64()?), Term(input.u64()?));
        Ok(ChunkHeader { group, applied, term, number: input.u64()?, last })
    }
}

/// Returns whether a chunk's header has these fields. The checksum is checked when the chunk is
/// staged.
pub(crate) fn is_chunk_of(data: Bytes, group: GroupId, meta: &SnapshotMeta, number: u64, last: bool) -> bool {
    ChunkHeader::read(&mut Cursor::new(data))
        .is_ok_and(|head| head == ChunkHeader { group, applied: meta.index, term: meta.term, number, last })
}

/// Returns the key of a chunk's last record. The checksum is checked when the chunk is staged.
pub(crate) fn last_key_in_chunk(data: &Bytes) -> Option<Bytes> {
    let mut chunk = Chunk::of_body(data.slice(..data.len().checked_sub(4)?)).ok()?;
    std::iter::from_fn(|| chunk.record().ok()?).last().map(|(key, _)| Bytes::copy_from_slice(&key))
}

/// Returns the version of a bucket in a snapshot, or a higher one. Histories are the first records.
pub(crate) fn version_in_first_chunk(data: Bytes, bucket: &BucketName) -> Result<Version, DecodeError> {
    let mut chunk = Chunk::decode(data)?;
    while let Some((key, value)) = chunk.record()?.filter(|(key, _)| key[0] == KIND_HISTORY) {
        let (name, history) = History::decode_named(&key[1..], value)?;
        if name == *bucket {
            return Ok(history.version());
        }
    }
    chunk.meta.map(|meta| meta.version).ok_or(DecodeError::Malformed("this is not the first chunk"))
}

/// Returns the last stamp of a snapshot's state.
pub(crate) fn stamp_in_first_chunk(data: Bytes) -> Option<Stamp> {
    Some(Chunk::decode(data).ok()?.meta?.stamp).filter(|stamp| stamp.clock_ms > 0)
}

/// A chunk that is being read.
pub(super) struct Chunk {
    pub(super) head: ChunkHeader,
    /// The group's position, which only chunk 0 has. The generation is left 0.
    pub(super) meta: Option<Meta>,
    records: Cursor,
}

impl Chunk {
    pub(super) fn decode(data: Bytes) -> Result<Chunk, DecodeError> {
        let Some(body_len) = data.len().checked_sub(4) else {
            return Err(DecodeError::Malformed("the chunk ends too early"));
        };
        let body = data.slice(..body_len);
        if crc32c::crc32c(&body).to_le_bytes() != data[body_len..] {
            return Err(DecodeError::Malformed("the chunk's checksum is wrong"));
        }
        Chunk::of_body(body)
    }

    fn of_body(body: Bytes) -> Result<Chunk, DecodeError> {
        let mut input = Cursor::new(body);
        let head = ChunkHeader::read(&mut input)?;
        let mut meta = None;
        if head.number == 0 {
            let version = Version(input.u64()?);
            let (clock_ms, walls_ahead_ms) = (input.u64()?, input.u64()?.cast_signed());
            let stamp = Stamp { clock_ms, walls_ahead_ms, counted_since: Term(input.u64()?) };
            let epoch = input.u64()?;
            let configuration_len = input.u32()? as usize;
            let configuration = Bytes::copy_from_slice(&input.take(configuration_len)?);
            let ChunkHeader { applied, term, .. } = head;
            meta = Some(Meta { applied, term, version, stamp, epoch, generation: 0, configuration, is_lost: false });
        }
        Ok(Chunk { head, meta, records: input })
    }

    /// Returns the next record: its key without the generation, and its value.
    pub(super) fn record(&mut self) -> Result<Option<(Bytes, Bytes)>, DecodeError> {
        if self.records.remaining() == 0 {
            return Ok(None);
        }
        let key_len = usize::from(self.records.u16()?);
        if key_len == 0 || key_len > SUFFIX_BYTES_MAX {
            return Err(DecodeError::Malformed("a record's key has a bad length"));
        }
        let key = self.records.take(key_len)?;
        let value_len = self.records.u32()? as usize;
        if value_len > RECORD_VALUE_BYTES_MAX {
            return Err(DecodeError::Malformed("a record's value has a bad length"));
        }
        Ok(Some((key, self.records.take(value_len)?)))
    }
}
