//! Keeps the objects that a restore has fetched from S3, so that it resumes after an interruption. They stay as the
//! store has them, with their encryption and their checksums.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use xxhash_rust::xxh3::xxh3_128;

use crate::place::Place;

/// The replay needs the same disk, so the objects leave so many times their size free.
const FREE_PER_KEPT: u64 = 3;

/// A directory that only this user can read.
pub struct Downloads {
    /// Its path.
    pub path: PathBuf,
    bytes: AtomicU64,
}

impl Downloads {
    /// Opens the directory for a cluster's folder. Without one, a restore still works.
    pub(crate) fn open(parent: &Path, folder: &Place) -> Option<Downloads> {
        let user = rustix::process::geteuid().as_raw();
        let path = parent.join(format!("drey-downloads-{user}-{}", file_name(&folder.to_string())));
        drop(DirBuilder::new().mode(0o700).create(&path));
        // Other users can write to the parent, and can guess the name.
        path.symlink_metadata().ok().filter(|it| it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0)?;
        let sizes = fs::read_dir(&path).ok()?.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
        Some(Downloads { bytes: AtomicU64::new(sizes.sum()), path })
    }

    /// Returns the size of the objects.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Deletes the directory.
    pub fn remove(&self) {
        drop(fs::remove_dir_all(&self.path));
    }

    /// The object may be incomplete.
    pub(crate) fn read(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.path.join(file_name(name))).ok()
    }

    pub(crate) fn keep(&self, name: &str, object: &[u8]) {
        let free = rustix::fs::statvfs(&self.path).map_or(0, |space| space.f_bavail.saturating_mul(space.f_frsize));
        let bytes = object.len() as u64;
        if free / FREE_PER_KEPT > self.bytes() + bytes && fs::write(self.path.join(file_name(name)), object).is_ok() {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

fn file_name(name: &str) -> String {
    format!("{:032x}", xxh3_128(name.as_bytes()))
}
