//! The list of a tree's tables, in the format of lsm-tree, so that earlier versions can open the tree.
//!
//! The format (numbers are little-endian):
//! ```text
//! current   number u64 | XXH3-128 of the file v{number} | 0
//! v{number} an archive of the crate sfa, with the section "tables":
//!           levels u8, and for each: runs u8, and for each: tables u32, and for each:
//!           id u64 | 0 | XXH3-128 of its file | sequence number u64
//! ```

use std::fs::{self, File};
use std::io::{self, Cursor, Write};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use drey_core::store::StoreError;
use xxhash_rust::xxh3::xxh3_128;

use super::error::{damaged, failed_at};
use crate::files::private_files;

/// The file that names the present list.
pub(super) const CURRENT: &str = "current";
/// The start of the name of a file that is to become [`CURRENT`]. lsm-tree uses it, too.
pub(super) const DRAFT: &str = ".tmp";
const SECTION: &[u8] = b"tables";
/// The search for a flipped bit takes the square of the size. This allows about 500 tables.
const MENDED_BYTES_MAX: usize = 16 << 10;

/// A table in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListedTable {
    pub id: u64,
    pub checksum: u128,
    /// It is added to the sequence numbers in the table.
    pub seqno: u64,
}

/// A verified list.
pub(super) struct Manifest {
    /// The number of the last list that was read or begun.
    pub number: u64,
    /// The runs of each level, the newest first.
    levels: Vec<Vec<Vec<ListedTable>>>,
    /// The names and contents of all sections.
    sections: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Manifest {
    /// Reads and verifies the list of the tree in `directory`.
    pub(super) fn read(directory: &Path) -> Result<Manifest, StoreError> {
        let current = directory.join(CURRENT);
        let named = decode_current(&fs::read(&current).map_err(failed_at(&current))?);
        let (number, checksum) = named.ok_or_else(|| damaged(&current, "its length or its last byte is wrong"))?;
        let path = list_path(directory, number);
        let list = fs::read(&path).map_err(failed_at(&path))?;
        if xxh3_128(&list) != checksum {
            return Err(damaged(&path, &format!("it does not match the checksum in {}", current.display())));
        }
        Manifest::decode(number, &list).ok_or_else(|| damaged(&path, "it is no list of tables"))
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &ListedTable> {
        self.levels.iter().flatten().flatten()
    }

    /// Returns the runs, the oldest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Vec<ListedTable>> {
        self.levels.iter().flatten().rev()
    }

    /// Writes the next list of the tree in `directory`, with these runs, the oldest first.
    pub(super) fn write_next<'a>(
        &mut self,
        directory: &'a Path,
        runs: impl Iterator<Item = Vec<ListedTable>>,
    ) -> io::Result<Draft<'a>> {
        // lsm-tree panics over an empty run, and expects several runs only in its first level.
        let mut runs = runs.filter(|run| !run.is_empty());
        for (number, level) in self.levels.iter_mut().enumerate().rev() {
            *level = runs.by_ref().take(if number == 0 { usize::MAX } else { 1 }).collect();
            level.reverse();
        }
        let list = self.encode()?;
        let path = list_path(directory, self.number + 1);
        write_synced(&path, &list)?;
        write_synced(&directory.join(DRAFT), &encode_current(self.number + 1, xxh3_128(&list)))?;
        File::open(directory)?.sync_all()?;
        self.number += 1;
        Ok(Draft { directory, number: self.number })
    }

    fn decode(number: u64, list: &[u8]) -> Option<Manifest> {
        let archive = sfa::Reader::from_reader(&mut Cursor::new(list)).ok()?;
        let section = |line: &sfa::TocEntry| {
            Some((line.name().to_vec(), list.get(line.pos() as usize..)?.get(..line.len() as usize)?.to_vec()))
        };
        let sections: Vec<_> = archive.toc().iter().map(section).collect::<Option<_>>()?;
        let levels = decode_levels(&sections.iter().find(|(name, _)| name == SECTION)?.1)?;
        Some(Manifest { number, levels, sections })
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let tables = encode_levels(&self.levels)?;
        let mut archive = sfa::Writer::from_writer(Cursor::new(Vec::new()));
        for (name, content) in &self.sections {
            archive.start(name.clone())?;
            archive.write_all(if name == SECTION { &tables } else { content })?;
        }
        Ok(archive.into_inner().map_err(io::Error::other)?.into_inner())
    }
}

