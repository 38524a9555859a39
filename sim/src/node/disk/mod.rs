//! A node's log disk: the bytes of its segments, and what a crash does to them.
//!
//! Invariants:
//! - Only what a completed sync covered survives a power cut for certain. Any other written sector
//!   may be kept or lost, independently of the others.
//! - After a process was killed, its writes are in the page cache. The next start sees them, and
//!   the next power cut can lose them.
//! - A deleted segment may reappear after a power cut. A new segment that reuses an old file
//!   contains the old bytes until they are overwritten.

mod segment;

use std::collections::BTreeMap;
use std::rc::Rc;

use drey_core::log::{BLOCK_BYTES, LogConfig, SegmentId};
use drey_core::recovery::lost_store::Positions;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::faults::{Fault, Faults};
use crate::rng::Rng;
use segment::{Segment, lose_some};

pub use segment::SECTOR_BYTES;

/// The most old files that are kept for new segments.
const RECYCLED_MAX: usize = 2;

/// An operation whose end was not reported to the process yet.
#[derive(Debug)]
enum InFlight {
    Write { segment: SegmentId, offset: u64, bytes: Vec<u8>, hash: u64 },
    Prepare { segment: SegmentId, header: Vec<u8>, bytes: usize, recycled: Option<Segment> },
}

/// Identifies an operation in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskOp(u64);

/// The disk. It outlives the processes of its node.
pub struct Disk {
    rng: Rng,
    /// Whether it reports syncs as done without doing them.
    ignores_syncs: bool,
    segments: BTreeMap<SegmentId, Segment>,
    in_flight: BTreeMap<DiskOp, InFlight>,
    /// Deleted segments that may reappear.
    deleted: BTreeMap<SegmentId, Segment>,
    recycled: Vec<Segment>,
    ops: u64,
    synced_hash: u64,
    synced_bytes: u64,
    /// The positions of the groups, from a small file next to the log.
    pub positions: Positions,
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(rng: Rng, ignores_syncs: bool) -> Disk {
        Disk {
            rng,
            ignores_syncs,
            segments: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            deleted: BTreeMap::new(),
            recycled: Vec::new(),
            ops: 0,
            synced_hash: 0,
            synced_bytes: 0,
            positions: Positions::default(),
        }
    }

    /// Returns a copy of everything that is durable.
    pub fn copy(&self) -> Disk {
        let copied =
            |(segment, file): (&SegmentId, &Segment)| (*segment, Segment { cached: BTreeMap::new(), ..file.clone() });
        Disk {
            segments: self.segments.iter().map(copied).collect(),
            synced_hash: self.synced_hash,
            synced_bytes: self.synced_bytes,
            positions: self.positions.clone(),
            ..Disk::new(Rng::new(self.synced_hash), self.ignores_syncs)
        }
    }

    /// Begins a write. `hash` is the hash of `bytes`. Returns an error if the caller breaks the
    /// log's rules.
    pub fn write(&mut self, segment: SegmentId, offset: u64, bytes: Vec<u8>, hash: u64) -> Result<DiskOp, String> {
        let chain = (segment.epoch, segment.shard);
        let is_writing = self.in_flight.values().any(|op| match op {
            InFlight::Write { segment, .. } => (segment.epoch, segment.shard) == chain,
            InFlight::Prepare { .. } => false,
        });
        if is_writing {
            return Err(format!("a second write to the chain of {segment} while one is under way"));
        }
        let Some(file) = self.segments.get(&segment) else {
            return Err(format!("a write to {segment}, which is not there"));
        };
        let whole = offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.len().is_multiple_of(BLOCK_BYTES);
        if !whole || bytes.is_empty() || offset as usize + bytes.len() > file.bytes {
            return Err(format!("a write of {} bytes at {offset} to {segment} of {}", bytes.len(), file.bytes));
        }
        if offset < file.synced_end {
            return Err(format!("{segment}: synced bytes at {offset} are written again, up to {}", file.synced_end));
        }
        Ok(self.begin(InFlight::Write { segment, offset, bytes, hash }))
    }

    /// Begins to create a segment of a shard's log.
    pub fn prepare_for(&mut self, log: &LogConfig, segment: SegmentId, faults: &mut Faults) -> Result<DiskOp, String> {
        let mut header = vec![0; BLOCK_BYTES];
        log.header(segment).encode_into(&mut header);
        self.prepare(segment, header, log.segment_bytes as usize, faults)
    }

    /// Begins to create a segment of this length with this header.
    pub fn prepare(
        &mut self,
        segment: SegmentId,
        header: Vec<u8>,
        bytes: usize,
        faults: &mut Faults,
    ) -> Result<DiskOp, String> {
        if self.segments.contains_key(&segment) {
            return Err(format!("{segment} is prepared twice"));
        }
        let recycled = if self.rng.chance(700) { self.recycled.pop() } else { None };
        if recycled.is_some() {
            faults.record(Fault::SegmentRecycled);
        }
        Ok(self.begin(InFlight::Prepare { segment, header, bytes, recycled }))
    }

