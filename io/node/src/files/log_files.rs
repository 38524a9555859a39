//! The files of the write-ahead log: a directory of segments, all of one size.
//!
//! A segment is complete before it is used. Its file is allocated, filled with zeros, gets its
//! header and is synced, and only then gets its name. So a file with the name of a segment is
//! always a valid segment. Later writes overwrite blocks that the file system has already
//! allocated. A sync then does not have to commit the file system's journal, which makes it several
//! times as fast.
//!
//! Released segments are kept for reuse, up to a limit. They still contain their old records. The
//! log does not accept these, because its checksums cover the id of the segment.
//!
//! All shards of a node use the same directory. Clones refer to the same directory.

use std::{
    fs::{self, File, OpenOptions},
    future::Future,
    io::{self, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use super::{io_errors, private_files};
use crate::runtime::{self, AlignedBuffer, AlignedFile, BLOCK};
use crate::threads::mailbox::{Reply, reply};

/// The suffix of segments.
pub const SEGMENT_SUFFIX: &str = ".log";

/// The suffix of released segments.
const SPARE_SUFFIX: &str = ".spare";

/// The suffix of unfinished files.
const UNFINISHED_SUFFIX: &str = ".new";

/// The number of zeros that are written and synced at a time to fill a file. The syncs of the log
/// wait behind them on the disk.
const FILL_BYTES: usize = 1 << 20;

/// A failed operation on a log file. It must not be repeated, because the state of the disk is
/// unknown.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {}", .path.display(), io_errors::explain(.source))]
pub struct LogFileError {
    /// The operation.
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The system's error.
    pub source: io::Error,
}

impl LogFileError {
    /// Returns the system's error number, if there is one.
    pub fn errno(&self) -> Option<i32> {
        self.source.raw_os_error()
    }
}

/// Adds the operation and the path to an error of the system.
fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LogFileError {
    move |source| LogFileError { operation, path: path.to_owned(), source }
}

/// A directory of segments.
#[derive(Clone, Debug)]
pub struct LogDirectory {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    segment_bytes: u64,
    spares_max: usize,
    /// Released segments that can be reused: they have the right size, and their release is synced.
    spares: Mutex<Vec<PathBuf>>,
    /// The number of the next unfinished file.
    unfinished: AtomicU64,
}

impl LogDirectory {
    /// Opens a directory, and creates it if necessary. Deletes unfinished files. Also deletes the
    /// released segments beyond `spares_max`, and those whose size is not `segment_bytes`, which
    /// must be a multiple of [`BLOCK`]. Blocks: call it before the executors start.
    pub fn open(path: &Path, segment_bytes: u64, spares_max: usize) -> Result<LogDirectory, LogFileError> {
        if segment_bytes == 0 || !segment_bytes.is_multiple_of(BLOCK as u64) {
            let error = io::Error::new(io::ErrorKind::InvalidInput, "a segment is whole blocks");
            return Err(failed("open", path)(error));
        }
        private_files::create_dir_all(path).map_err(failed("create", path))?;
        if let Some(parent) = path.parent() {
            // `path` may be relative, with one component.
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            sync_directory(parent)?;
        }
        let found = entries(path)?;
        // A log without segments starts again with the first epoch. Old records in a released
        // segment could then pass for its own, so none is reused.
        let spares_max_now = if found.iter().any(|(name, _)| is_segment(name)) { spares_max } else { 0 };
        let mut spares = Vec::new();
        for (name, entry) in found {
            let spare = name.strip_suffix(SPARE_SUFFIX).is_some_and(is_segment);
            if spare && spares.len() < spares_max_now && entry.metadata().is_ok_and(|data| data.len() == segment_bytes)
            {
                spares.push(entry.path());
            } else if spare || name.strip_suffix(UNFINISHED_SUFFIX).is_some_and(is_number) {
                fs::remove_file(entry.path()).map_err(failed("delete", &entry.path()))?;
            }
        }
        // The renames of released segments must also be on disk before these are reused.
        sync_directory(path)?;
        let inner = Inner {
            path: path.to_owned(),
            segment_bytes,
            spares_max,
            spares: Mutex::new(spares),
            unfinished: AtomicU64::new(0),
        };
        Ok(LogDirectory { inner: Arc::new(inner) })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Returns the size of new segments.
    pub fn segment_bytes(&self) -> u64 {
        self.inner.segment_bytes
    }

    /// Returns the number of released segments that wait for reuse. These and the segments in use
    /// are all the space that the log takes.
    pub fn spares(&self) -> usize {
        self.spare_list().len()
    }

    /// Returns the names of all segments, sorted. Blocks.
    pub fn segments(&self) -> Result<Vec<String>, LogFileError> {
        let names = entries(&self.inner.path)?.into_iter().map(|(name, _)| name);
        let mut segments: Vec<String> = names.filter(|name| is_segment(name)).collect();
        segments.sort();
        Ok(segments)
    }

    /// Syncs a segment, writes `bytes` at `offset`, and syncs it again. Recovery ends a chain of
    /// records this way. Blocks.
    pub fn seal(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), LogFileError> {
        let path = self.segment_path(name)?;
        let seal = || {
            let file = OpenOptions::new().write(true).open(&path)?;
            file.sync_all()?;
            file.write_all_at(bytes, offset)?;
            file.sync_all()
        };
        seal().map_err(failed("seal", &path))
    }

    /// Creates the segment `name`, from a released one if possible, and opens it on this executor.
    /// `header` is its first bytes, at most one block, and is synced with it. Fails if the name
    /// exists.
    pub async fn create(&self, name: &str, header: Vec<u8>) -> Result<Segment, LogFileError> {
        let path = self.segment_path(name)?;
        if header.len() > BLOCK {
            let error = io::Error::new(io::ErrorKind::InvalidInput, "a header is at most one block");
            return Err(failed("create", &path)(error));
        }
        let directory = self.clone();
        let made = runtime::blocking({
            let path = path.clone();
            move || {
                directory.create_blocking(&path, header)?;
                AlignedFile::open(&path).map_err(failed("open", &path))
            }
        });
        let file = made.await.map_err(failed("create", &path))??;
        Ok(Segment { file, bytes: self.inner.segment_bytes })
    }

    /// Releases the segment `name`: keeps it for reuse, or deletes it if there are enough. It must
    /// not be written any more. After this, a restart does not find it.
    pub async fn release(&self, name: &str) -> Result<(), LogFileError> {
        let path = self.segment_path(name)?;
        let directory = self.clone();
        let released = runtime::blocking({
            let path = path.clone();
            move || directory.release_blocking(&path)
        });
        released.await.map_err(failed("release", &path))?
    }

    fn segment_path(&self, name: &str) -> Result<PathBuf, LogFileError> {
        let path = self.inner.path.join(name);
        if name.ends_with(SEGMENT_SUFFIX) && !name.contains('/') {
            return Ok(path);
        }
        Err(failed("use", &path)(io::Error::new(io::ErrorKind::InvalidInput, "not a segment's name")))
    }

    fn spare_list(&self) -> std::sync::MutexGuard<'_, Vec<PathBuf>> {
        // A panic cannot have left the list half changed.
        self.inner.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a segment. Blocks, so it runs on the executor's thread for blocking calls.
    fn create_blocking(&self, path: &Path, header: Vec<u8>) -> Result<(), LogFileError> {
        if fs::exists(path).map_err(failed("create", path))? {
            return Err(failed("create", path)(io::ErrorKind::AlreadyExists.into()));
        }
        let spare = self.spare_list().pop();
        let source = match spare {
            Some(spare) => spare,
            None => {
                let number = self.inner.unfinished.fetch_add(1, Ordering::Relaxed);
                let unfinished = self.inner.path.join(format!("{number}{UNFINISHED_SUFFIX}"));
                allocate(&unfinished, self.inner.segment_bytes).map_err(|error| {
                    // Most likely the disk is full, so the unfinished file is deleted.
                    let _ = fs::remove_file(&unfinished);
                    failed("fill", &unfinished)(error)
                })?;
                unfinished
            }
        };
        let write_header = || {
            let mut block = header;
            block.resize(BLOCK, 0);
            let file = OpenOptions::new().write(true).open(&source)?;
            file.write_all_at(&block, 0)?;
            file.sync_all()?;
            drop_cached_pages(&file)
        };
        write_header().map_err(failed("write the header of", &source))?;
        fs::rename(&source, path).map_err(failed("name", path))?;
        sync_directory(&self.inner.path)
    }

    /// Releases a segment. Blocks, so it runs on the executor's thread for blocking calls.
    fn release_blocking(&self, path: &Path) -> Result<(), LogFileError> {
        let of_size = fs::metadata(path).map_err(failed("release", path))?.len() == self.inner.segment_bytes;
        if !of_size || self.spares() >= self.inner.spares_max {
            fs::remove_file(path).map_err(failed("delete", path))?;
            return sync_directory(&self.inner.path);
        }
        let mut spare = path.as_os_str().to_owned();
        spare.push(SPARE_SUFFIX);
        let spare = PathBuf::from(spare);
        fs::rename(path, &spare).map_err(failed("release", path))?;
        // The new name must be on disk before the file is reused. Otherwise a crash could leave a
        // file with its old name and a new header.
        sync_directory(&self.inner.path)?;
        self.spare_list().push(spare);
        Ok(())
    }
}

/// Returns whether a file belongs to a log. Other programs may keep theirs in the same directory.
#[cfg(feature = "join")]
pub(crate) fn is_own(name: &str) -> bool {
    is_segment(name.strip_suffix(SPARE_SUFFIX).unwrap_or(name))
        || name.strip_suffix(UNFINISHED_SUFFIX).is_some_and(is_number)
}

fn is_segment(name: &str) -> bool {
    name.strip_suffix(SEGMENT_SUFFIX).is_some_and(|id| id.split('-').all(is_number))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Returns the files of a directory by name. No file of the log has a name that is not UTF-8.
fn entries(path: &Path) -> Result<Vec<(String, fs::DirEntry)>, LogFileError> {
    let list = || {
        let entries = fs::read_dir(path)?.collect::<io::Result<Vec<_>>>()?;
        Ok(entries.into_iter().filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry))).collect())
    };
    list().map_err(failed("list", path))
}

/// Removes the file from the page cache. Otherwise each direct write would have to remove its pages
/// first.
#[cfg(target_os = "linux")]
fn drop_cached_pages(file: &File) -> io::Result<()> {
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).map_err(Into::into)
}

