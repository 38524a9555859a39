//! A running Redis or Valkey as the source of an import. It only gets commands that read.
//!
//! Each step of `SCAN` first asks for the types and sizes of its keys, so that it fetches a bounded
//! amount at once. Small collections are read side by side, in shared pipelines.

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
use super::link::{Link, Server};
use crate::Failure;
use crate::buckets::import::{Losses, Source};

const KEYS_PER_STEP: usize = 500;
/// About the most bytes of values that are requested at once.
const FETCHED_BYTES_MAX: usize = 4 << 20;
/// The size that is assumed for a collection if the server does not tell it.
const UNKNOWN_BYTES: usize = 16 << 10;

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
    collections: VecDeque<(Reading, usize)>,
    /// The collections in progress, each with the rows that it holds back: those of one key must be adjacent.
    readings: Vec<(Reading, Vec<FetchedRow>)>,
    rows: VecDeque<FetchedRow>,
    /// False for a Redis before 7.4.
    may_expire_fields: bool,
    notes: Notes,
    losses: Losses,
}

/// A row, and the moment from which its time to live counts.
type FetchedRow = (Row, Instant);

impl Scanner {
    /// Reads all keys of a database from these servers, of which there is at least one.
    pub(super) fn new(servers: &[Server], database: u32) -> Result<Scanner, Failure> {
        let without_keys = Scanner::of_keys(servers[0].connect_to(database)?, database, Vec::new());
        Ok(Scanner { next_servers: servers[1..].to_vec(), cursor: Some("0".into()), ..without_keys })
    }

