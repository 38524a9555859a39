//! Sends the files of the engine `lsm` to the disk while they are written.
//!
//! fjall writes a journal or a table into the page cache, and syncs it at the end. The disk then
//! gets tens of megabytes at once, and the small syncs of the log wait behind them. fjall's writers
//! wait for its journal, too. So a thread starts the writeback early, in small steps.
//!
//! This promises nothing: it neither waits for the disk nor sees its errors. fjall's own syncs
//! still do both.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use super::journal::SUFFIX as JOURNAL_SUFFIX;

/// How often a table is looked at while it is written.
const STEP: Duration = Duration::from_millis(5);
/// After this many steps without a growing table, flushes and merges are taken to be over.
const IDLE_STEPS_MAX: u32 = 60;
/// The most hints that wait. Further ones are dropped.
const HINTS_MAX: usize = 4;

/// Tells the thread which kind of file the engine writes.
#[derive(Clone, Copy)]
pub(super) enum Hint {
    /// The journal has grown.
    Journal,
    /// A table is about to be written. Merges may follow.
    Table,
}

/// A handle of the thread, which ends with the last clone. It sleeps while the store is idle.
#[derive(Clone)]
pub(super) struct Writeback(SyncSender<Hint>);

impl Writeback {
    /// Starts the thread for the files in these directories.
    pub(super) fn start(journals: PathBuf, tables: PathBuf) -> io::Result<Writeback> {
        let (sender, hints) = mpsc::sync_channel(HINTS_MAX);
        let work = move || run(&journals, &tables, &hints, start_writeback);
        thread::Builder::new().name("drey-writeback".to_owned()).spawn(work)?;
        Ok(Writeback(sender))
    }

    /// Passes a hint to the thread. Never waits.
    pub(super) fn hint(&self, hint: Hint) {
        let _ = self.0.try_send(hint);
    }
}

fn run(journals: &Path, tables: &Path, hints: &Receiver<Hint>, write_back: impl Fn(&File)) {
    let mut table = None;
    let mut steps_left = 0;
    loop {
        let hint = if steps_left > 0 { hints.recv_timeout(STEP) } else { hints.recv().map_err(Into::into) };
        match hint {
            Ok(Hint::Journal) => newest(journals, JOURNAL_SUFFIX).iter().for_each(|(_, file)| write_back(file)),
            Ok(Hint::Table) => steps_left = IDLE_STEPS_MAX,
            Err(RecvTimeoutError::Timeout) => steps_left -= 1,
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if steps_left == 0 {
            // A merge may delete the table, and an open file would keep its space.
            table = None;
        } else if let Some(file) = grown_table(tables, &mut table) {
            write_back(file);
            steps_left = IDLE_STEPS_MAX;
        }
    }
}

/// The table that is being written.
struct Table {
    number: u64,
    file: File,
    bytes: u64,
}

impl Table {
    fn has_grown(&mut self) -> bool {
        let bytes = self.file.metadata().map_or(0, |metadata| metadata.len());
        std::mem::replace(&mut self.bytes, bytes) < bytes
    }
}

/// Returns the newest table if it has grown since the last call. The engine has one worker, so it
/// writes no other table. The directory may be large, so it is listed only if `known` stands still.
fn grown_table<'a>(directory: &Path, known: &'a mut Option<Table>) -> Option<&'a File> {
    if !known.as_mut().is_some_and(Table::has_grown) {
        let is_new = |(number, _): &(u64, File)| known.as_ref().is_none_or(|known| *number > known.number);
        let (number, file) = newest(directory, "").filter(is_new)?;
        known.insert(Table { number, file, bytes: 0 }).has_grown();
    }
    known.as_ref().map(|table| &table.file)
}

/// Opens the file with the highest number as its name.
fn newest(directory: &Path, suffix: &str) -> Option<(u64, File)> {
    let number = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_suffix(suffix)?.parse::<u64>().ok();
    let number = fs::read_dir(directory).ok()?.flatten().filter_map(number).max()?;
    Some((number, File::open(directory.join(format!("{number}{suffix}"))).ok()?))
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
fn start_writeback(file: &File) {
    use std::os::fd::AsRawFd;
    // SAFETY: the call takes no pointer, and the descriptor is open. A length of 0 means all.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Does nothing. A sync could take an error away from fjall, which must see it.
#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File) {}

#[cfg(test)]
mod tests {
    use super::*;

    fn length(file: &File) -> u64 {
        file.metadata().unwrap().len()
    }

    #[test]
    fn the_newest_table_is_followed_while_it_grows() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes| fs::write(directory.path().join(name), vec![0; bytes]).unwrap();
        let mut known = None;
        let mut grown = || grown_table(directory.path(), &mut known).map(length);
        assert_eq!(grown(), None);
        write("9", 1);
        write("10", 2);
        assert_eq!([grown(), grown()], [Some(2), None]);
        write("10", 3);
        write("12", 4);
        assert_eq!([grown(), grown(), grown()], [Some(3), Some(4), None]);
    }

    #[test]
    fn hints_name_the_files_and_the_thread_ends_with_its_handle() {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in [("1.jnl", 1), ("2.jnl", 2), ("7", 7)] {
            fs::write(directory.path().join(name), vec![0; bytes]).unwrap();
        }
        let (sender, hints) = mpsc::sync_channel(HINTS_MAX);
        let writeback = Writeback(sender);
        [Hint::Journal, Hint::Table].into_iter().for_each(|hint| writeback.hint(hint));
        drop(writeback);
        let (written, lengths) = mpsc::channel();
        run(directory.path(), directory.path(), &hints, |file| written.send(length(file)).unwrap());
        assert_eq!(lengths.try_iter().collect::<Vec<_>>(), [2, 7]);
    }
}
