//! Reads an archive, and checks all of it.

use std::io::{self, ErrorKind, Read};

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::codec::{Cursor, DecodeError, known_flags};
use drey_types::collection;
use drey_types::limits::{KEY_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::Entry;
use drey_types::operation::bucket_state::Omission;
use drey_types::operation::policy::LimitsChange;
use drey_types::system::Identities;

use super::{
    ArchiveError, ArchivedBucket, BLOCK_HEADER_BYTES, BUCKET, COLLECTIONS, Count, END, END_OF_BUCKET, ENTRIES,
    FUNCTIONS, HAS_MAX_BYTES, HAS_TTL, HEADER_BYTES, HISTORY, IDENTITIES, LIMITS, LZ4, MAGIC, OMISSION, OPTIONAL,
    PAYLOAD_BYTES_MAX, PROTECTION, SOURCE, Source, UNCOMPRESSED, USERS, VERSION, checksum, header,
};

/// A part of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Starts a bucket.
    Bucket(ArchivedBucket),
    /// Entries of the bucket, in the order of their keys.
    Entries {
        /// When they were read, in milliseconds since 1970: their time to live was counted then.
        read_ms: u64,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// Ends the bucket.
    EndOfBucket(Count),
}

/// A part of an archive, also of the kinds that [`Record`] lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// A part that every version reads.
    Record(Record),
    /// A part of the bucket's history, for [`Write::Replay`](drey_types::operation::Write::Replay).
    History(Bytes),
    /// Parts of the bucket's collections.
    Collections {
        /// When they were read, in milliseconds since 1970.
        read_ms: u64,
        /// The parts, for [`Write::Load`](drey_types::operation::Write::Load).
        parts: Vec<collection::Part>,
    },
    /// The bucket's functions.
    Functions(Bytes),
    /// The identities of the cluster.
    Identities(Identities),
    /// The bucket is protected.
    Protection,
    /// The limits and the policy of the bucket.
    Limits(LimitsChange),
    /// What the archive lacks of a bucket.
    Omission(Omission),
}

/// An archive that is being read.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    source: Source,
    /// The number of bytes that were read.
    position: u64,
    /// The checksum of the last block.
    checksum: u64,
    /// What was read of the current bucket.
    bucket: Option<Count>,
    buckets: u64,
    has_ended: bool,
}

struct Block {
    at: u64,
    kind: u8,
    payload: Bytes,
}

impl<R: Read> Reader<R> {
    /// Reads the start of an archive.
    pub fn new(mut input: R) -> Result<Reader<R>, ArchiveError> {
        let mut start = [0; HEADER_BYTES];
        let read = fill(&mut input, &mut start)?;
        if !start.starts_with(MAGIC) {
            return Err(ArchiveError::NotAnArchive);
        }
        if read < HEADER_BYTES {
            return Err(ArchiveError::Truncated(read as u64));
        }
        let version = u32::from_le_bytes([start[8], start[9], start[10], start[11]]);
        if version > VERSION {
            return Err(ArchiveError::Newer(format!("its format is {version}, and this version reads {VERSION}")));
        }
        let (header, checksum) = header();
        if start != header {
            return Err(ArchiveError::Damaged { at: 0, why: "its header is wrong".to_owned() });
        }
        let mut reader = Reader {
            input,
            source: Source::default(),
            position: HEADER_BYTES as u64,
            checksum,
            bucket: None,
            buckets: 0,
            has_ended: false,
        };
        let Block { at, kind, payload } = reader.block()?;
        if kind != SOURCE {
            return Err(damaged(at, DecodeError::Malformed("its source is missing")));
        }
        reader.source = source(payload).map_err(|error| damaged(at, error))?;
        Ok(reader)
    }

    /// Returns where the archive comes from.
    pub fn source(&self) -> &Source {
        &self.source
    }

    pub fn input(&mut self) -> &mut R {
        &mut self.input
    }

    /// Returns a reader that continues from here. The caller must rewind the input before it uses this one again.
    pub fn fork(&mut self) -> Reader<&mut R> {
        let Reader { position, checksum, bucket, buckets, has_ended, .. } = *self;
        Reader { input: &mut self.input, source: self.source.clone(), position, checksum, bucket, buckets, has_ended }
    }

