//! A file that only holds disk space, so that a node can start on a disk that others have filled.
//!
//! The reserve is free space, and any program can take it. But a start needs new log segments, and
//! deletes need a quarter of the reserve. So on a disk that may fill up soon, the node holds that
//! much in a file. It gives the file up when it needs the space, and also when its own data fills
//! the disk: then the reserve is enough, and the space is better used for data.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;

use super::{disk_space, private_files};
use crate::config::Config;

const FILE: &str = "drey-ballast";
/// The space for the small files of a start.
const SMALL_FILES_BYTES: u64 = 1 << 20;
/// The file exists while less than this many reserves are free.
const NEAR_RESERVES: u64 = 16;
/// A running node waits this long for space before it gives up the file. A program that is still
/// filling the disk would take that space at once.
const EXHAUSTED_MAX: Duration = Duration::from_secs(120);

/// The ballast of a node.
pub(crate) struct Ballast {
    path: PathBuf,
    /// The size of the log segments that a start creates.
    segments_bytes: u64,
    /// The size that remains when the node's data fills the disk. The log has two spare segments
    /// then.
    small_bytes: u64,
    /// The free space plus the node's own files, when the disk last had ample space.
    room_bytes: Option<u64>,
    exhausted_since: Option<Instant>,
}

/// The state of the disk with the data directory.
#[derive(Clone, Copy)]
pub(crate) struct Disk {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    /// The size of all files of the node.
    pub own_bytes: u64,
}

impl Ballast {
    /// `chains` is the number of shards with a log.
    pub(crate) fn of(config: &Config, chains: u32) -> Ballast {
        let segments_bytes = u64::from(drey_core::log::segments_at_start(chains)) * config.log.segment_bytes;
        let small_bytes = segments_bytes.saturating_sub(2 * config.log.segment_bytes) + SMALL_FILES_BYTES;
        Ballast {
            path: config.data_dir.join(FILE),
            segments_bytes,
            small_bytes,
            room_bytes: None,
            exhausted_since: None,
        }
    }

    /// Deletes the file if a node cannot start and accept deletes without its space.
    pub(crate) fn release_for_start(&self, reserve_bytes: u64) {
        if disk_space::free_bytes(&self.path).is_some_and(|free| free < self.full_bytes(reserve_bytes)) {
            self.resize(0);
        }
    }

    /// Adapts the file to the disk.
    pub(crate) fn update(&mut self, disk: Disk) {
        let bytes = fs::metadata(&self.path).map_or(0, |file| file.len());
        let wanted = self.wanted_bytes(bytes, disk, Instant::now());
        if wanted != bytes {
            self.resize(wanted);
        }
    }

    fn full_bytes(&self, reserve_bytes: u64) -> u64 {
        (reserve_bytes / 4 + reserve_bytes / 16).saturating_add(self.segments_bytes)
    }

    /// Returns the size that the file should have, if it has `bytes` now.
    fn wanted_bytes(&mut self, bytes: u64, disk: Disk, now: Instant) -> u64 {
        let Disk { free_bytes, reserve_bytes, own_bytes } = disk;
        let (full_bytes, room_bytes) = (self.full_bytes(reserve_bytes), free_bytes.saturating_add(own_bytes));
        let ample_bytes = reserve_bytes.saturating_add(reserve_bytes / 2);
        let enough_bytes = disk_space::enough_to_start(reserve_bytes);
        let room_before = *self.room_bytes.get_or_insert(room_bytes);
        if free_bytes >= ample_bytes {
            self.room_bytes = Some(room_bytes);
        }
        self.exhausted_since = (free_bytes < reserve_bytes / 2).then(|| self.exhausted_since.unwrap_or(now));
        let is_near = |factor| free_bytes < reserve_bytes.saturating_mul(factor * NEAR_RESERVES);
        if !is_near(2) || self.exhausted_since.is_some_and(|since| now - since >= EXHAUSTED_MAX) {
            0
        } else if is_near(1) && free_bytes.saturating_add(bytes) >= ample_bytes.saturating_add(full_bytes) {
            full_bytes
        } else if free_bytes < enough_bytes {
            let is_filled_by_others = room_before.saturating_sub(room_bytes) >= reserve_bytes / 8;
            if is_filled_by_others { bytes } else { bytes.min(self.small_bytes) }
        } else if is_near(1) && free_bytes.saturating_add(bytes) >= enough_bytes.saturating_add(self.small_bytes) {
            bytes.max(self.small_bytes)
        } else {
            bytes
        }
    }

    /// Errors are ignored: the node also works without the file.
    fn resize(&self, bytes: u64) {
        let allocate = || {
            let file = private_files::options().write(true).create(true).truncate(false).open(&self.path)?;
            if file.metadata()?.len() > bytes {
                return file.set_len(bytes);
            }
            Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
        };
        if let Err(error) = if bytes == 0 { fs::remove_file(&self.path) } else { allocate() } {
            tracing::trace!(%error, bytes, "cannot resize the ballast");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a reserve of 256 MiB and one shard.
    const FULL: u64 = 112;

    /// Returns the size of the file after each step. A step has the free space without the file,
    /// the size of the node's other files, and the time. Sizes are in MiB.
    fn sizes(steps: &[(u64, u64, u64)]) -> Vec<u64> {
        let mut ballast = Ballast::of(&Config::new(""), 1);
        let (start, mut bytes) = (Instant::now(), 0);
        let step = |&(free, own, seconds): &(u64, u64, u64)| {
            let disk =
                Disk { free_bytes: (free << 20) - bytes, reserve_bytes: 256 << 20, own_bytes: (own << 20) + bytes };
            bytes = ballast.wanted_bytes(bytes, disk, start + Duration::from_secs(seconds));
            bytes >> 20
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn only_a_disk_that_may_fill_up_soon_has_it() {
        assert_eq!(
            sizes(&[(50_000, 0, 0), (5_000, 0, 1), (4_000, 0, 2), (5_000, 0, 3), (9_000, 0, 4)]),
            [0, 0, FULL, FULL, 0]
        );
    }

    #[test]
    fn it_never_takes_the_reserve() {
        let mut ballast = Ballast::of(&Config::new(""), 8);
        let disk = Disk { free_bytes: 342 << 20, reserve_bytes: 256 << 20, own_bytes: 0 };
        assert_eq!(ballast.wanted_bytes(0, disk, Instant::now()), 0);
    }

    #[test]
    fn the_data_of_the_node_may_use_its_space() {
        assert_eq!(
            sizes(&[(800, 0, 0), (500, 300, 1), (420, 380, 2), (260, 540, 3), (700, 100, 4)]),
            [FULL, FULL, 1, 1, FULL]
        );
    }

    #[test]
    fn it_stays_while_others_fill_the_disk_and_goes_when_it_remains_full() {
        assert_eq!(
            sizes(&[(800, 0, 0), (420, 0, 1), (FULL, 0, 2), (FULL, 0, 100), (FULL, 0, 122), (FULL, 0, 123)]),
            [FULL, FULL, FULL, FULL, 0, 0]
        );
    }
}
