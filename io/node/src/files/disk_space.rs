//! The free space on the disks of a node.

use std::path::Path;

use drey_core::DiskSpace;
use rustix::fs::StatVfs;

use crate::config::Config;
use crate::settings::Directories;

/// Returns the free space on the disks of a node with this configuration, whether it runs or not.
pub fn disk_space(config: &Config) -> DiskSpace {
    let directories = config.directories();
    let free = directories.iter().flat_map(|Directories { data, log }| [data, log]).filter_map(|path| free_bytes(path));
    // A file system that cannot be examined is ignored: a write to it fails with the reason.
    DiskSpace { free_bytes: free.min().unwrap_or(u64::MAX), reserve_bytes: config.min_free_disk }
}

/// Returns whether the disks have less free space than the node reserves (`min_free_disk`).
pub fn is_disk_space_low(config: &Config) -> bool {
    let DiskSpace { free_bytes, reserve_bytes } = disk_space(config);
    free_bytes < reserve_bytes
}

/// Returns whether a node that stopped because of a full disk can start again. That takes a little
/// more free space than the node reserves, so that it does not stop again at once.
pub fn has_space_to_start(config: &Config) -> bool {
    let DiskSpace { free_bytes, reserve_bytes } = disk_space(config);
    free_bytes >= enough_to_start(reserve_bytes)
}

/// The free space that a node needs to start after a full disk stopped it.
pub(crate) fn enough_to_start(reserve_bytes: u64) -> u64 {
    reserve_bytes.saturating_add(reserve_bytes / 4)
}

/// The free space on the file system of a directory, or of its first existing parent.
pub(crate) fn free_bytes(directory: &Path) -> Option<u64> {
    examine(directory).map(|stat| stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// The size of the file system of a directory.
pub(crate) fn total_bytes(directory: &Path) -> Option<u64> {
    examine(directory).map(|stat| stat.f_blocks.saturating_mul(stat.f_frsize))
}

/// Returns `None` for a file system without a size, such as a tmpfs without a limit: it cannot be
/// full.
fn examine(directory: &Path) -> Option<StatVfs> {
    let directory = directory.ancestors().find(|at| at.is_dir()).unwrap_or(Path::new("."));
    rustix::fs::statvfs(directory).ok().filter(|stat| stat.f_blocks > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        let config = Config::new("/proc/new");
        assert!(!is_disk_space_low(&config) && has_space_to_start(&config));
    }

    #[test]
    fn a_missing_directory_counts_with_its_parent() {
        let directory = tempfile::tempdir().expect("a directory");
        let there = free_bytes(directory.path()).expect("a file system");
        let deeper = free_bytes(&directory.path().join("a/b")).expect("the same file system");
        assert!(there > 0 && there.abs_diff(deeper) < 1 << 30);
        let config = Config { min_free_disk: 7, ..Config::new(directory.path().join("new")) };
        let space = disk_space(&config);
        assert!(space.reserve_bytes == 7 && space.free_bytes.abs_diff(there) < 1 << 30);
    }
}
