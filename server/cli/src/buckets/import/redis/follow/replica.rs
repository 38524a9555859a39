//! Attaches to a server as its replica: gets an RDB file of one moment, unless it can continue at an offset, and
//! then each command that writes. An offset counts the bytes of these commands.
//!
//! No failover may choose this replica. It names no port, so no Sentinel reaches it. It never acknowledges a real
//! offset, so neither `FAILOVER` nor `WAIT` takes it for one that has caught up.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use redis_protocol::resp2::types::OwnedFrame::{Array, BulkString};

use super::progress::Position;
use super::spool::{Spool, SpoolReader};
use crate::buckets::import::redis::link::{Info, Link, Server, words};
use crate::buckets::import::redis::rdb::{END_MARK_BYTES, RdbRows};
use crate::resp::{self, Stream};
use crate::{Exit, Failure};

const BUFFER_BYTES: usize = 256 << 10;
/// A primary drops a silent replica. If it sends its copy without a disk, its commands follow only after an
/// acknowledgement.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_millis(200);
/// A new primary has the offset 0, but no command ends at 1.
const ACKNOWLEDGEMENT: &str = "REPLCONF ACK 1";
/// The end of `REPLCONF GETACK *`.
const ASKS_FOR_ACKNOWLEDGEMENT: &[u8] = b"GETACK\r\n$1\r\n*\r\n";
/// The default of Redis's `repl-timeout`. A primary sends `PING` every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);

type Input = BufReader<SpoolReader>;

pub(super) struct Replica {
    pub server: Server,
    input: Input,
    control: Control,
    /// The place after the last command that was read.
    pub position: Position,
    /// Whether a copy comes before the commands.
    pub has_copy: bool,
    has_end_mark: bool,
}

/// A further connection, for `INFO`.
struct Control {
    server: Server,
    link: Option<Link>,
}

/// Asks for the commands after a position, or for a copy. A primary may wait for some seconds before it begins one, so
/// [`Replica::accept`] comes later.
pub(super) fn request(server: &Server, after: Option<&Position>) -> Result<Link, Failure> {
    let mut link = server.connect()?;
    link.try_ask("REPLCONF capa eof capa psync2")?;
    // Without it, Valkey uses a format in which no field expires. Redis does not know this option.
    link.try_ask("REPLCONF version 9.0.0")?;
    let next = after.map_or("? -1".to_owned(), |position| format!("{} {}", position.history, position.offset + 1));
    link.send([words(&format!("PSYNC {next}"))]).map(|()| link)
}

