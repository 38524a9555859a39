//! Reads a file, or the copy that a primary sends to its replica.
//!
//! ```text
//! "REDIS" and 4 digits, or "VALKEY" and 3 | records | 0xff | CRC-64 of all before, or 0
//! ```

use std::io::Read;

use bytes::Bytes;

use crate::format::*;
use crate::input::{Input, Room};
use crate::value_reader::{self, CollectionReader, Value, parse};
use crate::{Content, Error, Result};

/// The memory for one record: Redis's largest string, also in its compressed form.
const RECORD_BYTES_MAX: usize = 1 << 30;
const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;

/// A record of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A key. A collection can have several records, one after the other.
    Key(KeyRecord, Content),
    /// The code of a library of functions.
    Library(Bytes),
}

/// What a file says about a key besides its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRecord {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Bytes,
    /// The Unix time at which it expires.
    pub expires_ms: Option<i64>,
}

/// A file that is being read. It reads no byte after the file's end.
pub struct FileReader<R> {
    input: Input<R>,
    version: u16,
    database: u64,
    collection: Option<(KeyRecord, CollectionReader)>,
    has_ended: bool,
    /// Whether the later writes are in the other files of an append-only log.
    pub is_base_of_log: bool,
    /// The database of the commands that follow a replica's copy.
    pub selected_database: u32,
    /// Whether expired fields get a last millisecond instead of being skipped.
    pub keeps_expired: bool,
}

/// Returns whether a file with this start is meant to be one of this format.
pub fn begins_file(start: &[u8]) -> bool {
    version_digits(start).is_some()
}

fn version_digits(start: &[u8]) -> Option<&[u8]> {
    let magic = start.get(..9)?;
    magic
        .strip_prefix(b"REDIS")
        .or(magic.strip_prefix(b"VALKEY"))
        .filter(|digits| digits.iter().all(u8::is_ascii_digit))
}

impl<R: Read> FileReader<R> {
    /// Reads the version.
    pub fn open(reader: R) -> Result<FileReader<R>> {
        let mut input = Input::new(reader, Room(RECORD_BYTES_MAX));
        let magic: [u8; 9] = input.array()?;
        let version = check_version(parse(version_digits(&magic).ok_or(Error::Damaged("it is no RDB file"))?)?)?;
        Ok(FileReader {
            input,
            version,
            database: 0,
            collection: None,
            has_ended: false,
            is_base_of_log: false,
            selected_database: 0,
            keeps_expired: false,
        })
    }

    /// Returns the version of the format.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Returns the input.
    pub fn reader(&mut self) -> &mut R {
        &mut self.input.reader
    }

    /// Reads the next record at this Unix time. None after the checksum.
    pub fn next_record(&mut self, now_ms: u64) -> Result<Option<Record>> {
        let mut expires_ms = None;
        while !self.has_ended {
            let input = &mut self.input;
            input.room = Room(RECORD_BYTES_MAX);
            if let Some((key, mut collection)) = self.collection.take() {
                collection.keeps_expired = self.keeps_expired;
                let part = collection.next_part(input, now_ms)?;
                self.collection = (!collection.is_done()).then(|| (key.clone(), collection));
                return Ok(Some(Record::Key(key, part)));
            }
            match input.byte()? {
                END => self.check_end()?,
                DATABASE => self.database = input.length()?,
                EXPIRY_MS => expires_ms = Some(input.time_ms()?),
                EXPIRY_S => expires_ms = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1_000),
                IDLE_TIME => input.skip_lengths(1)?,
                DATABASE_SIZES => input.skip_lengths(2)?,
                SLOT_SIZES => input.skip_lengths(3)?,
                FREQUENCY => input.byte().map(drop)?,
                MODULE_STATE => value_reader::skip_module(input)?,
                LIBRARY => return Ok(Some(Record::Library(input.string()?))),
                PROPERTY => {
                    let (name, value) = (input.string()?, input.string()?);
                    self.is_base_of_log |= name == "aof-base" && value == "1";
                    if name == "repl-stream-db" {
                        self.selected_database = value_reader::parse(&value).unwrap_or(0);
                    }
                }
                code @ OPCODE_MIN.. => {
                    return Err(Error::Unknown(format!("records of type {code} in version {} of RDB", self.version)));
                }
                form => {
                    let key = KeyRecord { database: self.database, name: input.string()?, expires_ms };
                    match value_reader::open(input, form, self.version)? {
                        Value::Whole(content) => return Ok(Some(Record::Key(key, content))),
                        Value::Collection(collection) => self.collection = Some((key, collection)),
                    }
                }
            }
        }
        Ok(None)
    }

    fn check_end(&mut self) -> Result<()> {
        self.has_ended = true;
        let expected = self.input.checksum.clone().finalize();
        if self.version < FIRST_VERSION_WITH_CHECKSUM
            || [0, expected].contains(&u64::from_le_bytes(self.input.array()?))
        {
            return Ok(());
        }
        Err(Error::Damaged("its checksum is wrong"))
    }
}
