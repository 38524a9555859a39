//! A running Redis or Valkey as the source of an import. It only gets commands that read.
//!
//! Each step of `SCAN` first asks for the types and sizes of its keys, so that it fetches a bounded
//! amount at once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
use drey_core::printable::printable;
use drey_rows::{Notes, Row};
use drey_service::collections::{Element, Kind, Part};
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString, Integer, SimpleString};

use super::losses::Losses;
use super::redis_collection::Reading;
use super::redis_url::{RedisUrl, USAGE};
use super::{ImportArgs, Source};
use crate::resp::Stream;
use crate::{Exit, Failure};

const KEYS_PER_STEP: &str = "500";
/// About the most bytes of values that are requested at once.
const FETCHED_BYTES_MAX: usize = 4 << 20;

const GONE: &str = "skipped keys that expired or changed their type meanwhile";
const TOO_LARGE: &str = "it has a value or an element that is too large";

pub(super) struct Redis {
    url: RedisUrl,
    stream: Stream,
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
    pub losses: Losses,
    /// Those with keys, and the numbers of these. None if the user lacks the permission for `INFO`.
    pub databases: Option<Vec<(u32, u64)>>,
}

impl Redis {
    pub(super) fn connect(url: RedisUrl, args: &ImportArgs, timeout: Duration) -> Result<Redis, Failure> {
        let credentials = url.has_tls.then(|| args.source_credentials()).transpose()?;
        let stream = Stream::connect(&url.address, credentials.as_ref(), timeout).map_err(|error| {
            let why = error.to_string().replace("--tls-ca", "--source-ca");
            let next = "redis-cli -u URL PING, to see whether Redis runs there";
            Failure::new(Exit::Unavailable, format!("cannot connect to Redis at {}", url.address), why, next).or(USAGE)
        })?;
        let (keys, collections, rows, notes) = Default::default();
        let mut redis = Redis {
            url,
            stream,
            cursor: Some("0".into()),
            keys,
            collections,
            rows,
            may_expire_fields: true,
            fetched_at: Instant::now(),
            notes,
            losses: Losses::default(),
            databases: None,
        };
        if !redis.url.login.is_empty() {
            redis.ask([vec!["AUTH".into()], redis.url.login.clone()].concat())?;
        }
        if let Some(database @ 1..) = redis.url.database {
            redis.ask(vec!["SELECT".into(), database.to_string().into()])?;
        }
        redis.read_info()?;
        Ok(redis)
    }

    /// Finds the databases. Refuses a replica that may lack the latest writes.
    fn read_info(&mut self) -> Result<(), Failure> {
        let info = self.stream.ask(&["INFO".into()]).map_err(|error| self.lost(&error))?;
        let BulkString(info) = info else { return Ok(()) };
        let databases = self.databases.insert(Vec::new());
        for line in String::from_utf8_lossy(&info).lines() {
            let database = line.strip_prefix("db").and_then(|line| line.split(',').next()?.split_once(":keys="));
            if let Some((Ok(number), Ok(keys))) = database.map(|(number, keys)| (number.parse(), keys.parse())) {
                databases.push((number, keys));
            } else if line == "cluster_enabled:1" {
                self.notes.add("this is one node of a Redis Cluster: import from each of its primaries");
            } else if line == "master_link_status:down" {
                let what = format!("cannot import from Redis at {}", self.url.address);
                let why = "it is a replica without a link to its primary, so it may lack the latest writes";
                let failure = Failure::new(Exit::Refused, what, why, "the address of the primary");
                return Err(failure.or("REPLICAOF NO ONE there, if the primary is gone"));
            }
        }
        Ok(())
    }

