//! Recognizes the files of Redis and etcd by their content.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;

use super::SourceArgs;
use crate::Failure;

const START_BYTES: u64 = 32;
/// Where the database is, from each directory that a user may call etcd's.
const DATABASES_OF_ETCD: [&str; 3] = ["member/snap/db", "snap/db", "db"];

/// An unpacked file, at its start.
pub(super) enum BinaryFile {
    Rdb(File),
    /// With its path.
    Etcd(File, PathBuf),
}

/// Returns None for any other source. A pipe is not read.
pub(super) fn open(args: &SourceArgs) -> Result<Option<BinaryFile>, Failure> {
    let named = if args.file.as_os_str() == "-" { Path::new("/dev/stdin") } else { &args.file };
    let within = DATABASES_OF_ETCD.iter().map(|path| named.join(path));
    let Some(path) = within.chain([named.to_owned()]).find(|path| path.is_file()) else { return Ok(None) };
    let Ok(file) = File::open(&path) else { return Ok(None) };
    let unreadable = |error: io::Error| {
        Failure::usage(&format!("cannot read {}", args.file.display()), &error.to_string(), "another copy of the file")
    };
    let mut start = start_of(&file);
    let is_gzip = start.starts_with(b"\x1f\x8b");
    if is_gzip {
        (&file).rewind().map_err(unreadable)?;
        start = start_of(MultiGzDecoder::new(&file));
    }
    // A table can begin with such a key.
    let is_rdb = drey_rdb::begins_file(&start) && args.typed_options("").is_empty();
    if !is_rdb && !drey_etcd_files::begins_database(&start) {
        return Ok(None);
    }
    let file = unpack(file, is_gzip).map_err(unreadable)?;
    Ok(Some(if is_rdb { BinaryFile::Rdb(file) } else { BinaryFile::Etcd(file, path) }))
}

/// After an error, the reader of text files explains it.
fn start_of(file: impl Read) -> Vec<u8> {
    let mut start = Vec::new();
    drop(file.take(START_BYTES).read_to_end(&mut start));
    start
}

fn unpack(mut file: File, is_gzip: bool) -> io::Result<File> {
    if is_gzip {
        let mut unpacked = tempfile::tempfile()?;
        file.rewind()?;
        io::copy(&mut MultiGzDecoder::new(file), &mut unpacked)?;
        file = unpacked;
    }
    file.rewind().map(|()| file)
}
