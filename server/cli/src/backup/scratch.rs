//! The directory in which a continuous backup is replayed. It has unencrypted data, so only the user can read it, and
//! it goes when the command ends.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::output::file::remove_after_signal;
use crate::{Exit, Failure};

/// Unlike `/tmp`, it is on a disk.
const PARENT_DEFAULT: &str = "/var/tmp";
const PREFIX: &str = "drey-restore-";
/// The command locks a file of this name in its directory.
const LOCK: &str = "drey-restore.lock";

pub(super) struct Scratch {
    _lock: Option<File>,
    directory: TempDir,
}

impl Scratch {
    /// Also removes the directories that killed commands have left.
    pub(super) fn create(parent: Option<PathBuf>) -> Result<Scratch, Failure> {
        let parent = parent.unwrap_or_else(|| {
            let is_usable = rustix::fs::access(PARENT_DEFAULT, rustix::fs::Access::WRITE_OK).is_ok();
            if is_usable && std::env::var_os("TMPDIR").is_none() { PARENT_DEFAULT.into() } else { std::env::temp_dir() }
        });
        for abandoned in fs::read_dir(&parent).into_iter().flatten().flatten().filter(is_abandoned) {
            drop(fs::remove_dir_all(abandoned.path()));
        }
        let created =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir_in(&parent);
        let created = created.and_then(|directory| remove_after_signal(directory.path()).map(|()| directory));
        let what = format!("cannot write to {}", parent.display());
        let directory =
            created.map_err(|error| Failure::new(Exit::Refused, what, error.to_string(), "--scratch DIR"))?;
        // Some file systems have no locks. No other command removes the directory there.
        Ok(Scratch { _lock: lock(directory.path()).ok(), directory })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

/// The file gets its name only once it is locked.
fn lock(directory: &Path) -> io::Result<File> {
    let file = tempfile::NamedTempFile::new_in(directory)?;
    file.as_file().lock()?;
    Ok(file.persist(directory.join(LOCK))?)
}

fn is_abandoned(entry: &fs::DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(PREFIX)
        && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw())
        && File::open(entry.path().join(LOCK)).is_ok_and(|file| file.try_lock().is_ok())
}
