//! Writes an archive, block by block.

use bytes::{BufMut, Bytes};
use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::operation::bucket_state::{BucketState, Omission};
use drey_types::operation::policy::LimitsChange;
use drey_types::operation::{BucketInfo, Content, Entry};
use drey_types::system::Identities;

use super::{
    ArchivedBucket, BLOCK_HEADER_BYTES, BUCKET, COLLECTIONS, Count, END, END_OF_BUCKET, ENTRIES, FUNCTIONS,
    HAS_MAX_BYTES, HAS_TTL, HISTORY, IDENTITIES, LIMITS, LZ4, OMISSION, PROTECTION, SOURCE, Source, UNCOMPRESSED,
    USERS, checksum, header,
};

/// If a block of this size hardly shrinks, its values are compressed or encrypted already. So many blocks after it
/// are then stored as they are.
const SAMPLE_BYTES_MIN: usize = 64 << 10;
const UNTRIED_BLOCKS: usize = 7;

/// An archive that is being written. Each method returns the next bytes of the archive.
#[derive(Debug)]
pub struct Writer {
    /// The checksum of the last block.
    checksum: u64,
    bucket: Count,
    buckets: u64,
    untried_blocks: usize,
}

impl Writer {
    /// Starts an archive.
    pub fn start(source: &Source) -> (Writer, Bytes) {
        let (header, checksum) = header();
        let mut writer = Writer { checksum, bucket: Count::default(), buckets: 0, untried_blocks: 0 };
        let mut payload = Vec::new();
        payload.put_u64_le(source.written_ms);
        put_text(&source.cluster, &mut payload);
        put_text(&source.program, &mut payload);
        let first = writer.block(SOURCE, &payload);
        (writer, [&header[..], &first].concat().into())
    }

    /// Adds the identities of the cluster, before the first bucket.
    pub fn identities(&mut self, identities: &Identities) -> Bytes {
        let mut payload = Vec::new();
        identities.encode(&mut payload);
        identities.encode_revoked_names(&mut payload);
        self.block(if identities.has_records() { USERS } else { IDENTITIES }, &payload)
    }

    /// Starts a bucket.
    pub fn bucket(&mut self, bucket: &ArchivedBucket) -> Bytes {
        self.bucket = Count::default();
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let mut payload = Vec::new();
        payload
            .put_u8(flag(bucket.default_ttl_ms.is_some(), HAS_TTL) | flag(bucket.max_bytes.is_some(), HAS_MAX_BYTES));
        put_text(bucket.name.as_str(), &mut payload);
        payload.put_u64_le(bucket.created_ms);
        payload.put_u64_le(bucket.version.0);
        [bucket.default_ttl_ms, bucket.max_bytes].into_iter().flatten().for_each(|number| payload.put_u64_le(number));
        self.block(BUCKET, &payload)
    }

    /// Adds entries to the bucket. Their remaining time to live is that at `read_ms`. They can be any
    /// page of an export.
    pub fn page(&mut self, read_ms: u64, entries: &[Entry]) -> Bytes {
        if let Some(part) = entries.first().and_then(Entry::history_part) {
            return self.block(HISTORY, part);
        }
        let parts: Vec<_> = entries.iter().filter_map(Entry::collection_part).collect();
        if parts.is_empty() {
            return self.plain_entries(read_ms, entries);
        }
        let plain: Vec<_> = entries.iter().filter(|entry| entry.content != Content::Elements).cloned().collect();
        let mut payload = read_ms.to_le_bytes().to_vec();
        parts.put(&mut payload);
        self.bucket.add_parts(&parts);
        [self.plain_entries(read_ms, &plain), self.block(COLLECTIONS, &payload)].concat().into()
    }

    fn plain_entries(&mut self, read_ms: u64, entries: &[Entry]) -> Bytes {
        let size = |entry: &Entry| entry.key.len() + entry.value.len();
        let bytes: usize = entries.iter().map(size).sum();
        self.bucket.keys += entries.len() as u64;
        self.bucket.bytes += bytes as u64;
        let mut payload = Vec::with_capacity(8 + bytes + 23 * entries.len());
        payload.put_u64_le(read_ms);
        for Entry { key, value, version, ttl_ms, .. } in entries {
            payload.put_u8(if ttl_ms.is_some() { HAS_TTL } else { 0 });
            payload.put_u16_le(key.len() as u16);
            payload.put_slice(key);
            payload.put_u32_le(value.len() as u32);
            payload.put_slice(value);
            payload.put_u64_le(version.0);
            ttl_ms.iter().for_each(|ttl_ms| payload.put_u64_le(*ttl_ms));
        }
        self.block(ENTRIES, &payload)
    }

