//! The lock on a data directory, so that only one process uses it.
//!
//! Two processes would both write to the same log. The lock is an `flock`, so the system releases
//! it when the process ends, however that happens. The process id in the file is only for error
//! messages.

use std::{
    fs::{File, TryLockError},
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
};

use super::{io_errors, private_files};

/// The lock's file in the data directory.
pub const LOCK_FILE: &str = "LOCK";

/// A held lock. Dropping it releases the directory.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: LockedFile,
}

/// Why a directory was not locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "the data directory {} is in use by {}: stop it first, or choose another --data-dir", .directory.display(),
        .process.map_or("another process".to_owned(), |id| format!("process {id}"))
    )]
    Held {
        /// The directory.
        directory: PathBuf,
        /// The id of that process, if the file contains it.
        process: Option<u32>,
    },
    /// The file cannot be created or locked.
    #[error("cannot lock the data directory {}: {}", .directory.display(), io_errors::explain(.source))]
    Io {
        /// The directory.
        directory: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// A file with a lock, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct LockedFile(pub File);

impl Drop for LockedFile {
    /// Closing is not enough while another thread starts a process, which has a copy of the file.
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

impl DirectoryLock {
    /// Locks an existing directory.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |source| LockError::Io { directory: directory.to_owned(), source };
        let path = directory.join(LOCK_FILE);
        let mut file =
            private_files::options().create(true).truncate(false).read(true).write(true).open(path).map_err(failed)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut holder = String::new();
                // The error is also useful without the id.
                let _ = file.take(32).read_to_string(&mut holder);
                return Err(LockError::Held { directory: directory.to_owned(), process: holder.trim().parse().ok() });
            }
            Err(TryLockError::Error(source)) => return Err(failed(source)),
        }
        file.set_len(0).and_then(|()| file.rewind()).map_err(failed)?;
        // The lock also works on a full disk.
        let _ = writeln!(file, "{}", std::process::id());
        Ok(DirectoryLock { _file: LockedFile(file) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_process_that_holds_the_lock() {
        let directory = tempfile::tempdir().unwrap();
        let first = DirectoryLock::acquire(directory.path()).unwrap();
        let refused = DirectoryLock::acquire(directory.path()).unwrap_err().to_string();
        assert!(refused.contains(&format!("process {}", std::process::id())), "{refused}");
        assert!(refused.contains(directory.path().to_str().unwrap()), "{refused}");
        drop(first);
        DirectoryLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn a_lock_file_without_a_process_is_taken_over() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(LOCK_FILE), "99999999 was here").unwrap();
        let _first = DirectoryLock::acquire(directory.path()).unwrap();
        let written = std::fs::read_to_string(directory.path().join(LOCK_FILE)).unwrap();
        assert_eq!(written.trim(), std::process::id().to_string());
    }

    #[test]
    fn a_missing_directory_is_named() {
        let refused = DirectoryLock::acquire(Path::new("/nonexistent/drey")).unwrap_err().to_string();
        assert!(refused.contains("/nonexistent/drey"), "{refused}");
    }
}
