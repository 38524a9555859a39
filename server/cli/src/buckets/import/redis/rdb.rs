//! The rows of an RDB file, or of the copy that a replica gets, one database after the other.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::Path;

use bytes::Bytes;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
use drey_node::runtime;
use drey_rdb::{Content, Error, FileReader, KeyRecord, Record};
use drey_rows::{Notes, Row};
use drey_service::collections::{Element, Kind, Part};

use super::collection::{PART_BYTES, Splitter};
use super::scan::{BAD_NAME, CUT_TIME, LONG_STRINGS, TOO_LARGE};
use crate::buckets::import::{Losses, Source};
use crate::{Exit, Failure};

const BUFFER_BYTES: usize = 256 << 10;
const LIBRARIES_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// The length of the random text around a copy whose size is not known in advance.
pub(super) const END_MARK_BYTES: usize = 40;

pub(super) struct RdbRows<R> {
    reader: FileReader<R>,
    /// The file or the server.
    name: String,
    is_file: bool,
    database: Option<u32>,
    /// The first record of the next database.
    held: Option<(KeyRecord, Content)>,
    current: Current,
    rows: VecDeque<Row>,
    pub libraries: Vec<Bytes>,
    notes: Notes,
    losses: Losses,
}

/// What happens to the next record.
enum Current {
    Begins,
    Continues(Splitter),
    IsSkipped,
}

fn explain(name: &str, is_file: bool, error: &Error) -> Failure {
    let what = format!("cannot read {name}");
    match error {
        Error::Io(_) | Error::Cut if !is_file => {
            Failure::new(Exit::Unavailable, what, error.to_string(), "the same command again")
        }
        Error::Unknown(_) => {
            Failure::usage(&what, &error.to_string(), "drey import redis://HOST, which asks a running server")
        }
        _ => Failure::usage(&what, &error.to_string(), "redis-check-rdb FILE, or another copy of the file"),
    }
}

impl<'a> RdbRows<BufReader<&'a File>> {
    pub(super) fn of_file(mut file: &'a File, path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        file.rewind().map_err(|error| explain(&name, true, &error.into()))?;
        RdbRows::open(BufReader::with_capacity(BUFFER_BYTES, file), name, true)
    }
}

impl<R: BufRead> RdbRows<R> {
    pub(super) fn open(input: R, name: String, is_file: bool) -> Result<RdbRows<R>, Failure> {
        let mut reader = FileReader::open(input).map_err(|error| explain(&name, is_file, &error))?;
        reader.keeps_expired = !is_file;
        Ok(RdbRows {
            reader,
            name,
            is_file,
            database: None,
            held: None,
            current: Current::Begins,
            rows: VecDeque::new(),
            libraries: Vec::new(),
            notes: Notes::default(),
            losses: Losses::default(),
        })
    }

    pub(super) fn is_base_of_log(&self) -> bool {
        self.reader.is_base_of_log
    }

    pub(super) fn selected_database(&self) -> u32 {
        self.reader.selected_database
    }