/// A list that is durable, but not in effect yet.
pub(super) struct Draft<'a> {
    directory: &'a Path,
    number: u64,
}

impl Draft<'_> {
    /// Makes it the list of its tree, atomically and durably.
    pub(super) fn commit(self) -> io::Result<()> {
        fs::rename(self.directory.join(DRAFT), self.directory.join(CURRENT))?;
        File::open(self.directory)?.sync_all()?;
        // If the former list remains, the next start deletes it.
        drop(fs::remove_file(list_path(self.directory, self.number - 1)));
        Ok(())
    }
}

/// Corrects one flipped bit in the list or in [`CURRENT`], if that makes them match. This is for
/// reading a copy of a damaged store.
pub(super) fn mend_flipped_bit(directory: &Path) -> io::Result<()> {
    let path = directory.join(CURRENT);
    let mut current = fs::read(&path)?;
    let list = |number| fs::read(list_path(directory, number));
    let names_a_list = |current: &[u8]| {
        decode_current(current).is_some_and(|(number, sum)| list(number).is_ok_and(|list| xxh3_128(&list) == sum))
    };
    if names_a_list(&current) {
        return Ok(());
    }
    if flip_until(&mut current, names_a_list) {
        return fs::write(path, current);
    }
    let Some((number, checksum)) = decode_current(&current) else { return Ok(()) };
    let mut list = list(number)?;
    if list.len() <= MENDED_BYTES_MAX && flip_until(&mut list, |list| xxh3_128(list) == checksum) {
        fs::write(list_path(directory, number), list)?;
    }
    Ok(())
}

/// Flips the one bit with which `is_right` holds. Returns false if there is none.
fn flip_until(bytes: &mut [u8], is_right: impl Fn(&[u8]) -> bool) -> bool {
    for (at, bit) in (0..bytes.len() * 8).map(|bit| (bit / 8, 1 << (bit % 8))) {
        bytes[at] ^= bit;
        if is_right(bytes) {
            return true;
        }
        bytes[at] ^= bit;
    }
    false
}

fn list_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("v{number}"))
}

fn write_synced(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = private_files::create_anew(path)?;
    file.write_all(content)?;
    file.sync_all()
}

fn decode_current(mut bytes: &[u8]) -> Option<(u64, u128)> {
    let named = (bytes.try_get_u64_le().ok()?, bytes.try_get_u128_le().ok()?);
    (bytes == [0]).then_some(named)
}

fn encode_current(number: u64, checksum: u128) -> Vec<u8> {
    [&number.to_le_bytes()[..], &checksum.to_le_bytes(), &[0]].concat()
}

fn decode_levels(mut bytes: &[u8]) -> Option<Vec<Vec<Vec<ListedTable>>>> {
    fn table(bytes: &mut &[u8]) -> Option<ListedTable> {
        let id = bytes.try_get_u64_le().ok()?;
        bytes.try_get_u8().ok().filter(|checksum_kind| *checksum_kind == 0)?;
        Some(ListedTable { id, checksum: bytes.try_get_u128_le().ok()?, seqno: bytes.try_get_u64_le().ok()? })
    }
    let run = |bytes: &mut &[u8]| (0..bytes.try_get_u32_le().ok()?).map(|_| table(bytes)).collect::<Option<Vec<_>>>();
    let level = |bytes: &mut &[u8]| (0..bytes.try_get_u8().ok()?).map(|_| run(bytes)).collect::<Option<Vec<_>>>();
    let levels = (0..bytes.try_get_u8().ok()?).map(|_| level(&mut bytes)).collect();
    if bytes.is_empty() { levels } else { None }
}

fn encode_levels(levels: &[Vec<Vec<ListedTable>>]) -> io::Result<Vec<u8>> {
    let mut bytes = vec![levels.len().try_into().map_err(io::Error::other)?];
    for level in levels {
        bytes.put_u8(level.len().try_into().map_err(io::Error::other)?);
        for run in level {
            bytes.put_u32_le(run.len().try_into().map_err(io::Error::other)?);
            for table in run {
                bytes.put_u64_le(table.id);
                bytes.put_u8(0);
                bytes.put_u128_le(table.checksum);
                bytes.put_u64_le(table.seqno);
            }
        }
    }
    Ok(bytes)
}
