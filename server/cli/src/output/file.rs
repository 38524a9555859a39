//! The file that a command writes for its user. It is written as a draft, `FILE.new`, which replaces
//! `FILE` only when it is complete. So a command that fails keeps the earlier file.

use std::fs::{self, File, TryLockError};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;

use drey_node::private_files;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// A file that is being written. Dropping it removes the draft.
pub(crate) struct OutputFile {
    pub file: File,
    /// None for stdout, devices and pipes.
    draft: Option<Draft>,
}

struct Draft {
    path: PathBuf,
    final_path: PathBuf,
    /// Whether a later command can continue it.
    is_kept: bool,
}

impl Draft {
    fn of(path: &Path) -> io::Result<Draft> {
        let final_path = private_files::follow_links(path)?;
        Ok(Draft { path: final_path.with_added_extension("new"), final_path, is_kept: false })
    }
}

impl OutputFile {
    /// Begins a file. `-` means stdout.
    pub(crate) fn create(path: &Path) -> io::Result<OutputFile> {
        if path.as_os_str() == "-" {
            private_files::make_private(io::stdout());
            return Ok(OutputFile { file: File::from(io::stdout().as_fd().try_clone_to_owned()?), draft: None });
        }
        // A device or a pipe must not be replaced by a file.
        if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            return Ok(OutputFile { file: File::options().write(true).open(path)?, draft: None });
        }
        let draft = Draft::of(path)?;
        Ok(OutputFile { file: create_alone(&draft.path)?, draft: Some(draft) })
    }

    /// Continues a kept draft after its first `bytes`.
    pub(crate) fn resume(path: &Path, bytes: u64) -> io::Result<OutputFile> {
        let draft = Draft { is_kept: true, ..Draft::of(path)? };
        Ok(OutputFile { file: open_at(&draft.path, bytes)?, draft: Some(draft) })
    }

    pub(crate) fn is_draft(&self) -> bool {
        self.draft.is_some()
    }

    /// Leaves the draft in place if the command fails, for [`OutputFile::resume`].
    pub(crate) fn keep_draft(&mut self) {
        if let Some(draft) = &mut self.draft {
            draft.is_kept = true;
        }
    }

    /// Removes the draft, even if it was to be kept.
    pub(crate) fn discard(mut self) {
        if let Some(draft) = &mut self.draft {
            draft.is_kept = false;
        }
    }

    /// Removes the draft if a signal ends this process.
    pub(crate) fn discard_after_signal(&self) -> io::Result<()> {
        self.draft.as_ref().map_or(Ok(()), |draft| remove_after_signal(&draft.path))
    }

    /// Replaces the earlier file, whose permissions the new one gets.
    pub(crate) fn complete(mut self) -> io::Result<()> {
        let Some(draft) = &self.draft else { return Ok(()) };
        private_files::keep_permissions(&self.file, &draft.final_path);
        self.file.sync_all()?;
        fs::rename(&draft.path, &draft.final_path)?;
        self.draft = None;
        Ok(())
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if let Some(Draft { path, is_kept: false, .. }) = &self.draft {
            drop(fs::remove_file(path));
        }
    }
}

/// Removes a file or a directory of this command if a signal ends the process.
pub(crate) fn remove_after_signal(path: &Path) -> io::Result<()> {
    /// Other threads can still create files in the directory.
    const TRIES_MAX: usize = 10;
    let path = path.to_owned();
    let mut signals = Signals::new(drey_process::unless_ignored([SIGHUP, SIGINT, SIGTERM]))?;
    thread::Builder::new().name("drey-signals".to_owned()).spawn(move || {
        if let Some(signal) = signals.forever().next() {
            let remove = || if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            (0..TRIES_MAX).find(|_| remove().is_ok());
            drop(signal_hook::low_level::emulate_default_handler(signal));
        }
    })?;
    Ok(())
}

/// Creates a file. Fails while another process writes to it. A file that a killed process has left
/// is removed first, because others may have access to it.
fn create_alone(path: &Path) -> io::Result<File> {
    if let Ok(left) = path.symlink_metadata() {
        let _locked = left.is_file().then(|| open_alone(path)).transpose()?;
        fs::remove_file(path)?;
    }
    match private_files::options().write(true).create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(busy(path)),
        created => lock(created?, path),
    }
}

/// Opens a file to write after its first `bytes`, and cuts off the rest.
fn open_at(path: &Path, bytes: u64) -> io::Result<File> {
    let mut file = open_alone(path)?;
    if file.metadata()?.len() < bytes {
        return Err(io::Error::other(format!("{} is shorter than when it was interrupted", path.display())));
    }
    private_files::make_private(&file);
    file.set_len(bytes)?;
    file.seek(SeekFrom::Start(bytes))?;
    Ok(file)
}

fn open_alone(path: &Path) -> io::Result<File> {
    lock(File::options().write(true).open(path)?, path)
}

fn lock(file: File, path: &Path) -> io::Result<File> {
    // Some file systems have no locks.
    let is_taken = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    // The other process may have renamed the file to its final name in the meantime.
    let is_there = path.metadata().and_then(|there| Ok(there.ino() == file.metadata()?.ino()));
    if !is_taken && is_there.unwrap_or(false) { Ok(file) } else { Err(busy(path)) }
}

fn busy(path: &Path) -> io::Error {
    io::Error::other(format!("another process is writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn two_processes_do_not_write_to_the_same_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("monday.drey.new");
        fs::write(&path, "left by a killed process").expect("a file");
        let mut first = create_alone(&path).expect("nobody writes to it");
        first.write_all(b"first").expect("space");
        assert!(create_alone(&path).is_err());
        assert_eq!(fs::read(&path).expect("the file"), b"first");
        drop(first);
        create_alone(&path).expect("the first process has ended");
    }
}