impl Replica {
    /// The inner error says why the primary forbids replication.
    pub(super) async fn accept(link: Link, after: Option<&Position>) -> Result<Result<Replica, String>, Failure> {
        let Link { server, stream } = link;
        let spool = Arc::new(Spool::default());
        let mut replica = Replica {
            input: BufReader::with_capacity(BUFFER_BYTES, SpoolReader { spool: Arc::clone(&spool), position: 0 }),
            control: Control { server: server.clone(), link: None },
            server: server.clone(),
            position: after.cloned().unwrap_or_default(),
            has_copy: false,
            has_end_mark: false,
        };
        let receive = move || spool.end(receive(stream, &spool, Control { server, link: None }).to_string());
        let started = std::thread::Builder::new().name("drey-replica".to_owned()).spawn(receive);
        started.map_err(|error| Failure::local("cannot start a thread", &error))?;
        let reply = replica.next_line().await?;
        if let Some(error) = reply.strip_prefix('-') {
            let failure = replica.server.refusal(error);
            return if failure.exit == Exit::Unavailable { Err(failure) } else { Ok(Err(error.to_owned())) };
        }
        match reply.split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE"] if after.is_some() => {}
            ["+CONTINUE", history] if after.is_some() => replica.position.history = history.to_owned(),
            ["+FULLRESYNC", history, offset] => {
                let offset = offset.parse().map_err(|_| replica.server.unexpected())?;
                replica.position = Position { history: history.to_owned(), offset, database: 0 };
                replica.has_copy = true;
            }
            _ => return Err(replica.server.unexpected()),
        }
        Ok(Ok(replica))
    }

    /// A primary sends empty lines while it prepares a copy. That can take minutes, in which other tasks must run.
    async fn next_line(&mut self) -> Result<String, Failure> {
        loop {
            if !self.has_input() {
                tokio::time::sleep(super::IDLE_PAUSE).await;
            } else if self.input.fill_buf().is_ok_and(|input| input.starts_with(b"\n")) {
                self.input.consume(1);
            } else {
                return resp::receive_line(&mut self.input).map_err(|error| self.server.lost(&error));
            }
        }
    }

    /// Returns the copy. After its last row, [`Replica::end_copy`] must follow.
    pub(super) async fn copy(&mut self) -> Result<RdbRows<&mut Input>, Failure> {
        let head = self.next_line().await?;
        if !head.starts_with('$') {
            return Err(self.server.lost(&head));
        }
        self.has_end_mark = head.starts_with("$EOF:");
        RdbRows::open(&mut self.input, format!("the copy from Redis at {}", self.server.address), false)
    }

    /// Takes the database that the copy names as selected. A replica passes its primary's commands on as they are, so
    /// no `SELECT` comes first.
    pub(super) fn end_copy(&mut self, database: u32) -> Result<(), Failure> {
        if self.has_end_mark {
            self.input.read_exact(&mut [0; END_MARK_BYTES]).map_err(|error| self.server.lost(&error))?;
        }
        self.position.database = database;
        Ok(())
    }

    fn bytes_read(&self) -> u64 {
        self.input.get_ref().position - self.input.buffer().len() as u64
    }

    /// Returns whether a command has begun to arrive, or the connection has failed.
    pub(super) fn has_input(&self) -> bool {
        !self.input.buffer().is_empty() || self.input.get_ref().spool.is_readable()
    }

    /// Waits for the next command, which has at least its name, in capital letters. The end of the link is
    /// [`ErrorKind::ConnectionAborted`].
    pub(super) fn next_command(&mut self) -> io::Result<Vec<Bytes>> {
        let before = self.bytes_read();
        let invalid = || io::Error::other("it has sent an invalid command");
        let Array(words) = resp::receive(&mut self.input)? else { return Err(invalid()) };
        let words = words.into_iter().map(|word| if let BulkString(word) = word { Some(word.into()) } else { None });
        let mut words: Vec<Bytes> = words.collect::<Option<_>>().ok_or_else(invalid)?;
        let name = words.first_mut().ok_or_else(invalid)?;
        *name = name.to_ascii_uppercase().into();
        if *name == "SELECT" {
            self.position.database = words.get(1).and_then(database_number).ok_or_else(invalid)?;
        }
        self.position.offset += self.bytes_read() - before;
        Ok(words)
    }

    /// Returns the offset that the server has now. None if it does not say.
    pub(super) fn latest_offset(&mut self) -> Result<Option<u64>, Failure> {
        let Some(info) = self.control.info("INFO replication")? else { return Ok(None) };
        if info.get("master_replid") != self.position.history || info.get("master_link_status") == "down" {
            return Err(self.server.lost(&"it has restarted, or has another role"));
        }
        Ok(info.get("master_repl_offset").parse().ok())
    }
}

pub(super) fn database_number(word: &Bytes) -> Option<u32> {
    str::from_utf8(word).ok()?.parse().ok()
}

impl Control {
    fn info(&mut self, line: &str) -> Result<Option<Info>, Failure> {
        // A server can close a connection that was idle.
        if let Some(Ok(info)) = self.link.as_mut().map(|link| link.info(line)) {
            return Ok(info);
        }
        self.link.insert(self.server.connect()?).info(line)
    }
}

/// Moves all that arrives into the spool. Returns why either side has ended.
fn receive(mut stream: Stream, spool: &Spool, mut control: Control) -> io::Error {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut heard = Instant::now();
    let mut acknowledged = Instant::now();
    let mut was_asked = false;
    let mut has_replied = false;
    let mut step = || {
        stream.set_read_timeout(ACKNOWLEDGE_EVERY)?;
        let count = match stream.input().read(&mut buffer) {
            Ok(0) => return Err(io::Error::other("it has closed the connection")),
            Ok(count) => count,
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Err(error),
            Err(_) if heard.elapsed() > SILENCE_MAX => return Err(io::Error::other("it is silent")),
            Err(_) => 0,
        };
        spool.append(&buffer[..count])?;
        if count > 0 {
            heard = Instant::now();
        } else if was_asked && control.info("INFO server").ok().flatten().is_some_and(|info| info.is_shutting_down()) {
            // Otherwise, it would wait ten seconds for this replica, with its writes paused.
            return Err(io::Error::other("it is shutting down"));
        }
        was_asked = buffer[..count].ends_with(ASKS_FOR_ACKNOWLEDGEMENT);
        // A primary begins a copy only when its replica has been silent for `repl-diskless-sync-delay`.
        has_replied |= buffer[..count].iter().any(|byte| *byte != b'\n');
        if has_replied && acknowledged.elapsed() >= ACKNOWLEDGE_EVERY {
            stream.send([words(ACKNOWLEDGEMENT)])?;
            acknowledged = Instant::now();
        }
        Ok(())
    };
    loop {
        if let Err(error) = step() {
            return error;
        }
    }
}
