//! Creates the files of a store, so that after a power cut they are complete or count as absent.
//!
//! The directory may be a mount point, and may contain the files of other programs. So the store is
//! made in a directory within it, and moved up. It counts as absent until that directory is gone.

use std::path::Path;
use std::{fs, io};

use super::is_own;
use crate::files::private_files;

/// The directory in which the store is made.
const UNFINISHED: &str = "drey-unfinished";

/// Calls `make` if `directory` has no store. `make` creates the store elsewhere, and syncs it.
pub(super) fn make_if_absent<E: From<io::Error>>(
    directory: &Path,
    make: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    if !is_absent_or_empty(directory)? {
        return Ok(());
    }
    // Earlier versions made the store beside its directory.
    remove(&directory.with_added_extension("unfinished"))?;
    private_files::create_dir_for_engine(directory)?;
    remove_own_files(directory)?;
    let unfinished = directory.join(UNFINISHED);
    remove(&unfinished)?;
    private_files::create_dir_for_engine(&unfinished)?;
    sync(directory)?;
    make(&unfinished)?;
    for entry in fs::read_dir(&unfinished)?.collect::<io::Result<Vec<_>>>()? {
        fs::rename(entry.path(), directory.join(entry.file_name()))?;
    }
    sync(directory)?;
    fs::remove_dir(&unfinished)?;
    sync(directory)?;
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    Ok(sync(parent.unwrap_or(Path::new(".")))?)
}

/// Moves a store to a directory of the same file system, which may have other files, but no store.
pub(crate) fn move_store(from: &Path, directory: &Path) -> io::Result<()> {
    if !directory.exists() {
        return fs::rename(from, directory);
    }
    // This replaces the empty directory in which a new store would be made.
    make_if_absent(directory, |unfinished| fs::rename(from, unfinished))
}

/// Deletes a store, and its directory unless that is a mount point or has other files.
pub(crate) fn remove_store(directory: &Path) -> io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    remove_own_files(directory)?;
    [UNFINISHED, "lock"].iter().try_for_each(|name| remove(&directory.join(name)))?;
    fs::remove_dir(directory).or_else(|_| sync(directory))
}

fn remove_own_files(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()? {
        if is_own(entry.file_name().as_ref()) {
            remove(&entry.path())?;
        }
    }
    sync(directory)
}

/// Deletes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

/// Returns whether there is no store yet.
pub(crate) fn is_absent_or_empty(directory: &Path) -> io::Result<bool> {
    let names = match fs::read_dir(directory) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(error) => return Err(error),
    };
    Ok(names.iter().any(|name| name == UNFINISHED) || !names.iter().any(|name| is_own(name.as_ref())))
}
