//! Named snapshots: archives that a node keeps in its data directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use drey_core::Error;
use futures_lite::future::block_on;
use tempfile::NamedTempFile;
use time::OffsetDateTime;

use super::RestoreReport;
use super::identities::WithIdentities;
use super::input::Input;
use super::restore::{RestoreOptions, Restored, restore};
use super::{Backup, spawn, stopped};
use crate::files::identity::json_file;
use crate::files::{disk_space, private_files};
use crate::node::handle::NodeHandle;

/// The directory of the snapshots in the data directory.
const DIRECTORY: &str = "snapshots";
/// The end of a snapshot's file name.
const SUFFIX: &str = ".drey";
/// The end of the name while the snapshot is incomplete.
const UNFINISHED: &str = ".new";

/// The longest name, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The number of written bytes after which the free disk space is checked again.
const LOOK_EVERY_BYTES: u64 = 16 << 20;

/// A snapshot that a node keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    /// Its name.
    pub name: String,
    /// The size of its file.
    pub bytes: u64,
    /// When it was complete, in milliseconds since 1970.
    pub created_ms: u64,
}

impl NodeHandle {
    /// Makes a snapshot of all buckets, which this node keeps until
    /// [`NodeHandle::delete_snapshot`]. Without a name, it is named after the time.
    ///
    /// # Errors
    /// [`Error::Refused`] if the name is taken, [`Error::QuotaExceeded`] if the disk has too little
    /// free space, and what any read can end with.
    pub async fn snapshot(&self, name: Option<&str>) -> Result<Snapshot, Error> {
        let directory = self.snapshot_directory()?.ok_or_else(no_files)?;
        if let Some(name) = name
            && path_of(&directory, name)?.exists()
        {
            return Err(name_taken(name));
        }
        let (name, begun_at) = (name.map(str::to_owned), OffsetDateTime::now_utc());
        let backup = self.backup(std::iter::empty::<String>()).await?;
        let written = spawn(self, move |node| {
            let mut draft = write(node, backup, &directory)?;
            // Another snapshot may have taken the name in the meantime.
            let (name, path) = loop {
                let tried = name.clone().unwrap_or_else(|| unused_name(&directory, begun_at));
                let path = path_of(&directory, &tried)?;
                match draft.persist_noclobber(&path) {
                    Ok(_) => break (tried, path),
                    Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => {
                        return Err(cannot_write(failed.error));
                    }
                    Err(_) if name.is_some() => return Err(name_taken(&tried)),
                    Err(taken) => draft = taken.file,
                }
            };
            File::open(&directory).and_then(|directory| directory.sync_all()).map_err(cannot_write)?;
            let snapshot = describe(&name, &path).map_err(cannot_write)?;
            tracing::info!(name, bytes = snapshot.bytes, "created snapshot");
            Ok(snapshot)
        })?;
        written.await.map_err(stopped)?
    }

    /// Lists the snapshots that this node keeps, in the order of their names.
    ///
    /// # Errors
    /// [`Error::NotReady`] if the directory cannot be read.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>, Error> {
        let Some(directory) = self.snapshot_directory()? else { return Ok(Vec::new()) };
        let list = || -> io::Result<Vec<Snapshot>> {
            let mut snapshots = Vec::new();
            for file in fs::read_dir(&directory)? {
                let file = file?;
                let file_name = file.file_name();
                let Some(name) = file_name.to_str().and_then(|name| name.strip_suffix(SUFFIX)) else { continue };
                match describe(name, &file.path()) {
                    // It was deleted in the meantime.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    snapshot => snapshots.push(snapshot?),
                }
            }
            snapshots.sort();
            Ok(snapshots)
        };
        list().map_err(|error| Error::NotReady(format!("cannot list the snapshots: {error}")))
    }

    /// Restores buckets from a snapshot: see [`NodeHandle::restore`].
    ///
    /// # Errors
    /// [`Error::NotFound`] if this node has no such snapshot, and those of [`NodeHandle::restore`].
    pub async fn restore_snapshot(&self, name: &str, options: RestoreOptions) -> Result<Restored, Error> {
        Ok(self.restore_snapshot_with(name, options, WithIdentities::InNewCluster).await?.0)
    }

    pub async fn restore_snapshot_with(
        &self,
        name: &str,
        options: RestoreOptions,
        with: WithIdentities,
    ) -> Result<(Restored, RestoreReport), Error> {
        let directory = self.snapshot_directory()?.ok_or_else(no_files)?;
        let path = path_of(&directory, name)?;
        let archive = match File::open(&path) {
            Ok(archive) => archive,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(no_snapshot(name)),
            Err(error) => return Err(Error::NotReady(format!("cannot read the snapshot: {error}"))),
        };
        spawn(self, move |node| restore(node, Input::File(archive), &options, with))?.await.map_err(stopped)?
    }

    /// Deletes a snapshot of this node.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), Error> {
        let directory = self.snapshot_directory()?.ok_or_else(no_files)?;
        let path = path_of(&directory, name)?;
        // A large file takes a file system seconds.
        let removed = spawn(self, move |_| Ok(fs::remove_file(path)))?.await.map_err(stopped)??;
        removed.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => no_snapshot(name),
            _ => Error::NotReady(format!("cannot delete the snapshot: {error}")),
        })
    }

    /// Returns the directory for archives, which is created if necessary. A node in memory has
    /// none.
    pub(super) fn snapshot_directory(&self) -> Result<Option<PathBuf>, Error> {
        let Some(directories) = &self.shared.directories else { return Ok(None) };
        let directory = directories.data.join(DIRECTORY);
        if !directory.is_dir() {
            private_files::create_dir_all(&directory).map_err(cannot_write)?;
            json_file::sync_parent(&directory).map_err(|error| Error::NotReady(error.to_string()))?;
        }
        Ok(Some(directory))
    }
}

