//! The file of a log segment, with its durable bytes and those that are only in the page cache.

use std::collections::BTreeMap;
use std::rc::Rc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::rng::Rng;

/// The unit in which a disk writes. It never writes a part of a sector.
pub const SECTOR_BYTES: usize = 512;

type Sector = [u8; SECTOR_BYTES];

/// A segment's file.
#[derive(Clone, Debug, Default)]
pub(super) struct Segment {
    /// Its length. Bytes that were never written are zero.
    pub(super) bytes: usize,
    /// The durable bytes, from the beginning of the file.
    pub(super) durable: Rc<Vec<u8>>,
    /// Sectors that are written but not synced.
    pub(super) cached: BTreeMap<usize, Sector>,
    /// The end of the bytes whose sync was reported. They must not be overwritten.
    pub(super) synced_end: u64,
    /// The end of the bytes that a later synced block attests.
    pub(super) attested_end: u64,
}

impl Segment {
    /// Writes and syncs, or only writes if the disk ignores syncs.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8], ignores_syncs: bool) {
        if ignores_syncs {
            return self.cache(offset, bytes, |_| true);
        }
        self.sync();
        self.make_durable(offset as usize, bytes);
    }

    pub(super) fn sync(&mut self) {
        for (sector, data) in std::mem::take(&mut self.cached) {
            self.make_durable(sector * SECTOR_BYTES, &data);
        }
    }

    pub(super) fn make_durable(&mut self, start: usize, bytes: &[u8]) {
        let end = start + bytes.len();
        let durable = Rc::make_mut(&mut self.durable);
        if durable.len() < end {
            durable.reserve_exact(self.bytes.saturating_sub(durable.len()));
        }
        if durable.len() == start {
            return durable.extend_from_slice(bytes);
        }
        durable.resize(end.max(durable.len()), 0);
        durable[start..end].copy_from_slice(bytes);
    }

    /// Returns a hash of the content and the length.
    pub(super) fn hash(&self, seed: u64) -> u64 {
        let durable = xxh3_64_with_seed(&self.durable, seed ^ self.bytes as u64);
        self.cached.iter().fold(durable, |hash, (sector, data)| xxh3_64_with_seed(data, hash ^ *sector as u64))
    }

    pub(super) fn cache(&mut self, offset: u64, bytes: &[u8], mut keeps: impl FnMut(usize) -> bool) {
        let first = offset as usize / SECTOR_BYTES;
        for (number, chunk) in bytes.chunks(SECTOR_BYTES).enumerate() {
            if keeps(number) {
                let mut sector = [0; SECTOR_BYTES];
                sector[..chunk.len()].copy_from_slice(chunk);
                self.cached.insert(first + number, sector);
            }
        }
    }
}

/// Makes all, some or none of the cached sectors durable. Returns their number.
pub(super) fn lose_some(rng: &mut Rng, cached: BTreeMap<usize, Sector>, file: &mut Segment) -> usize {
    let kept_per_mille = *rng.pick(&[0, 1000, 300, 900]);
    let before = cached.len();
    let mut lost = 0;
    for (sector, data) in cached {
        match rng.chance(kept_per_mille) {
            true => file.make_durable(sector * SECTOR_BYTES, &data),
            false => lost += 1,
        }
    }
    before - lost
}
