//! The format of backups and named snapshots.
//!
//! An archive contains buckets, one after the other. Each bucket is consistent: it contains the
//! keys as they were at one moment. This version of drey and all later ones read archives of
//! version 1, so the format below can be extended, but not changed.
//!
//! ```text
//! archive:      "dreyarch" | version u32: 1 | reserved u32: 0 | blocks
//! block:        length u32 | kind u8 | compression u8 | reserved u16: 0 | checksum u64 | payload
//! compression:  0: none · 1: the payload is its original length u32, then a block of LZ4
//! kind:
//!   1  source         written_ms u64 | cluster | program
//!   2  bucket         flags u8 | name | created_ms u64 | version u64
//!                     | [default time to live in ms u64] | [maximum size in bytes u64]
//!   3  entries        read_ms u64 | entries
//!   4  end of bucket  keys u64 | bytes of keys and values u64
//!   5  end            buckets u64
//!   6  collections    read_ms u64 | a list of `collection::Part`, as `codec` describes
//!   7  functions      the bucket's functions, as its interpreter stores them
//!   128 history       a part of the bucket's history, as `machine::history::export` describes
//!   129 identities    the cluster's identities, as `system::identities` describes
//!   130 protection    nothing: the bucket is protected
//!   131 limits        the limits and the policy of a bucket that was changed, as `machine::quotas::settings` describes
//!   132 users         users and roles, as `system::access::directory` describes, in place of `identities`
//!   133 omission       what the archive lacks of a bucket, as `operation::bucket_state` describes; between buckets
//! entry:        flags u8 | key length u16 | key | value length u32 | value | version u64
//!               | [remaining time to live in ms u64]
//! cluster, program, name:  length u8 | text
//! ```
//!
//! Numbers are little-endian. Times are in milliseconds since 1970. The parts in brackets exist if
//! their flag is set: bit 0 for the time to live, bit 1 for the maximum size.
//!
//! Since data format 19, `identities` and `users` end with the revoked names, as `system::revoked` describes.
//!
//! The order is: source, perhaps `identities`, then for each bucket `bucket`, any number of `history`
//! and then of `entries` and `collections`, perhaps `functions`, `protection` and `limits`, `end of bucket`, and
//! finally `end`.
//!
//! The checksum is the XXH3 (64 bits) of the previous block's checksum, the
//! first eight bytes of the block, and the payload. The first block continues the XXH3 of the
//! archive's first 16 bytes. So a reader notices a block that is damaged, missing or out of place.
//!
//! Later versions can add fields at the end of a source or a bucket, and new kinds of blocks. A
//! reader skips unknown kinds from 128 on, and refuses others.

mod batches;
pub mod loader;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use drey_types::Version;
use drey_types::name::BucketName;
use thiserror::Error;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

pub use batches::{RestoringBatch, expiring_batches, last_possible_version, loading_writes, restoring_batches};
pub use reader::{Part, Reader, Record};
pub use writer::Writer;

/// The first bytes of an archive.
pub const MAGIC: &[u8; 8] = b"dreyarch";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
const BLOCK_HEADER_BYTES: usize = 16;

/// The maximum size of a block's payload, with and without compression. Writers make smaller ones:
/// a page of a scan has about 256 KiB, and one larger entry or element.
const PAYLOAD_BYTES_MAX: usize = drey_types::limits::COMMAND_BYTES_MAX;

const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 1;

const SOURCE: u8 = 1;
const BUCKET: u8 = 2;
const ENTRIES: u8 = 3;
const END_OF_BUCKET: u8 = 4;
const END: u8 = 5;
const COLLECTIONS: u8 = 6;
const FUNCTIONS: u8 = 7;
/// Kinds from here on can be skipped.
const OPTIONAL: u8 = 128;
/// Versions without history skip it, and restore the current keys.
const HISTORY: u8 = 128;
/// Earlier versions skip it, and restore the buckets.
const IDENTITIES: u8 = 129;
const PROTECTION: u8 = 130;
const LIMITS: u8 = 131;
const USERS: u8 = 132;
const OMISSION: u8 = 133;

const HAS_TTL: u8 = 1;
const HAS_MAX_BYTES: u8 = 1 << 1;

/// Where an archive comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// When it was written, in milliseconds since 1970.
    pub written_ms: u64,
    /// The id of the cluster.
    pub cluster: String,
    /// The version of the program that wrote it.
    pub program: String,
}

/// A bucket in an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedBucket {
    /// Its name.
    pub name: BucketName,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The version of its group when it was read.
    pub version: Version,
    /// The time to live of keys that are written without one.
    pub default_ttl_ms: Option<u64>,
    /// The maximum size of its keys and values.
    pub max_bytes: Option<u64>,
}

/// The number of keys in a bucket, and their size with their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// The number of keys.
    pub keys: u64,
    /// The size of keys and values.
    pub bytes: u64,
}

impl Count {
    fn add_parts(&mut self, parts: &[drey_types::collection::Part]) {
        for part in parts.iter().filter(|part| part.position == 0) {
            self.keys += 1;
            self.bytes = self.bytes.saturating_add(part.summary.bytes).saturating_add(part.key.as_bytes().len() as u64);
        }
    }
}

/// Why an archive cannot be read.
#[derive(Debug, Error)]
pub enum ArchiveError {
    /// The file cannot be read.
    #[error("cannot read the archive: {0}")]
    Io(#[from] std::io::Error),
    /// The file is something else.
    #[error("this is not an archive of drey")]
    NotAnArchive,
    /// A newer version of drey wrote the archive.
    #[error("a newer version of drey wrote this archive: {0}")]
    Newer(String),
    /// The archive ends too early.
    #[error("the archive is incomplete: it ends after {0} bytes, before its last block")]
    Truncated(u64),
    /// The archive is damaged.
    #[error("the archive is damaged at byte {at}: {why}")]
    Damaged {
        /// The position of the damaged block.
        at: u64,
        /// What is wrong.
        why: String,
    },
}

/// Returns the checksum of a block.
fn checksum(previous: u64, header: &[u8], payload: &[u8]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(&previous.to_le_bytes());
    hash.update(header);
    hash.update(payload);
    hash.digest()
}

/// Returns the first bytes of an archive, and the value that the first checksum continues.
fn header() -> ([u8; HEADER_BYTES], u64) {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    (header, xxh3_64(&header))
}
