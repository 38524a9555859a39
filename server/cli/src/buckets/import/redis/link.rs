//! A connection to one server of Redis or Valkey, and what that says about itself.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use drey_client::Credentials;
use redis_protocol::resp2::types::OwnedFrame::{self, BulkString};

use super::url::USAGE;
use crate::resp::Stream;
use crate::{Exit, Failure};

/// The errors that only mean that a key is gone, or has another type.
const OF_CHANGED_KEYS: [&str; 3] = ["WRONGTYPE", "NOGROUP", "ERR no such key"];

/// All that a connection needs.
#[derive(Clone)]
pub(super) struct Server {
    pub address: String,
    pub credentials: Option<Credentials>,
    /// The arguments of `AUTH`, if there are any.
    pub login: Vec<Bytes>,
    pub timeout: Duration,
}

pub(super) struct Link {
    pub server: Server,
    pub stream: Stream,
}

/// The fields of a reply to `INFO`.
#[derive(Default)]
pub(super) struct Info(pub BTreeMap<String, String>);

pub(super) fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Server {
    pub(super) fn connect(&self) -> Result<Link, Failure> {
        let mut link = self.connect_as_guest()?;
        if !self.login.is_empty() {
            link.ask([words("AUTH"), self.login.clone()].concat())?;
        }
        Ok(link)
    }

    pub(super) fn connect_as_guest(&self) -> Result<Link, Failure> {
        let stream = Stream::connect(&self.address, self.credentials.as_ref(), self.timeout).map_err(|error| {
            let why = error.to_string().replace("--tls-ca", "--source-ca");
            let next = "redis-cli -u URL PING, to see whether Redis runs there";
            Failure::new(Exit::Unavailable, format!("cannot connect to Redis at {}", self.address), why, next).or(USAGE)
        })?;
        Ok(Link { server: self.clone(), stream })
    }

    pub(super) fn lost(&self, error: &dyn Display) -> Failure {
        let (what, next) = (format!("cannot read from Redis at {}", self.address), "the same command again");
        let failure = Failure::new(Exit::Unavailable, what, error.to_string(), next);
        if self.credentials.is_some() { failure } else { failure.or("rediss://HOST, if it needs TLS") }
    }

    pub(super) fn unexpected(&self) -> Failure {
        self.lost(&"its reply does not fit the command")
    }

    pub(super) fn refusal(&self, error: &str) -> Failure {
        let (exit, next) = match error.split(' ').next() {
            Some("NOAUTH" | "WRONGPASS") => {
                (Exit::Refused, "drey import redis://USER:PASSWORD@HOST, or the password in REDISCLI_AUTH")
            }
            Some("NOPERM") => (Exit::Refused, "a user of Redis that may read all keys: ~* +@read +select +info"),
            Some("LOADING" | "BUSY" | "MASTERDOWN" | "NOMASTERLINK" | "CLUSTERDOWN") => {
                (Exit::Unavailable, "the same command, when Redis is ready")
            }
            Some("MOVED" | "ASK") => (Exit::Refused, "the same command, while no slots of the cluster move"),
            _ => (Exit::Refused, USAGE),
        };
        Failure::new(exit, format!("Redis at {} refuses", self.address), error, next)
    }
}

impl Link {
    pub(super) fn send(&mut self, commands: impl IntoIterator<Item: AsRef<[Bytes]>>) -> Result<(), Failure> {
        self.stream.send(commands).map_err(|error| self.server.lost(&error))
    }

    /// Returns the next reply, also if it is an error.
    pub(super) fn receive_any(&mut self) -> Result<OwnedFrame, Failure> {
        self.stream.receive().map_err(|error| self.server.lost(&error))
    }

    /// Returns the next reply. Any error fails, except that a key is gone or has another type.
    pub(super) fn receive(&mut self) -> Result<OwnedFrame, Failure> {
        match self.receive_any()? {
            OwnedFrame::Error(error) if !OF_CHANGED_KEYS.iter().any(|start| error.starts_with(start)) => {
                Err(self.server.refusal(&error))
            }
            reply => Ok(reply),
        }
    }

    pub(super) fn ask(&mut self, command: Vec<Bytes>) -> Result<OwnedFrame, Failure> {
        self.send([command]).and_then(|()| self.receive())
    }

    /// Sends a command that the server may lack or forbid.
    pub(super) fn try_ask(&mut self, line: &str) -> Result<OwnedFrame, Failure> {
        self.send([words(line)]).and_then(|()| self.receive_any())
    }

    /// Sends a form of `INFO`. None if it is not allowed.
    pub(super) fn info(&mut self, line: &str) -> Result<Option<Info>, Failure> {
        let BulkString(text) = self.try_ask(line)? else { return Ok(None) };
        let text = String::from_utf8_lossy(&text);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(Some(Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())))
    }
}

impl Info {
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns the databases with keys, and the numbers of these.
    pub(super) fn databases(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let keys = value.strip_prefix("keys=")?.split(',').next()?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
        })
    }
}