    /// Returns how many bytes of the archive were read.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Reads the next part. `None` means that the archive is complete. Skips histories, functions and identities,
    /// and fails at a collection, whose key would otherwise be missing.
    #[allow(clippy::should_implement_trait, reason = "nothing can be read after an error")]
    pub fn next(&mut self) -> Result<Option<Record>, ArchiveError> {
        while let Some(part) = self.next_part()? {
            match part {
                Part::Record(record) => return Ok(Some(record)),
                Part::History(_)
                | Part::Functions(_)
                | Part::Identities(_)
                | Part::Protection
                | Part::Limits(_)
                | Part::Omission(_) => {}
                Part::Collections { .. } => {
                    return Err(ArchiveError::Newer("it has collections, which only `next_part` reads".to_owned()));
                }
            }
        }
        Ok(None)
    }

    /// Like [`Reader::next`], but also returns histories and collections.
    pub fn next_part(&mut self) -> Result<Option<Part>, ArchiveError> {
        while !self.has_ended {
            let Block { at, kind, payload } = self.block()?;
            if kind == HISTORY && self.bucket.is_some() {
                return Ok(Some(Part::History(payload)));
            }
            if kind == FUNCTIONS && self.bucket.is_some() {
                return Ok(Some(Part::Functions(payload)));
            }
            if kind == PROTECTION && self.bucket.is_some() {
                return Ok(Some(Part::Protection));
            }
            if kind == LIMITS && self.bucket.is_some() {
                return LimitsChange::from_bytes(payload)
                    .map(Part::Limits)
                    .map(Some)
                    .map_err(|error| damaged(at, error));
            }
            if kind == OMISSION {
                return Omission::from_bytes(payload).map(Part::Omission).map(Some).map_err(|error| damaged(at, error));
            }
            if matches!(kind, IDENTITIES | USERS) && self.buckets == 0 {
                return identities(kind, payload).map(Part::Identities).map(Some).map_err(|error| damaged(at, error));
            }
            if let (COLLECTIONS, Some(count)) = (kind, &mut self.bucket) {
                let (read_ms, parts) = collections(payload).map_err(|error| damaged(at, error))?;
                count.add_parts(&parts);
                return Ok(Some(Part::Collections { read_ms, parts }));
            }
            if let Some(record) = self.record(at, kind, payload)? {
                return Ok(Some(Part::Record(record)));
            }
        }
        Ok(None)
    }

    fn record(&mut self, at: u64, kind: u8, payload: Bytes) -> Result<Option<Record>, ArchiveError> {
        let damaged = |error| damaged(at, error);
        match (kind, self.bucket) {
            (BUCKET, None) => {
                self.bucket = Some(Count::default());
                self.buckets += 1;
                bucket(payload).map(Record::Bucket).map(Some).map_err(damaged)
            }
            (ENTRIES, Some(count)) => {
                let (read_ms, entries) = entries(payload).map_err(damaged)?;
                let bytes: usize = entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
                let (keys, bytes) = (count.keys + entries.len() as u64, count.bytes.saturating_add(bytes as u64));
                self.bucket = Some(Count { keys, bytes });
                Ok(Some(Record::Entries { read_ms, entries }))
            }
            (END_OF_BUCKET, Some(count)) => {
                self.bucket = None;
                let mut payload = Cursor::new(payload);
                let expected = payload.u64().and_then(|keys| Ok(Count { keys, bytes: payload.u64()? }));
                if expected.map_err(damaged)? != count {
                    return Err(damaged(DecodeError::Malformed("the bucket has another number of keys")));
                }
                Ok(Some(Record::EndOfBucket(count)))
            }
            (END, None) => {
                if Cursor::new(payload).u64().map_err(damaged)? != self.buckets {
                    return Err(damaged(DecodeError::Malformed("it has another number of buckets")));
                }
                if fill(&mut self.input, &mut [0])? > 0 {
                    return Err(damaged(DecodeError::Malformed("more bytes follow its end")));
                }
                self.has_ended = true;
                Ok(None)
            }
            (OPTIONAL.., _) => Ok(None),
            (SOURCE..=FUNCTIONS, _) => Err(damaged(DecodeError::Malformed("a block is out of place"))),
            _ => Err(ArchiveError::Newer(format!("it has blocks of the unknown kind {kind}"))),
        }
    }