    fn begin(&mut self, op: InFlight) -> DiskOp {
        self.ops += 1;
        self.in_flight.insert(DiskOp(self.ops), op);
        DiskOp(self.ops)
    }

    /// Completes an operation, including its sync.
    pub fn finish(&mut self, op: DiskOp) {
        match self.in_flight.remove(&op) {
            Some(InFlight::Write { segment, offset, bytes, hash }) => {
                // The segment may have been deleted meanwhile.
                if let Some(file) = self.segments.get_mut(&segment) {
                    file.write(offset, &bytes, self.ignores_syncs);
                    file.synced_end = offset + bytes.len() as u64;
                    file.attested_end = offset;
                }
                self.synced_hash = xxh3_64_with_seed(&hash.to_le_bytes(), self.synced_hash ^ offset ^ segment.number);
                self.synced_bytes += bytes.len() as u64;
            }
            Some(InFlight::Prepare { segment, header, bytes, recycled }) => {
                // This also syncs the directory.
                self.deleted.clear();
                let mut file = Segment { bytes, ..recycled.unwrap_or_default() };
                file.write(0, &header, self.ignores_syncs);
                file.synced_end = header.len() as u64;
                self.synced_hash = xxh3_64_with_seed(&header, self.synced_hash);
                self.segments.insert(segment, file);
            }
            None => {}
        }
    }

    /// Fails an operation. Some of it may be written. No later sync writes the rest.
    pub fn fail(&mut self, op: DiskOp, faults: &mut Faults) {
        if let Some(op) = self.in_flight.remove(&op) {
            self.cut_off(op, faults);
        }
    }

    /// Writes without delay while the node starts. [`Disk::sync`] must follow.
    pub fn write_now(&mut self, segment: SegmentId, offset: u64, bytes: &[u8]) -> Result<(), String> {
        let file = self.segments.get_mut(&segment).ok_or_else(|| format!("{segment} is to be sealed and not there"))?;
        if offset < file.synced_end {
            return Err(format!("{segment}: the seal at {offset} is on top of bytes synced up to {}", file.synced_end));
        }
        file.cache(offset, bytes, |_| true);
        Ok(())
    }

    /// Adds a whole segment, synced.
    pub fn add(&mut self, segment: SegmentId, content: Vec<u8>) {
        let mut file = Segment { bytes: content.len(), ..Segment::default() };
        file.write(0, &content, false);
        // The next start writes a seal after the batches.
        file.synced_end = BLOCK_BYTES as u64;
        self.segments.insert(segment, file);
    }

    /// Syncs a segment.
    pub fn sync(&mut self, segment: SegmentId) {
        if let Some(file) = self.segments.get_mut(&segment)
            && !self.ignores_syncs
        {
            file.sync();
        }
    }

    /// Deletes a segment. A power cut may restore it.
    pub fn delete(&mut self, segment: SegmentId) {
        let Some(file) = self.segments.remove(&segment) else { return };
        if self.recycled.len() < RECYCLED_MAX && self.rng.chance(700) {
            self.recycled.push(Segment { synced_end: 0, attested_end: 0, ..file.clone() });
        }
        self.deleted.insert(segment, file);
    }

    /// The process was killed. Operations in progress are written in part and not synced.
    pub fn kill(&mut self, faults: &mut Faults) {
        for (_, op) in std::mem::take(&mut self.in_flight) {
            self.cut_off(op, faults);
        }
    }

    /// The machine lost power.
    pub fn cut_power(&mut self, faults: &mut Faults) {
        self.kill(faults);
        let rng = &mut self.rng;
        for file in self.segments.values_mut() {
            let cached = std::mem::take(&mut file.cached);
            let (all, kept) = (cached.len(), lose_some(rng, cached, file));
            faults.record_times(Fault::WriteLost, u64::from(all > 0 && kept == 0));
            faults.record_times(Fault::WriteTorn, u64::from(kept > 0 && kept < all));
            faults.record_times(Fault::WriteKept, u64::from(all > 0 && kept == all));
        }
        for (segment, file) in std::mem::take(&mut self.deleted) {
            if self.rng.chance(300) && !self.segments.contains_key(&segment) {
                faults.record(Fault::SegmentCameBack);
                self.segments.insert(segment, file);
            }
        }
    }

