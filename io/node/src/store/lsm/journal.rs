//! Checks fjall's journals before fjall opens them, because fjall treats any damage as the end of a
//! journal. Only earlier versions of drey write to them. A start moves their data into tables, and
//! keeps one empty journal.
//!
//! The end of the newest journal may never have been synced. Blocks reach a disk in any order. So
//! after a power cut, a batch can have a hole and still be followed by complete batches. fjall
//! 3.1.13 handles most of these cases. But if the hole is within one large value, it refuses to
//! open the store, or may panic if it is built with debug assertions. So this module truncates the
//! newest journal after its last complete batch.
//!
//! Older journals were synced before the next one was begun, so a gap there is damage. fjall would
//! still read the batches after it, and show a state with a hole. If there is no journal at all,
//! fjall would create one, and treat all tables as newer than the state that it shows.
//!
//! The journal's format (fjall's format version 3; numbers are little-endian):
//! ```text
//! start  1 | items u32 | sequence number u64
//! item   2 | kind u8 | compression u8 | keyspace u64 | key length u16 | value length u32 | stored length u32 | key | stored value
//! clear  4 | keyspace u64
//! end    3 | XXH3 of the items' bytes u64 | "FJL" 3
//! ```
//! The file is preallocated, so there are zeros after the last batch.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::layout;
use crate::files::io_errors::at;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const TRAILER: [u8; 4] = *b"FJL\x03";
/// Far above the largest value of the store. A larger length is damage.
const STORED_VALUE_BYTES_MAX: usize = 256 << 20;

/// Checks that the journals in the store's `directory` are complete, and truncates the newest one
/// after its last complete batch. Returns how many non-zero bytes were removed.
///
/// An error of the kind [`io::ErrorKind::InvalidData`] names the damaged file.
pub(crate) fn cut_broken_tail(directory: &Path) -> io::Result<u64> {
    let journals = journals(directory)?;
    let Some(((_, newest), older)) = journals.split_last() else {
        return Err(damage(directory, "the journal is missing"));
    };
    for pair in journals.windows(2) {
        if pair[0].0 + 1 != pair[1].0 {
            return Err(damage(
                directory,
                &format!("the journals between {} and {} are missing", pair[0].0, pair[1].0),
            ));
        }
    }
    let mut last = None;
    for (_, journal) in older {
        let file = File::open(journal).map_err(at(journal))?;
        let whole = whole_batches(&file, &mut last)?;
        if count_nonzero(&file, whole)? > 0 {
            return Err(damage(journal, &format!("damaged at byte {whole}")));
        }
    }
    cut(newest, &mut last)
}

/// Removes everything after the first damage from the journals, so that a state remains that once
/// existed. This is for reading a copy of a damaged store. Returns how many non-zero bytes were
/// removed.
pub(crate) fn cut_behind_damage(directory: &Path) -> io::Result<u64> {
    let (mut last, mut lost) = (None, 0);
    let mut expected = None;
    for (number, journal) in journals(directory)? {
        if lost > 0 || expected.is_some_and(|expected| expected != number) {
            lost += count_nonzero(&File::open(&journal)?, 0)?;
            fs::remove_file(&journal)?;
        } else {
            lost += cut(&journal, &mut last)?;
            expected = Some(number + 1);
        }
    }
    Ok(lost)
}

/// Returns whether no journal has a batch. [`cut_broken_tail`] must have checked them.
pub(super) fn are_empty(directory: &Path) -> io::Result<bool> {
    let [(_, journal)] = &journals(directory)?[..] else { return Ok(false) };
    let mut tag = [0];
    Ok(File::open(journal)?.read(&mut tag)? == 0 || tag != [START])
}

/// Removes all batches, which must be in tables. The oldest go first, so a crash leaves no gap.
pub(super) fn clear(directory: &Path) -> io::Result<()> {
    let journals = journals(directory)?;
    let Some(((_, newest), older)) = journals.split_last() else { return Ok(()) };
    for (_, journal) in older {
        fs::remove_file(journal)?;
        File::open(directory)?.sync_all()?;
    }
    File::create(newest)?.sync_all()
}