    /// Returns whether the file ends after its checksum. `redis-cli --rdb -` leaves the mark of the transfer there.
    fn is_at_end(&mut self) -> Result<bool, Error> {
        let mut rest = Vec::new();
        self.reader.reader().take(END_MARK_BYTES as u64 + 1).read_to_end(&mut rest)?;
        Ok(rest.is_empty() || (rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit)))
    }

    /// Begins the next database with keys, once all rows of the last one are read.
    pub(super) fn next_database(&mut self) -> Result<Option<u32>, Failure> {
        self.held = self.next_key()?;
        self.database = self.held.as_ref().map(|(key, _)| u32::try_from(key.database).unwrap_or(u32::MAX));
        (self.notes, self.losses) = (Notes::default(), Losses::default());
        Ok(self.database)
    }

    fn next_key(&mut self) -> Result<Option<(KeyRecord, Content)>, Failure> {
        match self.held.take() {
            None => self.read_key().map_err(|error| explain(&self.name, self.is_file, &error)),
            held => Ok(held),
        }
    }

    fn read_key(&mut self) -> Result<Option<(KeyRecord, Content)>, Error> {
        loop {
            match self.reader.next_record(runtime::now().wall_ms)? {
                Some(Record::Key(key, content)) => return Ok(Some((key, content))),
                Some(Record::Library(code)) => self.libraries.push(code),
                None if self.is_file && !self.is_at_end()? => {
                    return Err(Error::Unknown(
                        "the commands that follow the keys, as in an append-only file".to_owned(),
                    ));
                }
                None => return Ok(None),
            }
            if self.libraries.iter().map(|code| code.len() + 1_024).sum::<usize>() > LIBRARIES_BYTES_MAX {
                return Err(Error::TooLarge);
            }
        }
    }

    fn add(&mut self, KeyRecord { name, expires_ms, .. }: KeyRecord, content: Content) {
        let left_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub_unsigned(runtime::now().wall_ms));
        let ttl_ms = left_ms.map(|left_ms| left_ms.clamp(1, TTL_MS_MAX as i64) as u64);
        let more = matches!(content, Content::Elements { more: true, .. });
        let next = if more { Current::IsSkipped } else { Current::Begins };
        match (std::mem::replace(&mut self.current, next), content) {
            (Current::IsSkipped, _) => {}
            (Current::Continues(splitter), Content::Elements { elements, .. }) => {
                self.add_elements(splitter, elements, more, ttl_ms)
            }
            // A replica keeps them, because the commands that follow its copy may renew them.
            _ if self.is_file && left_ms.is_some_and(|left_ms| left_ms <= 0) => {
                self.notes.count("skipped keys that have expired", 1)
            }
            (_, content) => match Key::new(name.clone()) {
                Ok(key) => self.begin(key, content, ttl_ms),
                Err(_) => self.losses.add(&name, BAD_NAME),
            },
        }
    }

    fn begin(&mut self, key: Key, content: Content, ttl_ms: Option<u64>) {
        if ttl_ms == Some(TTL_MS_MAX) {
            self.notes.count(CUT_TIME, 1);
        }
        match content {
            Content::String(value) if value.len() > VALUE_BYTES_MAX => {
                self.notes.count(LONG_STRINGS, 1);
                let chunk = |at: usize| vec![at.to_string().into(), value.slice(at..value.len().min(at + PART_BYTES))];
                let chunks = (0..value.len()).step_by(PART_BYTES).map(chunk).collect();
                self.add_elements(Splitter::new(key, Kind::Bitmap), chunks, false, ttl_ms);
            }
            Content::String(value) => {
                self.rows.push_back(Row { key: key.as_bytes().clone(), value, ttl_ms, part: None })
            }
            Content::Elements { kind, elements, more } => {
                self.add_elements(Splitter::new(key, kind), elements, more, ttl_ms)
            }
            Content::Foreign(name) => self.losses.add(key.as_bytes(), &format!("it has {name}")),
        }
    }

    fn add_elements(&mut self, mut splitter: Splitter, elements: Vec<Element>, more: bool, ttl_ms: Option<u64>) {
        let key = splitter.key.as_bytes().clone();
        let row = |part: Part| Row { key: key.clone(), value: Bytes::new(), ttl_ms, part: Some(Box::new(part)) };
        let parts = splitter.parts(elements, more);
        if parts.iter().any(|part| part.check().is_err()) {
            self.losses.add(&key, TOO_LARGE);
            self.rows.extend(splitter.abandon(&parts).map(row));
            return;
        }
        self.rows.extend(parts.into_iter().map(row));
        if more {
            self.current = Current::Continues(splitter);
        }
    }
}

impl<R: BufRead> Source for RdbRows<R> {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        while self.rows.is_empty() {
            match self.next_key()? {
                Some((key, content)) if self.database == Some(u32::try_from(key.database).unwrap_or(u32::MAX)) => {
                    self.add(key, content)
                }
                other => {
                    self.held = other;
                    break;
                }
            }
        }
        Ok(self.rows.pop_front())
    }

    fn describe(&self) -> (String, &Notes) {
        (format!("RDB, version {}, database {}", self.reader.version(), self.database.unwrap_or_default()), &self.notes)
    }

    fn take_losses(&mut self) -> Losses {
        std::mem::take(&mut self.losses)
    }
}
