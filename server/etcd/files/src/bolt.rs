//! The layout of a file of bbolt. Numbers are little-endian.
//!
//! ```text
//! page:   id u64 | kind u16 | count u16 | further pages u32 | elements | their keys and values
//! meta:   magic u32 | version u32 | page size u32 | flags u32 | root bucket | page of the free list u64
//!         | pages u64 | transaction u64 | FNV-1a of all before u64
//! branch: offset of the key from this element u32 | key size u32 | page u64
//! leaf:   flags u32 | offset of the key from this element u32 | key size u32 | value size u32
//! bucket: root page u64 | sequence u64 | [its only page, if the root is 0]
//! ```
//! Pages 0 and 1 are metas. The one of the later transaction counts.

use std::hash::Hasher;

pub(crate) const MAGIC: u32 = 0xed0c_daed;
pub(crate) const VERSION: u32 = 2;

pub(crate) const PAGE_HEAD_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;
pub(crate) const BUCKET_HEAD_BYTES: usize = 16;
/// Without the checksum.
pub(crate) const META_BYTES: usize = 56;

pub(crate) const BRANCH: u16 = 0x01;
pub(crate) const LEAF: u16 = 0x02;
pub(crate) const META: u16 = 0x04;
pub(crate) const FREE_LIST: u16 = 0x10;

/// The flag of a leaf's element whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;

/// Returns whether a file with this start is meant to be one of bbolt.
pub fn begins_database(start: &[u8]) -> bool {
    start.starts_with(&[0; 8])
        && start.get(PAGE_HEAD_BYTES..).is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}

pub(crate) fn checksum(meta: &[u8]) -> u64 {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(meta);
    hasher.finish()
}
