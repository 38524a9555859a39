//! Verifies the files of a store before fjall or lsm-tree act on them. Both would take some kinds
//! of damage for an empty store, or for an older state.
//!
//! | file | verified by |
//! | --- | --- |
//! | `version` | its fixed content |
//! | `current` and the list of tables | [`Manifest::read`] |
//! | a small table | the checksum in the list |
//! | a large table | the checksum of its table of contents; lsm-tree verifies each block that it reads |
//! | a journal | [`journal`](super::journal) |

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Buf;
use drey_core::store::StoreError;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::error::{damaged, failed_at};
use super::layout::{self, DATA_TREE, OPTIONS_TREE, TABLES, VERSION};
use super::manifest::Manifest;
use crate::files::io_errors;

const VERSION_CONTENT: &[u8] = b"FJL\x03";
/// A start reads all of a table up to this size.
const SMALL_TABLE_BYTES: u64 = 256 << 10;
/// The end of a table: `"SFA!" 1 0 | XXH3-128 | position u64 | length u64` of its table of contents.
const TRAILER_BYTES: usize = 38;
/// A table has at most eight parts, with short names.
const CONTENTS_BYTES_MAX: u64 = 4 << 10;

/// How much of a store is verified when it is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verify {
    /// Only what is needed to read the data. This is for the copy of a damaged store.
    Needed,
    /// All files, but not the blocks of large tables, which are verified when they are read.
    Files,
    /// Every byte.
    Everything,
}

/// Verifies the store in `directory`, and that this process can change it. Changes nothing.
pub(super) fn store(directory: &Path, depth: Verify) -> Result<(), StoreError> {
    if depth != Verify::Needed {
        let version = directory.join(VERSION);
        if fs::read(&version).map_err(failed_at(&version))? != VERSION_CONTENT {
            return Err(damaged(&version, "it does not name the format of fjall 3"));
        }
        tree(&directory.join(OPTIONS_TREE), depth)?;
    }
    let data = directory.join(DATA_TREE);
    tree(&data, depth)?;
    // A copy of a store without tables may lack their directory. Opening it creates one.
    let mut directories = [data.join(TABLES), data].into_iter().filter(|path| !matches!(path.try_exists(), Ok(false)));
    directories.try_for_each(|path| io_errors::check_writable(&path).map_err(failed_at(&path)))
}

/// Verifies the list and the tables of one tree.
pub(super) fn tree(directory: &Path, depth: Verify) -> Result<(), StoreError> {
    let whole_bytes_max = match depth {
        Verify::Needed => 0,
        Verify::Files => SMALL_TABLE_BYTES,
        Verify::Everything => u64::MAX,
    };
    for table in Manifest::read(directory)?.tables() {
        let path = layout::table_path(directory, table.id);
        let is_intact = || {
            let file = File::open(&path)?;
            let bytes = file.metadata()?.len();
            if bytes <= whole_bytes_max { Ok(checksum(file)? == table.checksum) } else { has_contents(&file, bytes) }
        };
        if !is_intact().map_err(failed_at(&path))? {
            return Err(damaged(&path, "its checksum does not match"));
        }
    }
    Ok(())
}

fn checksum(mut file: File) -> io::Result<u128> {
    let (mut checksum, mut buffer) = (Xxh3::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(checksum.digest128()),
            read => checksum.update(&buffer[..read]),
        }
    }
}

/// Returns whether a table's table of contents is intact. lsm-tree allocates memory for its lines
/// before it verifies their number, so one flipped bit could end the process.
fn has_contents(file: &File, file_bytes: u64) -> io::Result<bool> {
    let Some(end) = file_bytes.checked_sub(TRAILER_BYTES as u64) else { return Ok(false) };
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, end)?;
    let Some(mut fields) = trailer.strip_prefix(b"SFA!\x01\0") else { return Ok(false) };
    let (checksum, position) = (fields.get_u128_le(), fields.get_u64_le());
    let Some(bytes) = end.checked_sub(position).filter(|bytes| *bytes <= CONTENTS_BYTES_MAX) else { return Ok(false) };
    let mut contents = vec![0; bytes as usize];
    file.read_exact_at(&mut contents, position)?;
    Ok(xxh3_128(&contents) == checksum)
}
