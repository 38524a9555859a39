//! Recognizes the files of Redis and etcd by their content: also in a pipe, in gzip, and alone in a zip archive.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use zip::ZipArchive;

use super::SourceArgs;
use crate::Failure;
use crate::output::shell_word;

const START_BYTES: u64 = 32;
/// So much of a pipe with gzip is sure to have the start of its content.
const GZIP_START_BYTES: u64 = 128 << 10;
const GZIP: &[u8] = b"\x1f\x8b";
const ZIP: &[u8] = b"PK\x03\x04";
/// Where the database is, from each directory that a user may call etcd's.
const DATABASES_OF_ETCD: [&str; 3] = ["member/snap/db", "snap/db", "db"];

/// What a source is. A binary file is unpacked, and at its start.
pub(super) enum Recognized {
    Rdb(File),
    /// With its path.
    Etcd(File, PathBuf),
    /// The reader of text files takes all else, and explains its errors.
    Text(Option<Pipe>),
}

/// A pipe, and the bytes that were taken from it.
pub(super) struct Pipe {
    pub start: Vec<u8>,
    pub rest: File,
}

/// `-` is stdin.
pub(super) fn open_file(path: &Path) -> io::Result<File> {
    if path.as_os_str() == "-" { io::stdin().as_fd().try_clone_to_owned().map(File::from) } else { File::open(path) }
}

pub(super) fn open(args: &SourceArgs) -> Result<Recognized, Failure> {
    let what = format!("cannot read {}", args.file.display());
    if let Some(command) = command_for_append_only_files(&args.file) {
        let why = "these are append-only files, which only Redis can replay: import from the server that uses them, \
                   or start one if none does";
        return Err(Failure::usage(&what, why, &command));
    }
    let mut within = DATABASES_OF_ETCD.iter().map(|path| args.file.join(path));
    let path = within.find(|path| path.is_file()).unwrap_or_else(|| args.file.clone());
    let Ok(file) = open_file(&path) else { return Ok(Recognized::Text(None)) };
    recognize(args, file, path).map_err(|error| Failure::usage(&what, &error.to_string(), "another copy of the file"))
}

fn recognize(args: &SourceArgs, mut file: File, path: PathBuf) -> io::Result<Recognized> {
    // A table can begin with such a key.
    let is_rdb = |start: &[u8]| drey_rdb::begins_file(start) && args.typed_options("").is_empty();
    let is_binary = |start: &[u8]| is_rdb(start) || drey_etcd_files::begins_database(start);
    let position = file.metadata()?.is_file().then(|| file.stream_position()).transpose()?;
    let mut taken = start_of(&file);
    let is_gzip = taken.starts_with(GZIP);
    if is_gzip {
        (&file).take(GZIP_START_BYTES).read_to_end(&mut taken)?;
    }
    let start = if is_gzip { start_of(MultiGzDecoder::new(&taken[..])) } else { taken.clone() };
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    if start.is_empty() && path.is_file() && name.split('.').skip(1).any(|part| matches!(part, "rdb" | "db" | "zip")) {
        return Err(io::Error::other("it is empty, so the command that was to write it has probably failed"));
    }
    if is_binary(&start) || start.starts_with(ZIP) {
        let whole = taken.as_slice().chain(&file);
        let mut unpacked = match position {
            _ if is_gzip => Some(to_file(MultiGzDecoder::new(whole))?),
            Some(0) => Some(file.try_clone()?),
            _ => Some(to_file(whole)?),
        };
        if start.starts_with(ZIP) {
            unpacked = match unpacked.map(ZipArchive::new) {
                Some(Ok(archive)) => unzip(archive, is_binary)?,
                _ if name.ends_with(".zip") => return Err(io::Error::other("this zip archive is damaged or cut off")),
                _ => None,
            };
        }
        if let Some(mut unpacked) = unpacked {
            unpacked.rewind()?;
            let is_rdb = is_rdb(&start_of(&unpacked));
            unpacked.rewind()?;
            return Ok(if is_rdb { Recognized::Rdb(unpacked) } else { Recognized::Etcd(unpacked, path) });
        }
    }
    match position {
        Some(position) => file.seek(io::SeekFrom::Start(position)).map(|_| Recognized::Text(None)),
        None => Ok(Recognized::Text(Some(Pipe { start: taken, rest: file }))),
    }
}

/// After an error, the reader of text files explains it.
fn start_of(file: impl Read) -> Vec<u8> {
    let mut start = Vec::new();
    drop(file.take(START_BYTES).read_to_end(&mut start));
    start
}

fn to_file(mut content: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut content, &mut file).map(|_| file)
}

/// Returns the only file of an archive, if it is wanted. A part of a directory would lack the writes in the other files.
fn unzip(mut archive: ZipArchive<File>, is_wanted: impl Fn(&[u8]) -> bool) -> io::Result<Option<File>> {
    let count = archive.len();
    let is_content = |number: &usize| {
        archive.by_index_raw(*number).is_ok_and(|file| file.is_file() && !file.name_raw().starts_with(b"__MACOSX/"))
    };
    let [number] = (0..count).filter(is_content).collect::<Vec<_>>()[..] else { return Ok(None) };
    if !archive.by_index(number).is_ok_and(|file| is_wanted(&start_of(file))) {
        return Ok(None);
    }
    to_file(archive.by_index(number)?).map(Some)
}

/// Takes Redis's directory, its `appendonlydir`, or the manifest or an incremental file in that.
fn command_for_append_only_files(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let is_part = [".manifest", ".incr.aof"].iter().any(|end| path.to_string_lossy().ends_with(end));
    let directory = if is_part { path.parent()?.to_owned() } else { path };
    let files =
        [directory.join("appendonlydir"), directory].into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let manifest = files.map(|file| file.path()).find(|path| path.extension().is_some_and(|end| end == "manifest"))?;
    let directory = manifest.parent()?;
    let [parent, directory, file] = [directory.parent()?.as_os_str(), directory.file_name()?, manifest.file_stem()?]
        .map(|word| shell_word(word.as_encoded_bytes(), "NAME"));
    Some(format!(
        "redis-server --bind 127.0.0.1 --port 6390 --save '' --appendonly yes --dir {parent} \
         --appenddirname {directory} --appendfilename {file}, then drey import redis://127.0.0.1:6390"
    ))
}
