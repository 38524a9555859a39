//! A temporary copy of a store. Opening a store may truncate, repair or delete its files, so code
//! that must not change them opens a copy.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::is_own;
use crate::files::disk_space::free_bytes;
use crate::files::io_errors::at;
use crate::files::private_files;

/// The suffix of the copy's name.
const COPY: &str = ".copy";
/// The copy leaves this much of the disk to other programs.
const LEFT_FREE_BYTES: u64 = 1 << 20;
/// The directory of fjall's tables. They never change, so the copy has hard links to them.
const WRITTEN_ONCE: &str = "tables";

/// A copy in a directory beside the store. It is deleted when this is dropped.
#[derive(Debug)]
pub(crate) struct StoreCopy {
    path: PathBuf,
}

impl StoreCopy {
    /// Copies the store in `directory`. First deletes a copy that was left behind.
    pub(crate) fn of(directory: &Path) -> io::Result<StoreCopy> {
        let mut path = directory.as_os_str().to_owned();
        path.push(COPY);
        let path = PathBuf::from(path);
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        let made = StoreCopy { path };
        copy(directory, &made.path, Path::new(""))?;
        Ok(made)
    }

    /// Returns the path of the copy.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        // If files remain, the next copy or the next start deletes them.
        drop(fs::remove_dir_all(&self.path));
    }
}

/// Copies the files of the store `from` that lie in its directory `below`.
fn copy(from: &Path, to: &Path, below: &Path) -> io::Result<()> {
    let directory = from.join(below);
    private_files::create_dir_for_engine(&to.join(below)).map_err(at(to))?;
    for entry in fs::read_dir(&directory).map_err(at(&directory))? {
        let name = below.join(entry?.file_name());
        let (source, target) = (from.join(&name), to.join(&name));
        if !is_own(&name) {
            continue;
        }
        if source.is_dir() {
            copy(from, to, &name)?;
            continue;
        }
        let bytes = fs::File::open(&source).and_then(|file| file.metadata()).map_err(at(&source))?.len();
        if !below.ends_with(WRITTEN_ONCE) || fs::hard_link(&source, &target).is_err() {
            if free_bytes(to).is_some_and(|free| free < bytes + LEFT_FREE_BYTES) {
                return Err(at(&target)(io::ErrorKind::StorageFull.into()));
            }
            fs::copy(&source, &target).map_err(at(&target))?;
        }
    }
    Ok(())
}