    fn scan(&mut self, cursor: Bytes) -> Result<(), Failure> {
        let reply = self.ask(vec!["SCAN".into(), cursor, "COUNT".into(), KEYS_PER_STEP.into()])?;
        let Array(parts) = reply else { return Err(self.unexpected()) };
        let Ok([BulkString(cursor), Array(found)]) = <[_; 2]>::try_from(parts) else { return Err(self.unexpected()) };
        self.cursor = (cursor != b"0").then(|| cursor.into());
        let mut keys = Vec::new();
        for key in found {
            let BulkString(key) = key else { return Err(self.unexpected()) };
            let key = Bytes::from(key);
            match Key::new(key.clone()) {
                Ok(_) => keys.push(key),
                Err(_) => self.losses.add(&key, "its name is empty or too long"),
            }
        }
        self.send_for_each(&keys, ["TYPE", "STRLEN"])?;
        for key in keys {
            let (SimpleString(kind), size) = (self.receive()?, self.receive()?) else { return Err(self.unexpected()) };
            match (&*String::from_utf8_lossy(&kind), size) {
                ("string", Integer(size)) if size as usize > VALUE_BYTES_MAX => {
                    self.notes.count("strings of more than 16 MiB, which become bitmaps", 1);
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
            match (self.receive()?, self.receive()?) {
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
        let (Some(command), key) = (reading.command(), reading.key.as_bytes().clone()) else { return Ok(()) };
        self.stream.send([command, vec!["PTTL".into(), key.clone()]]).map_err(|error| self.lost(&error))?;
        let (mut elements, ttl) = (reading.take(&self.receive()?), self.receive()?);
        if let Some(fields) = elements.as_mut().filter(|fields| reading.kind == Kind::Hash && !fields.is_empty()) {
            self.add_times_to_live(&key, fields)?;
        }
        let parts = elements.map(|elements| reading.parts(elements));
        self.fetched_at = Instant::now();
        match (parts, ttl) {
            (Some(parts), _) if parts.iter().any(|part| part.check().is_err()) => self.losses.add(&key, TOO_LARGE),
            (Some(parts), Integer(ttl_ms @ (-1 | 1..))) => {
                parts.into_iter().for_each(|part| self.push(key.clone(), Bytes::new(), ttl_ms, Some(part)));
                self.collections.push(reading);
                return Ok(());
            }
            _ => self.notes.count(GONE, 1),
        }
        reading.abandon().into_iter().for_each(|empty| self.push(key.clone(), Bytes::new(), -1, Some(empty)));
        Ok(())
    }

    /// Completes the fields of a hash that expire. One that has expired meanwhile gets a last millisecond.
    fn add_times_to_live(&mut self, key: &Bytes, fields: &mut [Element]) -> Result<(), Failure> {
        if !self.may_expire_fields {
            return Ok(());
        }
        let start = ["HPTTL".into(), key.clone(), "FIELDS".into(), fields.len().to_string().into()];
        let command: Vec<Bytes> = start.into_iter().chain(fields.iter().map(|field| field[0].clone())).collect();
        self.stream.send([command]).map_err(|error| self.lost(&error))?;
        match self.stream.receive().map_err(|error| self.lost(&error))? {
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
            self.notes.count("keys whose time to live is cut to 100 years", 1);
        }
        self.rows.push_back(Row { key, value, ttl_ms: ttl_ms.min(Some(TTL_MS_MAX)), part: part.map(Box::new) });
    }

    fn send_for_each(&mut self, keys: &[Bytes], names: [&'static str; 2]) -> Result<(), Failure> {
        let commands = keys.iter().flat_map(|key| names.map(|name| [name.into(), key.clone()]));
        self.stream.send(commands).map_err(|error| self.lost(&error))
    }

    fn ask(&mut self, command: Vec<Bytes>) -> Result<OwnedFrame, Failure> {
        self.stream.send([command]).map_err(|error| self.lost(&error))?;
        self.receive()
    }

    /// Returns the next reply. Any error ends the import, except that a key is gone or has another type.
    fn receive(&mut self) -> Result<OwnedFrame, Failure> {
        match self.stream.receive().map_err(|error| self.lost(&error))? {
            OwnedFrame::Error(error)
                if !["WRONGTYPE", "NOGROUP", "ERR no such key"].iter().any(|start| error.starts_with(start)) =>
            {
                let next = match error.split(' ').next() {
                    Some("NOAUTH" | "WRONGPASS") => {
                        "drey import redis://USER:PASSWORD@HOST, or the password in REDISCLI_AUTH"
                    }
                    Some("NOPERM") => "a user of Redis that may read all keys: ~* +@read +select +info",
                    Some("LOADING" | "BUSY") => "the same command, when Redis is ready",
                    Some("MOVED" | "ASK") => "the address of a primary, while no slots of its cluster move",
                    _ => USAGE,
                };
                Err(Failure::new(Exit::Refused, format!("Redis at {} refuses", self.url.address), error, next))
            }
            reply => Ok(reply),
        }
    }

    fn lost(&self, error: &dyn std::fmt::Display) -> Failure {
        let (what, next) = (format!("cannot read from Redis at {}", self.url.address), "the same command again");
        let failure = Failure::new(Exit::Unavailable, what, error.to_string(), next);
        if self.url.has_tls { failure } else { failure.or("rediss://HOST, if it needs TLS") }
    }

    fn unexpected(&self) -> Failure {
        self.lost(&"its reply does not fit the command")
    }
}

impl Source for Redis {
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
            } else {
                return Ok(None);
            }
        }
    }

    fn describe(&self) -> (String, &Notes) {
        let database = self.url.database.unwrap_or_default();
        (format!("the keys of Redis at {}, database {database}", self.url.address), &self.notes)
    }
}