    /// Writes all, some or none of the sectors of an unfinished operation to the page cache.
    fn cut_off(&mut self, op: InFlight, faults: &mut Faults) {
        let kept_per_mille = *self.rng.pick(&[0, 1000, 500, 900]);
        match op {
            InFlight::Write { segment, offset, bytes, .. } => {
                if let Some(file) = self.segments.get_mut(&segment) {
                    let rng = &mut self.rng;
                    file.cache(offset, &bytes, |_| rng.chance(kept_per_mille));
                    faults.record_times(Fault::WriteLost, u64::from(kept_per_mille == 0));
                }
            }
            InFlight::Prepare { segment, header, bytes, recycled } => {
                faults.record(Fault::PreparationCutOff);
                if self.rng.chance(300) {
                    return;
                }
                // The file may be too short, may still have its old content, and may lack its
                // header.
                let bytes = if recycled.is_none() && self.rng.chance(300) { 0 } else { bytes };
                let mut file = Segment { bytes, ..recycled.unwrap_or_default() };
                let rng = &mut self.rng;
                if bytes > 0 {
                    file.cache(0, &header, |_| rng.chance(kept_per_mille));
                }
                self.segments.insert(segment, file);
            }
        }
    }

    /// Changes a synced bit that a later synced block attests, because a start can notice only
    /// those. Every other time, it is one of the last. Returns false if there is none.
    pub fn flip_bit(&mut self, number: u64) -> bool {
        let sound: Vec<SegmentId> =
            self.segments.iter().filter(|(_, file)| file.attested_end > 0).map(|(segment, _)| *segment).collect();
        let (which, number) = (number % 64, number / 64);
        let Some(segment) = sound.get(which as usize % sound.len().max(1)) else { return false };
        let Some(file) = self.segments.get_mut(segment) else { return false };
        let among = if number.is_multiple_of(2) { file.attested_end } else { BLOCK_BYTES as u64 };
        let bit = 8 * (file.attested_end - among) + number / 2 % (8 * among);
        // A disk that ignores syncs has no durable bytes.
        let Some(byte) = Rc::make_mut(&mut file.durable).get_mut((bit / 8) as usize) else { return false };
        *byte ^= 1 << (bit % 8);
        true
    }

    /// Changes a bit at the beginning of the last attested block of a shard's newest segments.
    /// Returns false if there is none.
    pub fn flip_last_bit(&mut self, shard: u32, number: u64) -> bool {
        let attested = self
            .segments
            .iter_mut()
            .filter(|(segment, file)| segment.shard == shard && file.attested_end > BLOCK_BYTES as u64)
            .last();
        let Some((_, file)) = attested else { return false };
        let bit = 8 * (file.attested_end - BLOCK_BYTES as u64) + number % (8 * SECTOR_BYTES as u64 / 4);
        // A disk that ignores syncs has no durable bytes.
        let Some(byte) = Rc::make_mut(&mut file.durable).get_mut((bit / 8) as usize) else { return false };
        *byte ^= 1 << (bit % 8);
        true
    }

    /// Returns the segments that a start finds, in order.
    pub fn segments(&self) -> Vec<SegmentId> {
        self.segments.keys().copied().collect()
    }

    /// Returns the bytes of a segment as a start reads them.
    pub fn read(&self, segment: SegmentId) -> Vec<u8> {
        let Some(file) = self.segments.get(&segment) else { return Vec::new() };
        let mut bytes = vec![0; file.bytes];
        let durable = file.durable.len().min(file.bytes);
        bytes[..durable].copy_from_slice(&file.durable[..durable]);
        for (sector, data) in &file.cached {
            let start = sector * SECTOR_BYTES;
            if let Some(place) = bytes.get_mut(start..start + SECTOR_BYTES) {
                place.copy_from_slice(data);
            }
        }
        bytes
    }

    /// Returns a hash of everything that was ever synced.
    pub fn synced_hash(&self) -> u64 {
        self.synced_hash
    }

    /// Returns the number of synced bytes.
    pub fn synced_bytes(&self) -> u64 {
        self.synced_bytes
    }

