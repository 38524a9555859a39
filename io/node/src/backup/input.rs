//! The bytes of an archive that is being restored, and a way to read some of them twice.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

use bytes::{Buf, Bytes};
use drey_core::Error;
use drey_core::archive::{ArchiveError, Reader};
use tempfile::SpooledTempFile;

use super::snapshots::SpaceGuard;
use crate::node::handle::NodeHandle;

/// The start of an upload that is checked before the first write.
const CHECKED_FIRST_BYTES: u64 = 8 << 20;
/// More bytes that are to be read again go to a file without a name.
const KEPT_IN_MEMORY_BYTES: usize = 1 << 20;

pub(super) type Archive = Reader<Input>;

pub(super) enum Input {
    File(File),
    Upload(Incoming),
}

/// An archive that arrives part by part. `None` ends it.
pub(super) struct Incoming {
    parts: flume::Receiver<Option<Bytes>>,
    /// The unread rest of the last part.
    part: Option<Bytes>,
    /// The bytes that were read ahead. They are read again from the position of the file on.
    kept: Option<SpooledTempFile>,
    is_reading_ahead: bool,
    directory: PathBuf,
    space: SpaceGuard,
}

impl Input {
    pub(super) fn upload(node: &NodeHandle, parts: flume::Receiver<Option<Bytes>>) -> Result<Input, Error> {
        Ok(Input::Upload(Incoming {
            parts,
            part: Some(Bytes::new()),
            kept: None,
            is_reading_ahead: false,
            directory: node.snapshot_directory()?.unwrap_or_else(std::env::temp_dir),
            space: SpaceGuard::new(node),
        }))
    }

    pub(super) fn open(mut self) -> Result<Archive, Error> {
        if let Input::File(file) = &mut self {
            file.rewind().map_err(unreadable)?;
        }
        Reader::new(self).map_err(unreadable)
    }

    /// Returns how much of the archive can be read twice at little cost.
    pub(super) fn checked_first_bytes(&self) -> u64 {
        if matches!(self, Input::File(_)) { u64::MAX } else { CHECKED_FIRST_BYTES }
    }

    /// Returns the file that has the bytes which are read ahead.
    fn set_reading_ahead(&mut self, is_reading_ahead: bool) -> &mut dyn Seek {
        match self {
            Input::File(file) => file,
            Input::Upload(upload) => {
                upload.is_reading_ahead = is_reading_ahead;
                upload.kept.get_or_insert_with(|| SpooledTempFile::new_in(KEPT_IN_MEMORY_BYTES, &upload.directory))
            }
        }
    }
}

/// Lets `look` read on, and then returns to the present place in the archive.
pub(super) fn read_ahead<T>(
    archive: &mut Archive,
    look: impl FnOnce(&mut Reader<&mut Input>) -> Result<T, Error>,
) -> Result<T, Error> {
    let place = archive.input().set_reading_ahead(true).stream_position().map_err(unreadable)?;
    let seen = look(&mut archive.fork())?;
    archive.input().set_reading_ahead(false).seek(SeekFrom::Start(place)).map_err(unreadable)?;
    Ok(seen)
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Input::File(file) => file.read(buffer),
            Input::Upload(upload) => match upload.kept.as_mut().map_or(Ok(0), |kept| kept.read(buffer))? {
                0 if !buffer.is_empty() => upload.receive(buffer).map_err(io::Error::other),
                read => Ok(read),
            },
        }
    }
}

impl Incoming {
    fn receive(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        if !self.is_reading_ahead {
            self.kept = None;
        }
        while self.part.as_ref().is_some_and(Bytes::is_empty) {
            self.part = self.parts.recv().map_err(|_| Error::invalid("the archive was not sent completely"))?;
        }
        let Some(part) = &mut self.part else { return Ok(0) };
        let count = part.len().min(buffer.len());
        part.copy_to_slice(&mut buffer[..count]);
        if let Some(kept) = &mut self.kept {
            self.space.take(count)?;
            let written = kept.write_all(&buffer[..count]);
            written.map_err(|error| Error::NotReady(format!("cannot write the archive to a file: {error}")))?;
        }
        Ok(count)
    }
}

pub(super) fn unreadable(error: impl Into<ArchiveError>) -> Error {
    match error.into() {
        ArchiveError::Io(error) => {
            error.downcast().unwrap_or_else(|error| Error::NotReady(ArchiveError::Io(error).to_string()))
        }
        error @ (ArchiveError::NotAnArchive | ArchiveError::Newer(_)) => Error::invalid(error.to_string()),
        error @ (ArchiveError::Truncated(_) | ArchiveError::Damaged { .. }) => Error::DataLoss(error.to_string()),
    }
}