    /// Reads some keys of the database that a link has selected.
    pub(super) fn of_keys(link: Link, database: u32, chosen: Vec<Bytes>) -> Scanner {
        Scanner {
            link,
            next_servers: Vec::new(),
            database,
            chosen,
            cursor: None,
            keys: VecDeque::new(),
            collections: VecDeque::new(),
            readings: Vec::new(),
            rows: VecDeque::new(),
            may_expire_fields: true,
            notes: Notes::default(),
            losses: Losses::default(),
        }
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
            keys.push(key.into());
        }
        self.inspect(keys)
    }

    /// Asks for the types and sizes of keys.
    fn inspect(&mut self, names: Vec<Bytes>) -> Result<(), Failure> {
        let types = self.link.ask_all(names.iter().map(|name| vec!["TYPE".into(), name.clone()]))?;
        let mut keys = Vec::<(Key, Option<Kind>)>::new();
        for (name, reply) in names.into_iter().zip(types) {
            let SimpleString(kind) = self.link.check(reply)? else { return Err(self.link.server.unexpected()) };
            match (&*String::from_utf8_lossy(&kind), Key::new(name.clone())) {
                ("none", _) => self.notes.count(GONE, 1),
                (_, Err(_)) => self.losses.add(&name, BAD_NAME),
                ("string", Ok(key)) => keys.push((key, None)),
                (kind, Ok(key)) => match kind.parse() {
                    Ok(kind) => keys.push((key, Some(kind))),
                    Err(_) => self.losses.add(&name, &format!("it has the type {}", printable(kind, 32))),
                },
            }
        }
        let sizes = self.link.ask_all(keys.iter().map(|(key, kind)| match kind {
            None => vec!["STRLEN".into(), key.as_bytes().clone()],
            Some(_) => vec!["MEMORY".into(), "USAGE".into(), key.as_bytes().clone()],
        }))?;
        for ((key, kind), size) in keys.into_iter().zip(sizes) {
            match (kind, size) {
                (Some(kind), Integer(size)) => self.collections.push_back((Reading::new(key, kind), size as usize)),
                (Some(kind), _) => self.collections.push_back((Reading::new(key, kind), UNKNOWN_BYTES)),
                (None, Integer(size)) if size as usize > VALUE_BYTES_MAX => {
                    self.notes.count(LONG_STRINGS, 1);
                    self.collections.push_back((Reading::new(key, Kind::Bitmap), size as usize));
                }
                (None, Integer(size)) => self.keys.push_back((key.as_bytes().clone(), size as usize)),
                (None, other) => self.link.check(other).map(|_| self.notes.count(GONE, 1))?,
            }
        }
        Ok(())
    }

    /// Sends a command for each key, and returns its reply with the key's time to live.
    fn ask_with_ttls(&mut self, commands: Vec<(Vec<Bytes>, Bytes)>) -> Result<Vec<[OwnedFrame; 2]>, Failure> {
        let commands = commands.into_iter().flat_map(|(command, key)| [command, vec!["PTTL".into(), key]]);
        let mut replies = self.link.ask_all(commands)?.into_iter();
        let pairs = std::iter::from_fn(|| replies.next().zip(replies.next()));
        pairs.map(|(reply, ttl)| Ok([self.link.check(reply)?, self.link.check(ttl)?])).collect()
    }

    fn fetch(&mut self) -> Result<(), Failure> {
        let keys = take_bounded(&mut self.keys);
        let commands = keys.iter().map(|key| (vec!["GET".into(), key.clone()], key.clone())).collect();
        for (key, replies) in keys.into_iter().zip(self.ask_with_ttls(commands)?) {
            match replies {
                [BulkString(value), _] if value.len() > VALUE_BYTES_MAX => self.losses.add(&key, TOO_LARGE),
                [BulkString(value), Integer(ttl_ms @ (-1 | 1..))] => {
                    let row = self.row(key, value.into(), ttl_ms, None);
                    self.rows.push_back(row);
                }
                _ => self.notes.count(GONE, 1),
            }
        }
        Ok(())
    }

    /// Takes the next step of the collections in progress. The first one holds no rows back, and goes on alone if the
    /// others hold too much.
    fn fetch_elements(&mut self) -> Result<(), Failure> {
        let held = self.readings.iter().flat_map(|(_, rows)| rows).filter_map(|(row, _)| row.part.as_ref());
        let count = if held.map(|part| part.size()).sum::<usize>() > FETCHED_BYTES_MAX { 1 } else { usize::MAX };
        let mut readings = std::mem::take(&mut self.readings);
        let mut active: Vec<_> = readings.iter_mut().take(count).filter(|(reading, _)| !reading.is_done()).collect();
        let commands = active.iter().filter_map(|(reading, _)| Some((reading.command()?, reading.name()))).collect();
        let replies = self.ask_with_ttls(commands)?;
        let mut steps: Vec<_> =
            active.iter_mut().zip(&replies).map(|((reading, _), [reply, _])| reading.take(reply)).collect();
        let hashes = active.iter().zip(&mut steps).filter(|((reading, _), _)| reading.splitter.kind == Kind::Hash);
        self.add_times_to_live(
            hashes.filter_map(|((reading, _), step)| Some((reading.name(), step.as_mut()?))).collect(),
        )?;
        for (((reading, rows), elements), [_, ttl]) in active.into_iter().zip(steps).zip(replies) {
            rows.extend(self.rows_of_step(reading, elements, &ttl));
        }
        let done = readings.iter().take_while(|(reading, _)| reading.is_done()).count();
        self.rows.extend(readings.iter_mut().take(done + 1).flat_map(|(_, rows)| std::mem::take(rows)));
        self.readings = readings.split_off(done);
        Ok(())
    }

    fn rows_of_step(
        &mut self,
        reading: &mut Reading,
        elements: Option<Vec<Element>>,
        ttl: &OwnedFrame,
    ) -> Vec<FetchedRow> {
        let key = reading.name();
        let parts = elements.map(|elements| reading.parts(elements));
        match (&parts, ttl) {
            (Some(parts), _) if parts.iter().any(|part| part.check().is_err()) => self.losses.add(&key, TOO_LARGE),
            (Some(_), &Integer(ttl_ms @ (-1 | 1..))) => {
                let row = |part| self.row(key.clone(), Bytes::new(), ttl_ms, Some(part));
                return parts.into_iter().flatten().map(row).collect();
            }
            _ => self.notes.count(GONE, 1),
        }
        let empty = reading.abandon(&parts.unwrap_or_default());
        Vec::from_iter(empty.map(|empty| self.row(key, Bytes::new(), -1, Some(empty))))
    }

    /// Completes the fields of hashes that expire. One that has expired meanwhile gets a last millisecond.
    fn add_times_to_live(&mut self, mut hashes: Vec<(Bytes, &mut Vec<Element>)>) -> Result<(), Failure> {
        hashes.retain(|(_, fields)| self.may_expire_fields && !fields.is_empty());
        let replies = self.link.ask_all(hashes.iter().map(|(key, fields)| {
            let start = ["HPTTL".into(), key.clone(), "FIELDS".into(), fields.len().to_string().into()];
            start.into_iter().chain(fields.iter().map(|field| field[0].clone())).collect()
        }))?;
        for ((key, fields), reply) in hashes.into_iter().zip(replies) {
            match reply {
                Array(times) => {
                    for (field, time) in fields.iter_mut().zip(times) {
                        if let Integer(ttl_ms @ (-2 | 0..)) = time {
                            field.push(ttl_ms.clamp(1, TTL_MS_MAX as i64).to_string().into());
                        }
                    }
                }
                OwnedFrame::Error(error) if error.starts_with("ERR unknown command") => self.may_expire_fields = false,
                OwnedFrame::Error(error) if error.starts_with("NOPERM") || error.starts_with("ERR") => {
                    self.losses.add(&key, "its fields lack their times to live, because HPTTL has failed");
                }
                other => self.link.check(other).map(drop)?,
            }
        }
        Ok(())
    }

    fn row(&mut self, key: Bytes, value: Bytes, ttl_ms: i64, part: Option<Part>) -> FetchedRow {
        let ttl_ms = u64::try_from(ttl_ms).ok();
        if ttl_ms > Some(TTL_MS_MAX) {
            self.notes.count(CUT_TIME, 1);
        }
        (Row { key, value, ttl_ms: ttl_ms.min(Some(TTL_MS_MAX)), part: part.map(Box::new) }, Instant::now())
    }
}

