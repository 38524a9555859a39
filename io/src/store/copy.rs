//! A temporary copy of a store. Opening a store may truncate, repair or delete its files, so code
//! that must not change them opens a copy.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::private_files;

/// The suffix of the copy's name.
const COPY: &str = ".copy";
/// The directory of fjall's tables. They never change, so the copy has hard links to them.
const WRITTEN_ONCE: &str = "tables";

/// A copy in a directory beside the store. It is deleted when this is dropped.
#[derive(Debug)]
pub(crate) struct StoreCopy {
    path: PathBuf,
}

impl StoreCopy {
    /// Copies the store in `directory`. First deletes a copy that was left behind.
    pub fn of(directory: &Path) -> io::Result<StoreCopy> {
        let mut path = directory.as_os_str().to_owned();
        path.push(COPY);
        let path = PathBuf::from(path);
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        let made = StoreCopy { path };
        copy(directory, &made.path)?;
        Ok(made)
    }

    /// Returns the path of the copy.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for StoreCopy {
    fn drop(&mut self) {
        // If files remain, the next copy deletes them.
        drop(fs::remove_dir_all(&self.path));
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    private_files::create_dir_for_engine(to)?;
    let is_written_once = from.ends_with(WRITTEN_ONCE);
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else if !is_written_once || fs::hard_link(entry.path(), &target).is_err() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
