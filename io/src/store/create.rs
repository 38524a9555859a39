//! Creates the directory of a store, so that after a power cut it is complete or does not exist.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::private_files;

/// The suffix of the directory's name while the store is being created.
const UNFINISHED: &str = ".unfinished";

/// Calls `make` if `directory` is missing or empty. `make` creates the store under another name,
/// and syncs it. After that, it is renamed to `directory`.
pub(super) fn make_if_absent<E: From<io::Error>>(
    directory: &Path,
    make: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    if !is_absent_or_empty(directory)? {
        return Ok(());
    }
    let unfinished = unfinished(directory);
    if !is_absent_or_empty(&unfinished)? {
        fs::remove_dir_all(&unfinished)?;
    }
    private_files::create_dir_for_engine(&unfinished)?;
    make(&unfinished)?;
    sync(&unfinished)?;
    fs::rename(&unfinished, directory)?;
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    Ok(sync(parent.unwrap_or(Path::new(".")))?)
}

fn unfinished(directory: &Path) -> PathBuf {
    let mut name = OsString::from(directory);
    name.push(UNFINISHED);
    name.into()
}

fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

/// Returns whether there is no store yet.
pub(crate) fn is_absent_or_empty(directory: &Path) -> io::Result<bool> {
    match fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}