/// Does nothing, because there are no direct writes on this system.
#[cfg(not(target_os = "linux"))]
fn drop_cached_pages(_: &File) -> io::Result<()> {
    Ok(())
}

fn sync_directory(path: &Path) -> Result<(), LogFileError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync", path))
}

/// Creates a file of `length` zeros, and syncs it.
fn allocate(path: &Path, length: u64) -> io::Result<()> {
    let mut file = private_files::options().write(true).create(true).truncate(true).open(path)?;
    match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, length) {
        Ok(()) => {}
        // The zeros alone allocate the file.
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
        Err(error) => return Err(error.into()),
    }
    let zeros = vec![0; FILL_BYTES];
    let mut left = length;
    while left > 0 {
        let chunk = usize::try_from(left).unwrap_or(FILL_BYTES).min(FILL_BYTES);
        file.write_all(&zeros[..chunk])?;
        file.sync_data()?;
        left -= chunk as u64;
    }
    file.sync_all()
}

/// An open segment.
#[derive(Clone, Debug)]
pub struct Segment {
    file: AlignedFile,
    bytes: u64,
}

impl Segment {
    /// Like [`Self::write_then`], but returns a future. Dropping it does not cancel the write.
    pub fn write(&self, offset: u64, length: usize, fill: impl FnOnce(&mut [u8])) -> Written {
        let (sender, done) = reply();
        // The caller may no longer wait.
        self.write_then(offset, length, fill, |result| drop(sender.send(result.map(drop))));
        Written { done, path: self.file.path().to_owned() }
    }

