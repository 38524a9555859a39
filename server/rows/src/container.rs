//! Looks at the first bytes of a file: unpacks gzip, and refuses files that need another program.

use std::io::{self, Cursor, Read};

use flate2::read::MultiGzDecoder;

use crate::Error;

const START_BYTES: u64 = 512;
/// A browser may compress a download that is compressed already.
const GZIP_LAYERS_MAX: usize = 2;

/// The command line reads these itself, twice.
const AS_FILE: &str = "the same command without options about the format; or unpack it first";
const UNPACK: &str = "unpack it, and import the file in it";

/// The offset and the bytes that mark a kind of file, its name, and how to go on.
const OTHER_FILES: &[(usize, &[u8], &str, &str)] = &[
    (0, b"REDIS00", "an RDB file of Redis", AS_FILE),
    (0, b"VALKEY0", "an RDB file of Valkey", AS_FILE),
    (0, b"*2\r\n$6\r\nSELECT", "an append-only file of Redis", "start Redis on it, then drey import redis://HOST"),
    (0, drey_core::archive::MAGIC, "a backup of drey", "drey backup restore FILE"),
    (0, b"PK\x03\x04", "a workbook (.xlsx, .ods) or a zip archive", "save the sheet as CSV, or unpack the archive"),
    (0, b"\xd0\xcf\x11\xe0", "a workbook of Excel (.xls)", "save the sheet as CSV"),
    (0, b"SQLite format 3\0", "a database of SQLite", "sqlite3 -csv -header FILE 'SELECT … AS key, … AS value FROM …'"),
    (16, b"\xed\xda\x0c\xed", "a snapshot of etcd", AS_FILE),
    (0, b"meta.json\0", "a snapshot of Consul", "restore it, and import the output of consul kv export"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -dc FILE | drey import -"),
    (0, b"\xfd7zXZ\0", "compressed with xz", "xz -dc FILE | drey import -"),
    (4, b"1AY&SY", "compressed with bzip2", "bzip2 -dc FILE | drey import -"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -dc FILE | drey import -"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive", UNPACK),
    (256, b"\0ustar", "a tar archive", UNPACK),
    (0, b"\x1f\x8b", "compressed with gzip many times", UNPACK),
];

/// Returns the content of a file, and whether it was compressed.
pub(crate) fn open<'a>(mut input: Box<dyn Read + 'a>) -> Result<(Box<dyn Read + 'a>, bool), Error> {
    let mut layers = 0;
    loop {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start).map_err(|error| Error::of_input(1, &error))?;
        if start.starts_with(b"\x1f\x8b") && layers < GZIP_LAYERS_MAX {
            input = Box::new(Gzip(MultiGzDecoder::new(Cursor::new(start).chain(input))));
            layers += 1;
            continue;
        }
        let has = |at: usize, mark: &[u8]| start.get(at..).is_some_and(|rest| rest.starts_with(mark));
        // The keys and values of an export can have any of the marks.
        let is_export = has(0, b"key,") || has(0, b"{\"");
        return match OTHER_FILES.iter().find(|(at, mark, ..)| has(*at, mark) && !is_export) {
            Some((.., name, advice)) => Err(Error::new(None, format!("it is {name}")).advise(*advice)),
            None => Ok((Box::new(Cursor::new(start).chain(input)), layers > 0)),
        };
    }
}

/// Names gzip in its errors.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.raw_os_error() {
            Some(_) => error,
            None => io::Error::new(error.kind(), "its gzip data is damaged or cut off"),
        })
    }
}
