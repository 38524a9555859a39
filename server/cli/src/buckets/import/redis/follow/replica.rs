//! Attaches to a primary as its replica: gets an RDB file of one moment, and then each command that writes.
//!
//! An offset counts the bytes of these commands. The replica names no port, so no Sentinel promotes it.

use std::io::{self, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use redis_protocol::resp2::types::OwnedFrame::{Array, BulkString};

use super::spool::{Spool, SpoolReader};
use crate::buckets::import::redis::link::{Link, Server, words};
use crate::buckets::import::redis::rdb::RdbRows;
use crate::resp::{self, Stream};
use crate::{Exit, Failure};

const BUFFER_BYTES: usize = 256 << 10;
/// A primary that sends its copy without a disk sends commands only after an acknowledgement.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_millis(200);
/// The default of Redis's `repl-timeout`. A primary sends `PING` every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The length of the random text around a copy whose size is not known in advance.
const MARK_BYTES: usize = 40;

type Input = BufReader<SpoolReader>;

pub(super) struct Replica {
    pub server: Server,
    input: Input,
    /// A second connection, for `INFO`.
    control: Link,
    /// The primary's id of this history.
    history: String,
    /// The offset and the position in the input at which the commands begin.
    first_offset: u64,
    first_position: u64,
    has_mark: bool,
    /// The offset up to which drey has all commands.
    applied: Arc<AtomicU64>,
    /// The database of the next command.
    pub database: u32,
}

/// Asks for a copy. A primary may wait for some seconds before it begins, so [`Replica::accept`] comes later.
pub(super) fn request(server: &Server) -> Result<Link, Failure> {
    let mut link = server.connect()?;
    link.try_ask("REPLCONF capa eof capa psync2")?;
    // Without it, Valkey uses a format in which no field expires. Redis does not know this option.
    link.try_ask("REPLCONF version 9.0.0")?;
    link.send([words("PSYNC ? -1")]).map(|()| link)
}

impl Replica {
    /// The inner error says why the primary forbids replication.
    pub(super) fn accept(Link { server, mut stream }: Link) -> Result<Result<Replica, String>, Failure> {
        let reply = resp::receive_line(stream.input()).map_err(|error| server.lost(&error))?;
        if let Some(error) = reply.strip_prefix('-') {
            let failure = server.refusal(error);
            return if failure.exit == Exit::Unavailable { Err(failure) } else { Ok(Err(error.to_owned())) };
        }
        let fields = reply.strip_prefix("+FULLRESYNC ").and_then(|fields| fields.split_once(' '));
        let (history, offset) =
            fields.and_then(|(id, offset)| Some((id, offset.parse().ok()?))).ok_or_else(|| server.unexpected())?;
        let (spool, applied) = (Arc::new(Spool::default()), Arc::new(AtomicU64::new(offset)));
        let input = BufReader::with_capacity(BUFFER_BYTES, SpoolReader { spool: Arc::clone(&spool), position: 0 });
        let acknowledged = Arc::clone(&applied);
        let receive = move || {
            spool.end(
                receive(stream, &spool, &acknowledged)
                    .map_or_else(|error| error.to_string(), |()| "it has closed the connection".to_owned()),
            )
        };
        let started = std::thread::Builder::new().name("drey-replica".to_owned()).spawn(receive);
        started.map_err(|error| Failure::local("cannot start a thread", &error))?;
        let (control, history) = (server.connect()?, history.to_owned());
        Ok(Ok(Replica {
            server,
            input,
            control,
            history,
            first_offset: offset,
            first_position: 0,
            has_mark: false,
            applied,
            database: 0,
        }))
    }

    /// Returns the copy. After its last row, [`Replica::end_copy`] must follow.
    pub(super) fn copy(&mut self) -> Result<RdbRows<&mut Input>, Failure> {
        let head = resp::receive_line(&mut self.input).map_err(|error| self.server.lost(&error))?;
        if !head.starts_with('$') {
            return Err(self.server.lost(&head));
        }
        self.has_mark = head.starts_with("$EOF:");
        RdbRows::open(&mut self.input, format!("the copy from Redis at {}", self.server.address), false)
    }

    pub(super) fn end_copy(&mut self) -> Result<(), Failure> {
        if self.has_mark {
            self.input.read_exact(&mut [0; MARK_BYTES]).map_err(|error| self.server.lost(&error))?;
        }
        self.first_position = self.position();
        Ok(())
    }

    fn position(&self) -> u64 {
        self.input.get_ref().position - self.input.buffer().len() as u64
    }

    /// Returns the offset after the last command that was read.
    pub(super) fn offset(&self) -> u64 {
        self.first_offset + self.position() - self.first_position
    }

    /// Notes that drey has all commands that were read.
    pub(super) fn acknowledge(&self) {
        self.applied.store(self.offset(), Relaxed);
    }

    /// Returns whether a command has begun to arrive, or the connection has failed.
    pub(super) fn has_input(&self) -> bool {
        !self.input.buffer().is_empty() || self.input.get_ref().spool.is_readable()
    }

    /// Waits for the next command. It has at least its name.
    pub(super) fn next_command(&mut self) -> Result<Vec<Bytes>, Failure> {
        let frame = resp::receive(&mut self.input).map_err(|error| self.server.lost(&error))?;
        let Array(words) = frame else { return Err(self.server.unexpected()) };
        let words = words.into_iter().map(|word| if let BulkString(word) = word { Some(word.into()) } else { None });
        words.collect::<Option<Vec<_>>>().filter(|words| !words.is_empty()).ok_or_else(|| self.server.unexpected())
    }

    /// Returns the offset that the primary has now. None if it does not say.
    pub(super) fn latest_offset(&mut self) -> Result<Option<u64>, Failure> {
        const QUESTION: &str = "INFO replication";
        // A server can close a connection that was idle during the copy.
        let info = self.control.info(QUESTION).or_else(|_| {
            self.control = self.server.connect()?;
            self.control.info(QUESTION)
        })?;
        let Some(info) = info else { return Ok(None) };
        if info.get("master_replid") != self.history || info.get("master_link_status") == "down" {
            return Err(self.server.lost(&"it has restarted, or has another role"));
        }
        Ok(info.get("master_repl_offset").parse().ok())
    }
}

/// Moves all that arrives into the spool, until either side ends.
fn receive(mut stream: Stream, spool: &Spool, applied: &AtomicU64) -> io::Result<()> {
    stream.set_read_timeout(ACKNOWLEDGE_EVERY)?;
    let (mut buffer, mut heard, mut acknowledged) = (vec![0; BUFFER_BYTES], Instant::now(), Instant::now());
    loop {
        let count = match stream.input().read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Err(error),
            Err(_) if heard.elapsed() > SILENCE_MAX => return Err(io::Error::other("it is silent")),
            Err(_) => 0,
        };
        spool.append(&buffer[..count])?;
        if count > 0 {
            heard = Instant::now();
        }
        if acknowledged.elapsed() >= ACKNOWLEDGE_EVERY {
            stream.send([words(&format!("REPLCONF ACK {}", applied.load(Relaxed)))])?;
            acknowledged = Instant::now();
        }
    }
}
