//! Files for the log: written in whole blocks and synced, past the page cache where the file system
//! allows it.
//!
//! Each executor has a thread that only writes its log, so a write waits for no other work. With
//! io_uring, the executor could write itself. But the kernel then uses a thread of its own for each
//! sync, and wakes the executor after the write and again after the sync. That takes more CPU time
//! than this thread, which only replies once.
//!
//! A write is followed by a separate sync, although one write with `O_DSYNC` would be enough. On
//! ext4 with a disk that has a volatile cache, `O_DSYNC` took 0.2 to 0.8 ms for a block, and the
//! two calls took 0.1 ms.

use std::{
    cell::RefCell,
    fs, io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use super::worker::Worker;

/// The size of a block in bytes. Writes are whole blocks, at multiples of this offset.
pub const BLOCK: usize = 4_096;

/// The number of buffers that are kept for reuse: the next write is filled while one is in
/// progress.
const SPARE_MAX: usize = 2;

/// The size above which buffers are not kept.
const SPARE_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static WRITER: RefCell<Option<Worker>> = const { RefCell::new(None) };
    static SPARE: RefCell<Vec<AlignedBuffer>> = const { RefCell::new(Vec::new()) };
}

/// Sets the thread that writes this executor's files.
pub(super) fn set_writer(writer: Worker) {
    WRITER.set(Some(writer));
}

/// An open file.
#[derive(Clone, Debug)]
pub struct AlignedFile {
    file: Arc<fs::File>,
    path: PathBuf,
    is_direct: bool,
}

impl AlignedFile {
    /// Opens an existing file. Blocks.
    pub fn open(path: &Path) -> io::Result<AlignedFile> {
        match Self::open_with(path, DIRECT) {
            // The file system does not support direct I/O.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
                Self::open_with(path, 0)
            }
            opened => opened,
        }
    }

    pub(super) fn open_with(path: &Path, flags: i32) -> io::Result<AlignedFile> {
        let file = fs::OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)?;
        Ok(AlignedFile { file: Arc::new(file), path: path.to_owned(), is_direct: flags != 0 })
    }

    /// Returns the path that the file was opened by.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether writes bypass the page cache.
    pub fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Writes a buffer at `offset`, a multiple of [`BLOCK`], and syncs it. After a failure, it is
    /// unknown what is on disk, and the file must not be written again: the kernel reports a failed
    /// sync only once. Must be called on an executor. The write begins at once, and dropping the
    /// future does not cancel it.
    ///
    /// Returns how long the write and the sync took, without the time that they waited for the
    /// thread.
    pub fn write_synced(
        &self,
        offset: u64,
        buffer: AlignedBuffer,
    ) -> impl Future<Output = io::Result<Duration>> + use<> {
        let file = Arc::clone(&self.file);
        let write = move || {
            let began = Instant::now();
            let written = write(&file, offset, buffer.bytes()).and_then(|()| file.sync_data());
            (written.map(|()| began.elapsed()), buffer)
        };
        let written = WRITER.with_borrow(|writer| writer.as_ref().expect("only on an executor").run(write));
        async move {
            let (written, buffer) = written.await.map_err(|_| io::Error::other("the log's thread panicked"))?;
            buffer.give_back();
            written
        }
    }
}

fn write(file: &fs::File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    if !offset.is_multiple_of(BLOCK as u64) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not at a block's start"));
    }
    match file.write_all_at(bytes, offset) {
        // Some FUSE file systems accept the flag for direct I/O, but then refuse the write.
        #[cfg(target_os = "linux")]
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            let flags = rustix::fs::fcntl_getfl(file)?;
            rustix::fs::fcntl_setfl(file, flags - rustix::fs::OFlags::DIRECT)?;
            file.write_all_at(bytes, offset)
        }
        written => written,
    }
}

/// The flag that bypasses the page cache, where the system has one.
#[cfg(target_os = "linux")]
const DIRECT: i32 = libc::O_DIRECT;
#[cfg(not(target_os = "linux"))]
const DIRECT: i32 = 0;

/// Bytes that begin at a multiple of [`BLOCK`] in memory, as direct writes require.
#[derive(Debug)]
pub struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    length: usize,
}

impl AlignedBuffer {
    /// Creates a buffer of `length` bytes, a multiple of [`BLOCK`] but not 0. `fill` must set every
    /// byte. Must be called on an executor, whose earlier buffers are reused.
    pub fn fill(length: usize, fill: impl FnOnce(&mut [u8])) -> io::Result<AlignedBuffer> {
        if length == 0 || !length.is_multiple_of(BLOCK) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not whole blocks"));
        }
        let mut buffer = Self::take(length);
        fill(&mut buffer.memory[buffer.start..][..length]);
        Ok(buffer)
    }

    /// Returns a buffer with arbitrary content.
    fn take(length: usize) -> AlignedBuffer {
        let spare = SPARE.with_borrow_mut(|spare| {
            let fits = spare.iter().position(|buffer| buffer.capacity() >= length)?;
            Some(spare.swap_remove(fits))
        });
        match spare {
            Some(buffer) => AlignedBuffer { length, ..buffer },
            None => {
                let memory = vec![0; length + BLOCK];
                let start = memory.as_ptr().align_offset(BLOCK);
                AlignedBuffer { memory, start, length }
            }
        }
    }

    fn give_back(self) {
        SPARE.with_borrow_mut(|spare| {
            if spare.len() < SPARE_MAX && self.capacity() <= SPARE_BYTES_MAX {
                spare.push(self);
            }
        });
    }

    fn capacity(&self) -> usize {
        self.memory.len() - BLOCK
    }

    fn bytes(&self) -> &[u8] {
        &self.memory[self.start..][..self.length]
    }
}
