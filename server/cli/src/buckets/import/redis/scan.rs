//! A running Redis or Valkey as the source of an import. It only gets commands that read.
//!
//! Each step of `SCAN` first asks for the types and sizes of its keys, so that it fetches a bounded
//! amount at once.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
use drey_core::printable::printable;
use drey_rows::{Notes, Row};
use drey_service::collections::{Element, Kind, Part};
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString, Integer, SimpleString};

use super::collection::Reading;
use super::link::{Link, Server, words};
use crate::Failure;
use crate::buckets::import::{Losses, Source};

const KEYS_PER_STEP: usize = 500;
/// About the most bytes of values that are requested at once.
const FETCHED_BYTES_MAX: usize = 4 << 20;

const GONE: &str = "skipped keys that expired or changed their type meanwhile";
pub(super) const BAD_NAME: &str = "its name is empty or too long";
pub(super) const LONG_STRINGS: &str = "strings of more than 16 MiB, which become bitmaps";
pub(super) const CUT_TIME: &str = "keys whose time to live is cut to 100 years";
pub(super) const TOO_LARGE: &str = "it has a value or an element that is too large";

pub(super) struct Scanner {
    link: Link,
    /// The further primaries of a cluster.
    next_servers: Vec<Server>,
    database: u32,
    /// The keys to read instead of all.
    chosen: Vec<Bytes>,
    /// `None` after the last step.
    cursor: Option<Bytes>,
    /// The strings that are still to be fetched, with their sizes.
    keys: VecDeque<(Bytes, usize)>,
    collections: Vec<Reading>,
    rows: VecDeque<Row>,
    /// False for a Redis before 7.4.
    may_expire_fields: bool,
    fetched_at: Instant,
    notes: Notes,
    losses: Losses,
}

fn connect(server: &Server, database: u32) -> Result<Link, Failure> {
    let mut link = server.connect()?;
    if database > 0 {
        link.ask(words(&format!("SELECT {database}")))?;
    }
    Ok(link)
}

impl Scanner {
    /// Reads all keys of a database from these servers, of which there is at least one.
    pub(super) fn new(servers: &[Server], database: u32) -> Result<Scanner, Failure> {
        Ok(Scanner {
            link: connect(&servers[0], database)?,
            next_servers: servers[1..].to_vec(),
            database,
            chosen: Vec::new(),
            cursor: Some("0".into()),
            keys: VecDeque::new(),
            collections: Vec::new(),
            rows: VecDeque::new(),
            may_expire_fields: true,
            fetched_at: Instant::now(),
            notes: Notes::default(),
            losses: Losses::default(),
        })
    }

    pub(super) fn of_keys(server: &Server, database: u32, chosen: Vec<Bytes>) -> Result<Scanner, Failure> {
        Ok(Scanner { chosen, cursor: None, ..Scanner::new(std::slice::from_ref(server), database)? })
    }

    fn scan(&mut self, cursor: Bytes) -> Result<(), Failure> {
        let reply = self.link.ask(vec!["SCAN".into(), cursor, "COUNT".into(), KEYS_PER_STEP.to_string().into()])?;
        let Array(parts) = reply else { return Err(self.link.server.unexpected()) };
        let Ok([BulkString(cursor), Array(found)]) = <[_; 2]>::try_from(parts) else {
            return Err(self.link.server.unexpected());
        };
        self.cursor = (cursor != b"0").then(|| cursor.into());
        let mut keys = Vec::new();
        for key in found {
            let BulkString(key) = key else { return Err(self.link.server.unexpected()) };
            let key = Bytes::from(key);
            match Key::new(key.clone()) {
                Ok(_) => keys.push(key),
                Err(_) => self.losses.add(&key, BAD_NAME),
            }
        }
        self.inspect(keys)
    }

    /// Asks for the types and sizes of keys.
    fn inspect(&mut self, keys: Vec<Bytes>) -> Result<(), Failure> {
        self.send_for_each(&keys, ["TYPE", "STRLEN"])?;
        for key in keys {
            let (SimpleString(kind), size) = (self.link.receive()?, self.link.receive()?) else {
                return Err(self.link.server.unexpected());
            };
            match (&*String::from_utf8_lossy(&kind), size) {
                ("string", Integer(size)) if size as usize > VALUE_BYTES_MAX => {
                    self.notes.count(LONG_STRINGS, 1);
                    self.collections.extend(Key::new(key).map(|key| Reading::new(key, Kind::Bitmap)));
                }
                ("string", Integer(size)) => self.keys.push_back((key, size as usize)),
                ("string" | "none", _) => self.notes.count(GONE, 1),
                (name, _) => match name.parse() {
                    Ok(kind) => self.collections.extend(Key::new(key).map(|key| Reading::new(key, kind))),
                    Err(_) => self.losses.add(&key, &format!("it has the type {}", printable(name, 32))),
                },
            }
        }
        Ok(())
    }

