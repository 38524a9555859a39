//! A connection to a node in the Redis protocol. It reconnects after an error.

use std::time::Duration;

use bytes::Bytes;
use drey_client::Cause;
use redis_protocol::resp2::types::OwnedFrame;

use super::{DATABASES, Stream, bucket_of_database};
use crate::access::credentials::Login;
use crate::output::advice;
use crate::{Exit, Failure};

/// The connection failed, or could not be made.
pub(crate) struct Lost(pub(crate) Failure);

impl From<Lost> for Failure {
    fn from(Lost(failure): Lost) -> Failure {
        failure
    }
}

/// A connection, and the state of its session.
pub(crate) struct Connection {
    servers: Vec<String>,
    login: Login,
    timeout: Duration,
    stream: Option<(Stream, String)>,
    /// The argument of the last `SELECT`.
    selected: Option<Bytes>,
    in_transaction: bool,
}

impl Connection {
    pub(crate) fn new(servers: Vec<String>, login: Login, timeout: Duration) -> Connection {
        Connection { servers, login, timeout, stream: None, selected: None, in_transaction: false }
    }

    /// Returns the address of the node.
    pub(crate) fn address(&self) -> &str {
        self.stream.as_ref().map_or("no node", |(_, address)| address)
    }

    /// Returns the bucket that commands use.
    pub(crate) fn bucket(&self) -> String {
        let selected = self.selected.as_ref().map(|name| String::from_utf8_lossy(name).into_owned());
        match selected.as_deref() {
            None => "default".to_owned(),
            Some(name) => name.parse().ok().and_then(bucket_of_database).unwrap_or_else(|| name.to_owned()),
        }
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.in_transaction
    }

    pub(crate) fn prompt(&self) -> String {
        let bucket = self.selected.as_ref().map(|_| format!("/{}", self.bucket())).unwrap_or_default();
        let transaction = if self.in_transaction { " (transaction)" } else { "" };
        format!("{}{bucket}{transaction}", self.address())
    }

    /// Runs one command.
    pub(crate) fn run(&mut self, words: &[Bytes]) -> Result<OwnedFrame, Lost> {
        if self.stream.is_none() {
            self.connect()?;
        }
        let reply = self.ask(words)?;
        if !matches!(reply, OwnedFrame::Error(_)) {
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            match words {
                [_, name] if is("SELECT") && !self.in_transaction => self.selected = Some(name.clone()),
                _ if is("RESET") => (self.selected, self.in_transaction) = (None, false),
                _ if is("MULTI") => self.in_transaction = true,
                _ if is("EXEC") || is("DISCARD") => self.in_transaction = false,
                _ => {}
            }
        } else if words[0].eq_ignore_ascii_case(b"EXEC") {
            self.in_transaction = false;
        }
        Ok(reply)
    }

    /// Lets the next commands use a bucket.
    pub(crate) fn select(&mut self, bucket: &str) -> Result<(), Failure> {
        let refused =
            |why: &str| Failure::new(Exit::Refused, format!("cannot use bucket `{bucket}`"), why, "another bucket");
        if bucket.parse().is_ok_and(|number: u32| number < DATABASES) {
            return Err(refused("Redis's protocol takes its name for the number of a database"));
        }
        if self.selected.as_ref().is_some_and(|selected| selected == bucket) {
            return Ok(());
        }
        match self.run(&["SELECT".into(), bucket.to_owned().into()])? {
            OwnedFrame::Error(error) => Err(refused(&error)),
            _ => Ok(()),
        }
    }

    /// Runs commands in a pipeline. They must leave the session as it was.
    pub(crate) fn run_all(&mut self, commands: &[Vec<Bytes>]) -> Result<Vec<OwnedFrame>, Lost> {
        if self.stream.is_none() {
            self.connect()?;
        }
        let Some((stream, _)) = &mut self.stream else { return Err(self.lost("it is closed")) };
        let replies = stream.send(commands).and_then(|()| commands.iter().map(|_| stream.receive()).collect());
        replies.map_err(|error| self.lost(&error.to_string()))
    }

    /// Returns a stream on which a bucket is selected.
    pub(crate) fn into_stream(mut self, bucket: &str) -> Result<Stream, Failure> {
        self.select(bucket)?;
        self.stream.take().map(|(stream, _)| stream).ok_or_else(|| self.lost("it is closed").into())
    }

    /// Connects to the first node that accepts a connection, logs in, and selects the bucket.
    fn connect(&mut self) -> Result<(), Lost> {
        let mut why = Vec::new();
        for server in &self.servers {
            match Stream::connect(server, self.login.credentials.as_ref(), self.timeout) {
                Ok(stream) => {
                    self.stream = Some((stream, server.clone()));
                    self.in_transaction = false;
                    if let Some(token) = self.login.token.clone()
                        && let OwnedFrame::Error(error) = self.ask(&["AUTH".into(), token.into()])?
                        // A cluster without tokens refuses AUTH, but needs no login.
                        && !error.starts_with("ERR AUTH")
                    {
                        return Err(self.refused(&error, "--token-file FILE, with a valid token"));
                    }
                    let Some(name) = self.selected.clone() else { return Ok(()) };
                    return match self.ask(&["SELECT".into(), name])? {
                        OwnedFrame::Error(error) => Err(self.lost(&error)),
                        _ => Ok(()),
                    };
                }
                Err(error) => why.push(format!("{server}: {error}")),
            }
        }
        let why = why.join("\n");
        Err(self.refused(&why, advice::unreachable(&why)))
    }

    fn refused(&mut self, why: &str, next: &str) -> Lost {
        self.stream = None;
        Lost(Failure::new(Exit::Unavailable, "cannot connect", why, next))
    }

    fn ask(&mut self, words: &[Bytes]) -> Result<OwnedFrame, Lost> {
        let Some((stream, _)) = &mut self.stream else { return Err(self.lost("it is closed")) };
        match stream.ask(words) {
            Ok(OwnedFrame::Error(why)) if Cause::of_connection(&why) == Some(Cause::NeedsTls) => {
                Err(self.refused(&why, advice::unreachable(&why)))
            }
            Ok(reply) => Ok(reply),
            Err(error) => Err(self.lost(&error.to_string())),
        }
    }

    fn lost(&mut self, why: &str) -> Lost {
        let what = format!("lost the connection to {}", self.address());
        self.stream = None;
        let why = format!("{why}\nif the command was a write, it may or may not have happened");
        Lost(Failure::new(Exit::Unavailable, what, why, "run the command again, which reconnects"))
    }
}
