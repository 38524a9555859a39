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
const PIPELINE_BYTES_MAX: usize = 64 << 10;

/// All that a connection needs.
#[derive(Clone, Default)]
pub(super) struct Server {
    pub address: String,
    pub credentials: Option<Credentials>,
    /// The arguments of `AUTH`, if there are any.
    pub login: Vec<Bytes>,
    pub timeout: Duration,
    /// Whether the import waits while slots move, or while a replica has no link to its primary.
    pub is_followed: bool,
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

/// In TLS 1.3, a server refuses a client's certificate only after the handshake.
fn explain(error: &std::io::Error) -> String {
    let why = drey_tls::explain_certificates(error).unwrap_or_else(|| error.to_string());
    why.replace("in its --tls-ca", "that it trusts").replace("--tls-", "--source-")
}

fn encoded_bytes(command: &[Bytes]) -> usize {
    command.iter().map(|word| word.len() + 8).sum()
}

impl Server {
    pub(super) fn connect(&self) -> Result<Link, Failure> {
        let mut link = self.connect_as_guest()?;
        if !self.login.is_empty() {
            link.ask([words("AUTH"), self.login.clone()].concat())?;
        }
        Ok(link)
    }

    pub(super) fn connect_to(&self, database: u32) -> Result<Link, Failure> {
        let mut link = self.connect()?;
        if database > 0 {
            link.ask(words(&format!("SELECT {database}")))?;
        }
        Ok(link)
    }

    pub(super) fn exit_in_transition(&self) -> Exit {
        if self.is_followed { Exit::Unavailable } else { Exit::Refused }
    }

    pub(super) fn connect_as_guest(&self) -> Result<Link, Failure> {
        let stream = Stream::connect(&self.address, self.credentials.as_ref(), self.timeout).map_err(|error| {
            let why = explain(&error);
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
            Some("MOVED" | "ASK") => {
                (self.exit_in_transition(), "the same command, while no slots of the cluster move")
            }
            _ => (Exit::Refused, USAGE),
        };
        Failure::new(exit, format!("Redis at {} refuses", self.address), error, next)
    }
}

impl Link {
    pub(super) fn send(&mut self, commands: impl IntoIterator<Item: AsRef<[Bytes]>>) -> Result<(), Failure> {
        self.stream.send(commands).map_err(|error| self.server.lost(&explain(&error)))
    }

    /// Returns the next reply, also if it is an error.
    pub(super) fn receive_any(&mut self) -> Result<OwnedFrame, Failure> {
        self.stream.receive().map_err(|error| self.server.lost(&explain(&error)))
    }

    /// Returns the next reply. Any error fails, except that a key is gone or has another type.
    pub(super) fn receive(&mut self) -> Result<OwnedFrame, Failure> {
        self.receive_any().and_then(|reply| self.check(reply))
    }

    /// Sends commands in pipelines, and returns their replies, also the errors. A server may stop reading while its
    /// replies wait, so each pipeline fits into the buffers of the sockets.
    pub(super) fn ask_all(&mut self, commands: impl Iterator<Item = Vec<Bytes>>) -> Result<Vec<OwnedFrame>, Failure> {
        let mut commands = commands.peekable();
        let mut replies = Vec::new();
        while commands.peek().is_some() {
            let mut bytes = 0;
            let mut pipeline = Vec::new();
            while let Some(command) =
                commands.next_if(|command| bytes == 0 || bytes + encoded_bytes(command) <= PIPELINE_BYTES_MAX)
            {
                bytes += encoded_bytes(&command);
                pipeline.push(command);
            }
            self.send(&pipeline)?;
            for _ in &pipeline {
                replies.push(self.receive_any()?);
            }
        }
        Ok(replies)
    }

    /// Fails as [`Link::receive`] does.
    pub(super) fn check(&self, reply: OwnedFrame) -> Result<OwnedFrame, Failure> {
        match reply {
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

    pub(super) fn is_shutting_down(&self) -> bool {
        self.0.contains_key("shutdown_in_milliseconds")
    }

    /// Returns the databases with keys, and the numbers of these.
    pub(super) fn databases(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            let keys = value.strip_prefix("keys=")?.split(',').next()?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
        })
    }
}