    fn fetch(&mut self) -> Result<(), Failure> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some((key, size)) = self.keys.pop_front_if(|_| bytes < FETCHED_BYTES_MAX) {
            keys.push(key);
            bytes += size;
        }
        self.send_for_each(&keys, ["GET", "PTTL"])?;
        for key in keys {
            match (self.link.receive()?, self.link.receive()?) {
                (BulkString(value), _) if value.len() > VALUE_BYTES_MAX => self.losses.add(&key, TOO_LARGE),
                (BulkString(value), Integer(ttl_ms @ (-1 | 1..))) => self.push(key, value.into(), ttl_ms, None),
                _ => self.notes.count(GONE, 1),
            }
        }
        self.fetched_at = Instant::now();
        Ok(())
    }

    /// Takes the next step of a collection.
    fn fetch_elements(&mut self, mut reading: Reading) -> Result<(), Failure> {
        let (Some(command), key) = (reading.command(), reading.splitter.key.as_bytes().clone()) else { return Ok(()) };
        self.link.send([command, vec!["PTTL".into(), key.clone()]])?;
        let (mut elements, ttl) = (reading.take(&self.link.receive()?), self.link.receive()?);
        if let Some(fields) =
            elements.as_mut().filter(|fields| reading.splitter.kind == Kind::Hash && !fields.is_empty())
        {
            self.add_times_to_live(&key, fields)?;
        }
        let parts = elements.map(|elements| reading.parts(elements));
        self.fetched_at = Instant::now();
        match (&parts, ttl) {
            (Some(parts), _) if parts.iter().any(|part| part.check().is_err()) => self.losses.add(&key, TOO_LARGE),
            (Some(_), Integer(ttl_ms @ (-1 | 1..))) => {
                parts.into_iter().flatten().for_each(|part| self.push(key.clone(), Bytes::new(), ttl_ms, Some(part)));
                self.collections.push(reading);
                return Ok(());
            }
            _ => self.notes.count(GONE, 1),
        }
        reading
            .splitter
            .abandon(&parts.unwrap_or_default())
            .into_iter()
            .for_each(|empty| self.push(key.clone(), Bytes::new(), -1, Some(empty)));
        Ok(())
    }

    /// Completes the fields of a hash that expire. One that has expired meanwhile gets a last millisecond.
    fn add_times_to_live(&mut self, key: &Bytes, fields: &mut [Element]) -> Result<(), Failure> {
        if !self.may_expire_fields {
            return Ok(());
        }
        let start = ["HPTTL".into(), key.clone(), "FIELDS".into(), fields.len().to_string().into()];
        let command: Vec<Bytes> = start.into_iter().chain(fields.iter().map(|field| field[0].clone())).collect();
        self.link.send([command])?;
        match self.link.receive_any()? {
            Array(times) => {
                for (field, time) in fields.iter_mut().zip(times) {
                    if let Integer(ttl_ms @ (-2 | 0..)) = time {
                        field.push(ttl_ms.clamp(1, TTL_MS_MAX as i64).to_string().into());
                    }
                }
            }
            OwnedFrame::Error(error) if error.starts_with("ERR unknown command") => self.may_expire_fields = false,
            _ => self.losses.add(key, "its fields lack their times to live, because HPTTL has failed"),
        }
        Ok(())
    }

    fn push(&mut self, key: Bytes, value: Bytes, ttl_ms: i64, part: Option<Part>) {
        let ttl_ms = u64::try_from(ttl_ms).ok();
        if ttl_ms > Some(TTL_MS_MAX) {
            self.notes.count(CUT_TIME, 1);
        }
        self.rows.push_back(Row { key, value, ttl_ms: ttl_ms.min(Some(TTL_MS_MAX)), part: part.map(Box::new) });
    }

    fn send_for_each(&mut self, keys: &[Bytes], names: [&'static str; 2]) -> Result<(), Failure> {
        let commands = keys.iter().flat_map(|key| names.map(|name| [name.into(), key.clone()]));
        self.link.send(commands)
    }
}

impl Source for Scanner {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        loop {
            if let Some(row) = self.rows.pop_front() {
                let waited_ms = self.fetched_at.elapsed().as_millis() as u64;
                return Ok(Some(Row {
                    ttl_ms: row.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(waited_ms).max(1)),
                    ..row
                }));
            }
            if !self.keys.is_empty() {
                self.fetch()?;
            } else if let Some(reading) = self.collections.pop() {
                self.fetch_elements(reading)?;
            } else if let Some(cursor) = self.cursor.take() {
                self.scan(cursor)?;
            } else if !self.chosen.is_empty() {
                let keys = self.chosen.split_off(self.chosen.len().saturating_sub(KEYS_PER_STEP));
                self.inspect(keys)?;
            } else if let Some(server) = self.next_servers.pop() {
                self.link = connect(&server, self.database)?;
                self.cursor = Some("0".into());
            } else {
                return Ok(None);
            }
        }
    }

    fn describe(&self) -> (String, &Notes) {
        (format!("the keys of Redis at {}, database {}", self.link.server.address, self.database), &self.notes)
    }

    fn take_losses(&mut self) -> Losses {
        std::mem::take(&mut self.losses)
    }
}