/// Returns the journals by number, the oldest first.
fn journals(directory: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(directory).map_err(at(directory))? {
        let path = entry?.path();
        let number = path.file_name().and_then(layout::journal_number);
        journals.extend(number.map(|number| (number, path)));
    }
    journals.sort_unstable();
    Ok(journals)
}

fn damage(path: &Path, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", path.display()))
}

fn cut(journal: &Path, last: &mut Option<u64>) -> io::Result<u64> {
    let file = OpenOptions::new().read(true).write(true).open(journal).map_err(at(journal))?;
    let whole = whole_batches(&file, last)?;
    let lost = count_nonzero(&file, whole)?;
    if lost > 0 {
        file.set_len(whole)?;
        file.sync_all()?;
    }
    Ok(lost)
}

/// Returns the end of the last complete batch. Sequence numbers must increase, because no checksum
/// covers them. `last` is the number of the previous batch.
fn whole_batches(file: &File, last: &mut Option<u64>) -> io::Result<u64> {
    let mut journal = Journal { input: BufReader::with_capacity(1 << 16, file), at: 0, buffer: Vec::new() };
    let mut whole = 0;
    loop {
        match journal.batch() {
            Ok(Some(number)) if last.is_none_or(|last| last < number) => {
                *last = Some(number);
                whole = journal.at;
            }
            Ok(_) => return Ok(whole),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(whole),
            Err(error) => return Err(error),
        }
    }
}

fn count_nonzero(file: &File, from: u64) -> io::Result<u64> {
    use std::io::Seek;

    let mut file = file;
    file.seek(io::SeekFrom::Start(from))?;
    let mut buffer = vec![0; 1 << 16];
    let mut count = 0;
    loop {
        let len = file.read(&mut buffer)?;
        if len == 0 {
            return Ok(count);
        }
        count += buffer[..len].iter().filter(|byte| **byte != 0).count() as u64;
    }
}

struct Journal<R> {
    input: R,
    at: u64,
    buffer: Vec<u8>,
}

impl<R: Read> Journal<R> {
    /// Reads a batch, and returns its sequence number. Returns `None` at the end, or if the batch
    /// is damaged.
    fn batch(&mut self) -> io::Result<Option<u64>> {
        if self.tag()? != START {
            return Ok(None);
        }
        let items = u32::from_le_bytes(self.array()?);
        let number = u64::from_le_bytes(self.array()?);
        let mut checksum = Xxh3::new();
        for _ in 0..items {
            if !self.item(&mut checksum)? {
                return Ok(None);
            }
        }
        if self.tag()? != END {
            return Ok(None);
        }
        let expected = u64::from_le_bytes(self.array()?);
        let is_whole = self.array()? == TRAILER && checksum.digest() == expected;
        Ok(is_whole.then_some(number))
    }

    fn item(&mut self, checksum: &mut Xxh3) -> io::Result<bool> {
        let tag = self.tag()?;
        checksum.update(&[tag]);
        match tag {
            CLEAR => checksum.update(&self.array::<8>()?),
            ITEM => {
                let head: [u8; 1 + 1 + 8 + 2 + 4 + 4] = self.array()?;
                checksum.update(&head);
                let key_len = u16::from_le_bytes([head[10], head[11]]);
                let stored_len = u32::from_le_bytes([head[16], head[17], head[18], head[19]]) as usize;
                if stored_len > STORED_VALUE_BYTES_MAX {
                    return Ok(false);
                }
                self.bytes(usize::from(key_len) + stored_len)?;
                checksum.update(&self.buffer);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn tag(&mut self) -> io::Result<u8> {
        Ok(self.array::<1>()?[0])
    }

    fn array<const LEN: usize>(&mut self) -> io::Result<[u8; LEN]> {
        let mut bytes = [0; LEN];
        self.input.read_exact(&mut bytes)?;
        self.at += LEN as u64;
        Ok(bytes)
    }

    fn bytes(&mut self, len: usize) -> io::Result<()> {
        self.buffer.resize(len, 0);
        self.input.read_exact(&mut self.buffer)?;
        self.at += len as u64;
        Ok(())
    }
}