    /// Adds the functions of the bucket, after its entries.
    pub fn functions(&mut self, functions: &[u8]) -> Bytes {
        self.block(FUNCTIONS, functions)
    }

    /// Adds the limits of a bucket with a policy, after its entries.
    pub fn limits(&mut self, limits: LimitsChange) -> Bytes {
        self.block(LIMITS, &limits.to_bytes())
    }

    /// Marks the bucket as protected, after its entries.
    pub fn protection(&mut self) -> Bytes {
        self.block(PROTECTION, &[])
    }

    /// Begins a bucket, and says what the archive will lack of it. `version` is that of its group.
    pub fn begin_bucket(&mut self, state: &BucketState, version: Version) -> Bytes {
        let BucketInfo { name, created_ms, default_ttl_ms, max_bytes, .. } = state.info.clone();
        let omission = state.omission().map(|omission| self.omission(&omission)).unwrap_or_default();
        [omission, self.bucket(&ArchivedBucket { name, created_ms, version, default_ttl_ms, max_bytes })]
            .concat()
            .into()
    }

    /// Says what the archive lacks of a bucket.
    pub fn omission(&mut self, omission: &Omission) -> Bytes {
        self.block(OMISSION, &omission.to_bytes())
    }

    /// Ends a bucket with all that it has apart from its keys. Every kind of backup goes through here.
    pub fn finish_bucket(&mut self, state: &BucketState, functions: Option<&[u8]>) -> Bytes {
        let BucketState {
            info,
            is_protected,
            policy,
            // The caller has read them.
            has_functions: _,
            // The parts of the history have these.
            history: _,
            history_yields: _,
            leases: _,
            leases_max: _,
            // The omission names these.
            import: _,
            lacks_keys: _,
        } = state;
        let mut blocks = Vec::from_iter(functions.map(|functions| self.functions(functions)));
        blocks.extend(is_protected.then(|| self.protection()));
        blocks.extend(policy.as_ref().map(|it| self.limits(it.with_limits(info.default_ttl_ms, info.max_bytes))));
        blocks.push(self.end_bucket());
        blocks.concat().into()
    }

    /// Ends the bucket.
    pub fn end_bucket(&mut self) -> Bytes {
        self.buckets += 1;
        self.block(END_OF_BUCKET, &[self.bucket.keys.to_le_bytes(), self.bucket.bytes.to_le_bytes()].concat())
    }

    /// Ends the archive.
    pub fn end(mut self) -> Bytes {
        self.block(END, &self.buckets.to_le_bytes())
    }

    fn block(&mut self, kind: u8, payload: &[u8]) -> Bytes {
        let compressed = self.compress(payload);
        let (compression, payload) = compressed.as_deref().map_or((UNCOMPRESSED, payload), |bytes| (LZ4, bytes));
        let mut block = Vec::with_capacity(BLOCK_HEADER_BYTES + payload.len());
        block.put_u32_le(payload.len() as u32);
        block.put_slice(&[kind, compression, 0, 0]);
        self.checksum = checksum(self.checksum, &block, payload);
        block.put_u64_le(self.checksum);
        block.put_slice(payload);
        block.into()
    }

    /// Returns the compressed payload, if it is worth a try and turns out smaller.
    fn compress(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        if self.untried_blocks > 0 {
            self.untried_blocks -= 1;
            return None;
        }
        let compressed = lz4_flex::block::compress_prepend_size(payload);
        if payload.len() >= SAMPLE_BYTES_MIN && compressed.len() > payload.len() - payload.len() / 32 {
            self.untried_blocks = UNTRIED_BLOCKS;
        }
        (compressed.len() < payload.len()).then_some(compressed)
    }
}

/// Cuts a text that is too long, which no name or version is.
fn put_text(text: &str, payload: &mut Vec<u8>) {
    let text = &text.as_bytes()[..text.len().min(usize::from(u8::MAX))];
    payload.put_u8(text.len() as u8);
    payload.put_slice(text);
}
