//! The file of a shard's spool, with the entries that members need after a snapshot.
//!
//! The file has no name, so nothing is left of it when the process ends, and it is never synced.
//! Blocks are appended. A deleted block becomes a hole, and the file goes with its last block.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use drey_core::Ticket;
use drey_core::copies::{SpoolBlock, SpoolDone, SpoolJob};
use drey_core::log::BLOCK_BYTES;

use crate::files::io_errors;

/// The spool of one shard.
pub(crate) struct SpoolFile {
    directory: PathBuf,
    file: Option<File>,
    /// The offset and the length of each block.
    blocks: BTreeMap<Ticket, (u64, usize)>,
    end: u64,
}

impl SpoolFile {
    /// Returns an empty spool, which will take space on the disk of this directory.
    pub(super) fn new(directory: PathBuf) -> SpoolFile {
        SpoolFile { directory, file: None, blocks: BTreeMap::new(), end: 0 }
    }

    /// Does a job. Blocks.
    pub(super) fn run(&mut self, job: SpoolJob) -> Option<SpoolDone> {
        let (ticket, done) = match job {
            SpoolJob::Write(ticket, block) => {
                let written = self.write(ticket, &block.encode()).inspect_err(|_| self.delete(ticket));
                (ticket, written.map(|()| SpoolDone::Written(ticket)))
            }
            SpoolJob::Read(ticket) => {
                let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a block is damaged");
                let block = self.read(ticket).and_then(|bytes| SpoolBlock::decode(&bytes).ok_or_else(damaged));
                (ticket, block.map(|block| SpoolDone::Read(ticket, block)))
            }
            SpoolJob::Delete(ticket) => {
                self.delete(ticket);
                return None;
            }
        };
        Some(done.unwrap_or_else(|error| SpoolDone::Failed(ticket, io_errors::explain(&error))))
    }

    fn write(&mut self, ticket: Ticket, bytes: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        let offset = self.end;
        self.blocks.insert(ticket, (offset, bytes.len()));
        self.end += padded(bytes.len());
        file.write_all_at(bytes, offset)
    }

    fn read(&self, ticket: Ticket) -> io::Result<Vec<u8>> {
        let (file, &(offset, len)) = self.file.as_ref().zip(self.blocks.get(&ticket)).ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn delete(&mut self, ticket: Ticket) {
        let deleted = self.blocks.remove(&ticket);
        if self.blocks.is_empty() {
            self.file = None;
            self.end = 0;
        }
        if let Some((file, (offset, len))) = self.file.as_ref().zip(deleted) {
            punch_hole(file, offset, padded(len));
        }
    }
}

/// Frees the space of a range. Where that is not possible, it is free when the last block has gone.
fn punch_hole(_file: &File, _offset: u64, _len: u64) {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{FallocateFlags, fallocate};
        let _ = fallocate(_file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, _offset, _len);
    }
}

/// Only whole blocks of the file system can become holes.
fn padded(len: usize) -> u64 {
    len.next_multiple_of(BLOCK_BYTES) as u64
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn deleted_blocks_free_their_space_and_leave_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = SpoolFile::new(directory.path().to_owned());
        let block = |number| vec![number; 100_001];
        (1..=3).for_each(|number| spool.write(Ticket(number.into()), &block(number)).unwrap());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0, "a crash leaves nothing");
        let used_bytes = |spool: &SpoolFile| spool.file.as_ref().unwrap().metadata().unwrap().blocks() * 512;
        let before = used_bytes(&spool);
        spool.delete(Ticket(2));
        assert_eq!(used_bytes(&spool) < before, cfg!(target_os = "linux"));
        assert_eq!([1, 3].map(|number| spool.read(Ticket(number)).unwrap()), [block(1), block(3)]);
        [1, 3].into_iter().for_each(|number| spool.delete(Ticket(number)));
        assert!(spool.file.is_none());
    }

    #[test]
    fn a_damaged_or_missing_block_fails_its_job() {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = SpoolFile::new(directory.path().to_owned());
        spool.write(Ticket(1), b"no block").unwrap();
        for ticket in [Ticket(1), Ticket(2)] {
            assert!(
                matches!(spool.run(SpoolJob::Read(ticket)), Some(SpoolDone::Failed(failed, _)) if failed == ticket)
            );
        }
    }
}