/// Deletes the unfinished snapshots of a killed process. Errors are ignored.
pub(crate) fn remove_unfinished(data_dir: &Path) {
    let files = fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten();
    let unfinished = files.filter(|file| file.file_name().to_str().is_some_and(|name| name.ends_with(UNFINISHED)));
    unfinished.for_each(|file| drop(fs::remove_file(file.path())));
}

/// Writes an archive to a temporary file. Several snapshots can be written at the same time.
fn write(node: &NodeHandle, mut backup: Backup, directory: &Path) -> Result<NamedTempFile, Error> {
    let mut space = SpaceGuard::new(node);
    let mut file = tempfile::Builder::new().suffix(UNFINISHED).tempfile_in(directory).map_err(cannot_write)?;
    while let Some(part) = block_on(backup.next())? {
        space.take(part.len())?;
        file.write_all(&part).map_err(cannot_write)?;
    }
    file.as_file().sync_all().map_err(cannot_write)?;
    Ok(file)
}

fn describe(name: &str, path: &Path) -> io::Result<Snapshot> {
    let metadata = fs::metadata(path)?;
    let created = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Snapshot { name: name.to_owned(), bytes: metadata.len(), created_ms: created.as_millis() as u64 })
}

fn path_of(directory: &Path, name: &str) -> Result<PathBuf, Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.starts_with('.') || !name.bytes().all(is_allowed) {
        let rule = format!("use 1 to {NAME_BYTES_MAX} of A-Z a-z 0-9 . _ - without a leading dot");
        return Err(Error::invalid(format!("invalid name of a snapshot: {rule}")));
    }
    Ok(directory.join(format!("{name}{SUFFIX}")))
}

/// Returns a name made of the time in UTC, such as `20261224-183000`.
fn unused_name(directory: &Path, at: OffsetDateTime) -> String {
    let (date, time) = (at.date(), at.time());
    let base = format!(
        "{:04}{:02}{:02}-{:02}{:02}{:02}",
        date.year(),
        u8::from(date.month()),
        date.day(),
        time.hour(),
        time.minute(),
        time.second()
    );
    let names = (2..).map(|number| format!("{base}-{number}"));
    let is_unused = |name: &String| !directory.join(format!("{name}{SUFFIX}")).exists();
    std::iter::once(base.clone()).chain(names).find(is_unused).unwrap_or(base)
}

fn cannot_write(error: io::Error) -> Error {
    Error::NotReady(format!("cannot write the snapshot: {error}"))
}

fn name_taken(name: &str) -> Error {
    Error::Refused(format!("there is already a snapshot named {name:?}"))
}

fn no_snapshot(name: &str) -> Error {
    Error::NotFound(format!("this node has no snapshot named {name:?}"))
}

fn no_files() -> Error {
    Error::Refused("this node keeps its data in memory, so it has no snapshots".to_owned())
}

/// Keeps archives from filling the disk that the node needs.
pub(super) struct SpaceGuard {
    directory: Option<PathBuf>,
    reserve_bytes: u64,
    /// How much can be written before the next look.
    left: u64,
}

impl SpaceGuard {
    pub(super) fn new(node: &NodeHandle) -> SpaceGuard {
        let directory = node.shared.directories.as_ref().map(|directories| directories.data.clone());
        SpaceGuard { directory, reserve_bytes: node.shared.settings().min_free_disk, left: 0 }
    }

    /// Accounts for bytes that are about to be written.
    pub(super) fn take(&mut self, bytes: usize) -> Result<(), Error> {
        let bytes = bytes as u64;
        if bytes > self.left {
            let free =
                self.directory.as_ref().and_then(|directory| disk_space::free_bytes(directory)).unwrap_or(u64::MAX);
            if free < self.reserve_bytes.saturating_add(bytes + LOOK_EVERY_BYTES) {
                let reserve = self.reserve_bytes >> 20;
                return Err(Error::QuotaExceeded(format!(
                    "the disk of this node has too little free space for the archive: the node keeps {reserve} MiB free \
                     (--min-free-disk)"
                )));
            }
            self.left = LOOK_EVERY_BYTES;
        }
        self.left = self.left.saturating_sub(bytes);
        Ok(())
    }
}
