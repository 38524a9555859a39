//! The audit log's own file, with one JSON object for each line.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use drey_core::operation::LimitStatus;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::queue::LineQueue;
use super::{FLUSH_WITHIN, LOG, Levels, format};

/// The most lines that wait for the disk. A burst of audited writes must not lose any.
const LINES_WAITING_MAX: usize = 32_768;

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// A file that is opened again when a tool such as logrotate has renamed or removed it.
struct RotatedFile {
    path: PathBuf,
    file: File,
    /// The device and the inode of `file`.
    id: (u64, u64),
    /// Whether the last line was written only in part, as on a full disk.
    is_torn: bool,
    is_failing: bool,
}

impl RotatedFile {
    fn open(path: &Path) -> io::Result<RotatedFile> {
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
        drey_node::private_files::make_private(&file);
        let metadata = file.metadata()?;
        let id = (metadata.dev(), metadata.ino());
        Ok(RotatedFile { path: path.to_owned(), file, id, is_torn: false, is_failing: false })
    }

    fn append(&mut self, mut line: &[u8]) -> io::Result<()> {
        // If the new file cannot be opened, the former one is better than none.
        if !self.path.metadata().is_ok_and(|metadata| (metadata.dev(), metadata.ino()) == self.id)
            && let Ok(reopened) = RotatedFile::open(&self.path)
        {
            *self = reopened;
        }
        if self.is_torn {
            self.file.write_all(b"\n")?;
            self.is_torn = false;
        }
        while !line.is_empty() {
            match self.file.write(line)? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => line = &line[written..],
            }
            self.is_torn = !line.is_empty();
        }
        Ok(())
    }
}

/// The queue writes each line with one call of `write`.
impl Write for RotatedFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let appended = self.append(line);
        if let Err(error) = &appended
            && !self.is_failing
        {
            tracing::error!(%error, path = %self.path.display(), "cannot write the audit log: its lines are lost");
        }
        self.is_failing = appended.is_err();
        appended.map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends the audit log to a file from now on, instead of the node's log. `levels` are those of that log.
pub fn audit_to(path: &Path, levels: Levels) -> io::Result<()> {
    let report_loss = |lines| tracing::warn!(target: "audit", lines, "audit: lines were lost");
    let queue = LineQueue::start_with(RotatedFile::open(path)?, LINES_WAITING_MAX, || {}, report_loss)?;
    QUEUE.get_or_init(|| queue);
    if let Some(log) = LOG.get() {
        (log.change_levels)(levels);
    }
    Ok(())
}

pub(super) fn is_open() -> bool {
    QUEUE.get().is_some()
}

pub(super) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_WITHIN);
    }
}

/// Returns the numbers of waiting and of lost lines, if there is such a file.
pub(super) fn status() -> Option<LimitStatus> {
    QUEUE.get().map(|queue| LimitStatus { name: "audit_queue", ..queue.status() })
}

/// Takes the events of the audit log out of the node's log, as a layer of the tracing subscriber.
pub(super) struct AuditLayer;

impl<S: Subscriber> Layer<S> for AuditLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let is_audit = event.metadata().target().split("::").next() == Some("audit");
        match QUEUE.get() {
            Some(queue) if is_audit => {
                format::json_of(event).into_iter().for_each(|line| queue.push((line + "\n").as_bytes()));
                false
            }
            _ => true,
        }
    }
}
