//! A queue of bytes in temporary files. It takes what a primary sends faster than drey can write it,
//! because a primary drops a replica for which it must hold too much.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// A file is removed when it is read. While all of these are full, the writer waits.
const FILE_BYTES: u64 = 64 << 20;
const FILES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Spool {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Each with its size.
    files: VecDeque<(File, u64)>,
    /// The position of the reader in the first file.
    read_bytes: u64,
    /// Why nothing more comes, or is wanted.
    end: Option<String>,
}

pub(super) struct SpoolReader {
    pub spool: Arc<Spool>,
    /// The number of bytes that were read.
    pub position: u64,
}

impl State {
    fn is_readable(&self) -> bool {
        self.end.is_some() || self.files.front().is_some_and(|(_, size)| self.read_bytes < *size)
    }
}

impl Spool {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_until(&self, condition: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        self.changed.wait_while(self.lock(), |state| !condition(state)).unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a read would not wait.
    pub(super) fn is_readable(&self) -> bool {
        self.lock().is_readable()
    }

    /// Fails once the spool has ended.
    pub(super) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.wait_until(|state| state.end.is_some() || state.files.len() < FILES_MAX);
        if let Some(why) = &state.end {
            return Err(io::Error::other(why.clone()));
        }
        let no_room =
            |error: io::Error| io::Error::other(format!("no temporary file takes its data (see TMPDIR): {error}"));
        if state.files.back().is_none_or(|(_, size)| *size >= FILE_BYTES) {
            state.files.push_back((tempfile::tempfile().map_err(no_room)?, 0));
        }
        let (file, size) = state.files.back_mut().expect("there is a file");
        file.write_all_at(bytes, *size).map_err(no_room)?;
        *size += bytes.len() as u64;
        self.changed.notify_all();
        Ok(())
    }

    /// The reader gets this error after the last byte.
    pub(super) fn end(&self, why: String) {
        self.lock().end.get_or_insert(why);
        self.changed.notify_all();
    }
}

impl Read for SpoolReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.spool.wait_until(State::is_readable);
        let Some((file, size)) = state.files.front().filter(|(_, size)| state.read_bytes < *size) else {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, state.end.clone().unwrap_or_default()));
        };
        let count = buffer.len().min((size - state.read_bytes) as usize);
        file.read_exact_at(&mut buffer[..count], state.read_bytes)?;
        let is_used_up = *size >= FILE_BYTES && state.read_bytes + count as u64 == *size;
        state.read_bytes += count as u64;
        if is_used_up {
            state.files.pop_front();
            state.read_bytes = 0;
            self.spool.changed.notify_all();
        }
        self.position += count as u64;
        Ok(count)
    }
}

impl Drop for SpoolReader {
    fn drop(&mut self) {
        self.spool.end("its reader is gone".to_owned());
    }
}