    /// Returns a hash of the present content.
    pub fn hash(&self) -> u64 {
        self.segments.iter().fold(self.synced_hash, |hash, (segment, file)| {
            hash.rotate_left(7) ^ file.hash(xxh3_64(segment.to_string().as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 8 * BLOCK_BYTES;

    fn id(number: u64) -> SegmentId {
        SegmentId { epoch: 1, shard: 0, number }
    }

    fn prepared(seed: u64) -> (Disk, Faults) {
        let (mut disk, mut faults) = (Disk::new(Rng::new(seed), false), Faults::default());
        let op = disk.prepare(id(0), vec![9; BLOCK_BYTES], BYTES, &mut faults).expect("a new segment");
        disk.finish(op);
        (disk, faults)
    }

    fn write(disk: &mut Disk, block: u64, byte: u8) -> DiskOp {
        disk.write(id(0), block * BLOCK_BYTES as u64, vec![byte; 2 * BLOCK_BYTES], 0).expect("a good write")
    }

    #[test]
    fn synced_bytes_survive_power_cuts() {
        for seed in 0..50 {
            let (mut disk, mut faults) = prepared(seed);
            let op = write(&mut disk, 1, 7);
            disk.finish(op);
            write(&mut disk, 3, 8);
            disk.cut_power(&mut faults);
            let bytes = disk.read(id(0));
            assert!(bytes[..BLOCK_BYTES].iter().all(|&byte| byte == 9), "seed {seed}");
            assert!(bytes[BLOCK_BYTES..3 * BLOCK_BYTES].iter().all(|&byte| byte == 7), "seed {seed}");
        }
    }

    #[test]
    fn unsynced_sectors_are_kept_or_lost_as_a_whole() {
        let mut seen = [0; 3];
        for seed in 0..200 {
            let (mut disk, mut faults) = prepared(seed);
            write(&mut disk, 1, 7);
            disk.cut_power(&mut faults);
            let bytes = disk.read(id(0));
            let sectors = || bytes[BLOCK_BYTES..3 * BLOCK_BYTES].chunks(SECTOR_BYTES);
            assert!(sectors().all(|sector| sector.iter().all(|byte| *byte == sector[0])), "torn within a sector");
            match sectors().filter(|sector| sector[0] == 7).count() {
                0 => seen[0] += 1,
                16 => seen[1] += 1,
                _ => seen[2] += 1,
            }
        }
        assert!(seen.iter().all(|&count| count > 8), "{seen:?}");
    }

    #[test]
    fn writes_before_a_kill_can_be_lost_in_a_later_power_cut() {
        let (mut seen, mut lost) = (0, 0);
        for seed in 0..200 {
            let (mut disk, mut faults) = prepared(seed);
            write(&mut disk, 1, 7);
            disk.kill(&mut faults);
            if disk.read(id(0))[BLOCK_BYTES] != 7 {
                continue;
            }
            seen += 1;
            let mut synced =
                Disk { rng: Rng::new(seed), segments: disk.segments.clone(), ..Disk::new(Rng::new(0), false) };
            synced.sync(id(0));
            synced.cut_power(&mut faults);
            assert_eq!(synced.read(id(0))[BLOCK_BYTES], 7, "synced by the next start");
            disk.cut_power(&mut faults);
            lost += usize::from(disk.read(id(0))[BLOCK_BYTES] != 7);
        }
        assert!(seen > 50 && lost > 20, "{seen} seen, {lost} lost");
    }

    #[test]
    fn invalid_writes_are_rejected() {
        let (mut disk, mut faults) = prepared(1);
        let op = write(&mut disk, 1, 7);
        assert!(disk.write(id(0), 5 * BLOCK_BYTES as u64, vec![1; BLOCK_BYTES], 0).is_err(), "two writes under way");
        disk.finish(op);
        assert!(disk.write(id(0), BLOCK_BYTES as u64, vec![1; BLOCK_BYTES], 0).is_err(), "synced bytes written again");
        assert!(disk.write(id(0), 3 * BLOCK_BYTES as u64 + 1, vec![1; BLOCK_BYTES], 0).is_err(), "not aligned");
        assert!(disk.write(id(0), 7 * BLOCK_BYTES as u64, vec![1; 2 * BLOCK_BYTES], 0).is_err(), "past the end");
        assert!(disk.write(id(1), BLOCK_BYTES as u64, vec![1; BLOCK_BYTES], 0).is_err(), "no such segment");
        assert!(disk.prepare(id(0), vec![0; BLOCK_BYTES], BYTES, &mut faults).is_err(), "prepared twice");
    }

    #[test]
    fn recycled_segments_keep_old_bytes_and_deleted_ones_may_reappear() {
        let (mut recycled, mut came_back) = (0, 0);
        for seed in 0..100 {
            let (mut disk, mut faults) = prepared(seed);
            let op = write(&mut disk, 1, 7);
            disk.finish(op);
            disk.delete(id(0));
            assert!(disk.segments().is_empty());
            let op = disk.prepare(id(1), vec![5; BLOCK_BYTES], BYTES, &mut faults).expect("a new segment");
            if disk.rng.chance(500) {
                disk.finish(op);
                assert_eq!(disk.read(id(1))[0], 5);
                assert_eq!(disk.read(id(1))[BLOCK_BYTES] == 7, faults.count(Fault::SegmentRecycled) == 1);
                recycled += faults.count(Fault::SegmentRecycled);
            } else {
                disk.cut_power(&mut faults);
                came_back += u64::from(disk.segments().contains(&id(0)));
            }
        }
        assert!(recycled > 10 && came_back > 5, "{recycled} recycled, {came_back} came back");
    }
}
