//! Prepares the directories of a node: creates them, and checks that files can be written there.
//! This is the first step of a start, so that a wrong directory is reported as such, and not as a
//! full disk.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use super::foreign_data::{self, ForeignData};
use super::identity::{Identity, REPAIR_FILE};
use super::lock::{DirectoryLock, LOCK_FILE};
use super::{ballast, io_errors, leftovers};
use super::{disk_space, private_files};
use crate::config::Config;

/// The file that is written and deleted to test a directory.
const PROBE_FILE: &str = "probe.new";

/// Why a directory cannot hold a node's files.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// It cannot be created, files cannot be written there, or it has the data of another server.
    #[error("{option} {} cannot be used: {}", .path.display(), explain(.source))]
    Unusable {
        /// The option that sets the directory.
        option: &'static str,
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Its file system is smaller than the space that must stay free.
    #[error(
        "{option} {} cannot be used: its file system has {total_bytes} bytes, but {reserve_bytes} must stay free \
         (--min-free-disk): use a larger disk, or a smaller reserve", .path.display()
    )]
    TooSmall {
        /// The option that sets the directory.
        option: &'static str,
        /// The directory.
        path: PathBuf,
        /// The file system's size.
        total_bytes: u64,
        /// The space that must stay free.
        reserve_bytes: u64,
    },
}

impl DirectoryError {
    /// Returns whether the directory may work once the disk has free space.
    pub fn is_disk_full(&self) -> bool {
        match self {
            DirectoryError::Unusable { source, .. } => io_errors::is_disk_full(source),
            DirectoryError::TooSmall { .. } => false,
        }
    }

    /// Returns whether the directory has the data of etcd, Redis or Valkey.
    pub fn has_foreign_data(&self) -> bool {
        matches!(self, DirectoryError::Unusable { source, .. } if is_foreign_data(source))
    }
}

fn is_foreign_data(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<ForeignData>())
}

fn explain(error: &io::Error) -> String {
    if is_foreign_data(error) {
        return error.to_string();
    }
    let cause = match error.kind() {
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => "part of the path is a file or a broken link",
        ErrorKind::PermissionDenied => "this user has no permission to write there",
        ErrorKind::ReadOnlyFilesystem => "its file system is read-only",
        ErrorKind::NotFound => "its file system does not support regular files",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "its file system is full",
        _ => "files cannot be written there",
    };
    format!("{cause} ({error})")
}

/// Creates the directories of a node, and tests each one by writing a file.
pub fn prepare(config: &Config) -> Result<(), DirectoryError> {
    if config.in_memory {
        return Ok(());
    }
    refuse_foreign_data(config)?;
    make_room(config);
    prepare_one("--data-dir", &config.data_dir, config.min_free_disk)?;
    match &config.log_dir {
        // If the log directory of an existing node is missing, its disk may not be mounted. The
        // check of the identity reports that.
        Some(log_dir) if log_dir.exists() || has_no_node(&config.data_dir) => {
            prepare_one("--log-dir", log_dir, config.min_free_disk)
        }
        _ => Ok(()),
    }
}

/// Fails if a new node would start next to the data of another server. Writes nothing.
fn refuse_foreign_data(config: &Config) -> Result<(), DirectoryError> {
    // A member that repairs itself has no identity for a while.
    if !matches!(Identity::of(&config.data_dir), Ok(None)) || config.data_dir.join(REPAIR_FILE).exists() {
        return Ok(());
    }
    let log_dir = config.log_dir.as_ref().map(|path| ("--log-dir", path));
    for (option, path) in std::iter::once(("--data-dir", &config.data_dir)).chain(log_dir) {
        if let Some(found) = foreign_data::find(path) {
            return Err(DirectoryError::Unusable { option, path: path.clone(), source: io::Error::other(found) });
        }
    }
    Ok(())
}

/// Warns about each directory of a node that other users can read.
pub(crate) fn warn_if_exposed(config: &Config) {
    let directories = [Some(&config.data_dir), config.log_dir.as_ref()];
    for directory in directories.into_iter().flatten().filter(|_| !config.in_memory) {
        if let Some(mode) = private_files::mode_if_exposed(directory) {
            let (directory, mode) = (directory.display(), format_args!("{mode:o}"));
            tracing::warn!(%directory, %mode, "other users can read this directory: run `chmod -R o= {directory}`");
        }
    }
}

/// Frees the disk space that a start needs, as far as the node's own files hold it.
fn make_room(config: &Config) {
    if !config.data_dir.join(LOCK_FILE).exists() {
        return;
    }
    // Otherwise the node runs already, or its directory cannot be used. The start reports that.
    if let Ok(_lock) = DirectoryLock::acquire(&config.data_dir) {
        leftovers::remove(&config.data_dir);
        ballast::Ballast::of(config, config.shard_count()).release_for_start(config.min_free_disk);
    }
}

fn prepare_one(option: &'static str, path: &Path, reserve_bytes: u64) -> Result<(), DirectoryError> {
    let failed = |source| DirectoryError::Unusable { option, path: path.to_owned(), source };
    private_files::create_dir_all(path).and_then(|()| write_probe(path)).map_err(failed)?;
    match disk_space::total_bytes(path) {
        Some(total_bytes) if total_bytes < disk_space::enough_to_start(reserve_bytes) => {
            Err(DirectoryError::TooSmall { option, path: path.to_owned(), total_bytes, reserve_bytes })
        }
        _ => Ok(()),
    }
}

fn has_no_node(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok() && matches!(Identity::of(directory), Ok(None))
}

fn write_probe(directory: &Path) -> io::Result<()> {
    let path = directory.join(PROBE_FILE);
    let written = private_files::create_anew(&path).and_then(|mut file| file.write_all(b"drey\n"));
    let removed = fs::remove_file(&path);
    written.and(removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(config: &Config) -> String {
        let error = prepare(config).unwrap_err();
        assert!(!error.is_disk_full(), "{error}");
        error.to_string()
    }

    #[test]
    fn a_directory_that_cannot_hold_files_is_refused_with_the_cause() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();
        let good = Config::new(directory.path().join("a/b"));
        prepare(&good).unwrap();
        assert_eq!(fs::read_dir(&good.data_dir).unwrap().count(), 0, "nothing is left behind");
        for (path, cause) in
            [(file.clone(), "is a file"), (file.join("x"), "is a file"), ("/proc/x".into(), "support regular files")]
        {
            let told = refused(&Config::new(&path));
            assert!(told.starts_with("--data-dir") && told.contains(cause), "{told}");
            let told = refused(&Config { log_dir: Some(path), ..good.clone() });
            assert!(told.starts_with("--log-dir") && told.contains(cause), "{told}");
        }
        let told = refused(&Config { min_free_disk: u64::MAX / 2, ..good });
        assert!(told.contains("--min-free-disk"), "{told}");
    }

    #[test]
    fn a_full_disk_is_worth_waiting_for() {
        let full = |kind: ErrorKind| DirectoryError::Unusable {
            option: "--data-dir",
            path: PathBuf::new(),
            source: kind.into(),
        };
        assert!(full(ErrorKind::StorageFull).is_disk_full());
        assert!(!full(ErrorKind::ReadOnlyFilesystem).is_disk_full());
    }
}