    /// Writes a buffer at `offset`, and syncs it. `fill` must set every byte of the buffer.
    /// `offset` and `length` are whole blocks within the segment. Then calls `done` with the time
    /// that the disk took. The executor waits for this before it ends. After a failure, the segment
    /// must not be written again.
    pub fn write_then(
        &self,
        offset: u64,
        length: usize,
        fill: impl FnOnce(&mut [u8]),
        done: impl FnOnce(Result<Duration, LogFileError>) + 'static,
    ) {
        let within = offset.checked_add(length as u64).is_some_and(|end| end <= self.bytes);
        let buffer = if within {
            AlignedBuffer::fill(length, fill)
        } else {
            Err(io::Error::new(io::ErrorKind::InvalidInput, "beyond the segment's end"))
        };
        let file = self.file.clone();
        // The disk begins now, although the task may run only after further turns.
        let written = buffer.map(|buffer| file.write_synced(offset, buffer));
        runtime::spawn_uncancelled(async move {
            let result = match written {
                Ok(written) => written.await,
                Err(error) => Err(error),
            };
            let result = result.map_err(failed("write", file.path()));
            if let Err(error) = &result {
                tracing::error!(%error, offset, length, "a log write failed");
            }
            done(result);
        });
    }

    /// Returns whether writes bypass the page cache.
    pub fn is_direct(&self) -> bool {
        self.file.is_direct()
    }

    /// Returns the path of its file.
    pub fn path(&self) -> &Path {
        self.file.path()
    }
}

/// A future that completes when a write is on disk.
#[derive(Debug)]
pub struct Written {
    done: Reply<Result<(), LogFileError>>,
    path: PathBuf,
}

impl Future for Written {
    type Output = Result<(), LogFileError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.done)
            .poll(context)
            .map(|done| done.unwrap_or_else(|gone| Err(failed("write", &self.path)(io::Error::other(gone)))))
    }
}