/// Takes the next items that may be fetched together, by their sizes.
fn take_bounded<T>(items: &mut VecDeque<(T, usize)>) -> Vec<T> {
    let mut taken = Vec::new();
    let mut room = FETCHED_BYTES_MAX;
    while let Some((item, size)) = items.pop_front_if(|(_, size)| taken.is_empty() || *size <= room) {
        taken.push(item);
        room = room.saturating_sub(size);
    }
    taken
}

impl Source for Scanner {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        loop {
            if let Some((row, fetched_at)) = self.rows.pop_front() {
                let waited_ms = fetched_at.elapsed().as_millis() as u64;
                return Ok(Some(Row {
                    ttl_ms: row.ttl_ms.map(|ttl_ms| ttl_ms.saturating_sub(waited_ms).max(1)),
                    ..row
                }));
            }
            if !self.keys.is_empty() {
                self.fetch()?;
            } else if !self.readings.is_empty() {
                self.fetch_elements()?;
            } else if !self.collections.is_empty() {
                self.readings =
                    take_bounded(&mut self.collections).into_iter().map(|reading| (reading, Vec::new())).collect();
            } else if let Some(cursor) = self.cursor.take() {
                self.scan(cursor)?;
            } else if !self.chosen.is_empty() {
                let keys = self.chosen.split_off(self.chosen.len().saturating_sub(KEYS_PER_STEP));
                self.inspect(keys)?;
            } else if let Some(server) = self.next_servers.pop() {
                self.link = server.connect_to(self.database)?;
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