    fn block(&mut self) -> Result<Block, ArchiveError> {
        let at = self.position;
        let mut start = [0; BLOCK_HEADER_BYTES];
        self.read(&mut start)?;
        let (header, expected) = start.split_at(8);
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(damaged(at, DecodeError::Malformed("a block is too long")));
        }
        let mut payload = vec![0; length];
        self.read(&mut payload)?;
        self.checksum = checksum(self.checksum, header, &payload);
        if expected != self.checksum.to_le_bytes() {
            return Err(damaged(at, DecodeError::Malformed("a checksum is wrong")));
        }
        let payload = match header[5] {
            UNCOMPRESSED => payload.into(),
            LZ4 => decompress(&payload).map_err(|error| damaged(at, error))?,
            other => return Err(ArchiveError::Newer(format!("it uses the unknown compression {other}"))),
        };
        Ok(Block { at, kind: header[4], payload })
    }

    fn read(&mut self, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        let read = fill(&mut self.input, buffer)?;
        self.position += read as u64;
        if read < buffer.len() { Err(ArchiveError::Truncated(self.position)) } else { Ok(()) }
    }
}

/// Reads until the buffer is full or the input ends. Returns the number of bytes.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

fn damaged(at: u64, error: DecodeError) -> ArchiveError {
    ArchiveError::Damaged { at, why: error.to_string() }
}

fn decompress(payload: &[u8]) -> Result<Bytes, DecodeError> {
    let (length, compressed) = payload.split_first_chunk().ok_or(DecodeError::Malformed("a block is too short"))?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > PAYLOAD_BYTES_MAX {
        return Err(DecodeError::Malformed("a block is too long"));
    }
    let payload = lz4_flex::block::decompress(compressed, length).ok().filter(|payload| payload.len() == length);
    payload.map(Bytes::from).ok_or(DecodeError::Malformed("a block cannot be decompressed"))
}

fn text(payload: &mut Cursor) -> Result<Bytes, DecodeError> {
    let length = payload.u8()?;
    payload.take(length.into())
}

fn source(payload: Bytes) -> Result<Source, DecodeError> {
    let mut payload = Cursor::new(payload);
    let written_ms = payload.u64()?;
    let mut text = || text(&mut payload).map(|text| String::from_utf8_lossy(&text).into_owned());
    Ok(Source { written_ms, cluster: text()?, program: text()? })
}

fn identities(kind: u8, payload: Bytes) -> Result<Identities, DecodeError> {
    let take = if kind == USERS { Identities::take_records } else { Identities::take };
    let mut input = Cursor::new(payload);
    let mut identities = take(&mut input)?;
    if input.remaining() > 0 {
        identities.take_revoked_names(&mut input)?;
    }
    let are_valid = identities.records().all(|record| record.validate().is_ok())
        && (kind == USERS || identities.iter().all(|identity| identity.validate().is_ok()));
    are_valid.then_some(identities).ok_or(DecodeError::Malformed("an identity is invalid"))
}

fn bucket(payload: Bytes) -> Result<ArchivedBucket, DecodeError> {
    let mut payload = Cursor::new(payload);
    let flags = known_flags(payload.u8()?, HAS_TTL | HAS_MAX_BYTES)?;
    let name = text(&mut payload)?;
    Ok(ArchivedBucket {
        name: BucketName::new(name).map_err(|_| DecodeError::Malformed("a bucket's name is invalid"))?,
        created_ms: payload.u64()?,
        version: Version(payload.u64()?),
        default_ttl_ms: payload.optional_u64(flags & HAS_TTL != 0)?,
        max_bytes: payload.optional_u64(flags & HAS_MAX_BYTES != 0)?,
    })
}

fn entries(payload: Bytes) -> Result<(u64, Vec<Entry>), DecodeError> {
    let mut payload = Cursor::new(payload);
    let read_ms = payload.u64()?;
    let mut entries = Vec::new();
    while payload.remaining() > 0 {
        let flags = known_flags(payload.u8()?, HAS_TTL)?;
        let key_bytes = usize::from(payload.u16()?);
        let key = payload.take(key_bytes)?;
        let value_bytes = payload.u32()? as usize;
        let value = payload.take(value_bytes)?;
        let version = Version(payload.u64()?);
        let ttl_ms = payload.optional_u64(flags & HAS_TTL != 0)?;
        let is_valid = (1..=KEY_BYTES_MAX).contains(&key_bytes)
            && value_bytes <= VALUE_BYTES_MAX
            && ttl_ms.is_none_or(|ttl_ms| (1..=TTL_MS_MAX).contains(&ttl_ms));
        if !is_valid {
            return Err(DecodeError::Malformed("an entry is outside the limits"));
        }
        entries.push(Entry::plain(key, value, version, ttl_ms));
    }
    Ok((read_ms, entries))
}

fn collections(payload: Bytes) -> Result<(u64, Vec<collection::Part>), DecodeError> {
    let mut payload = Cursor::new(payload);
    Ok((payload.u64()?, Codec::from_bytes(payload.into_rest())?))
}
