//! A connection to a node in the Redis protocol. It reconnects after an error.

use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;
use redis_protocol::resp2::types::OwnedFrame;
use rustls::{ClientConnection, StreamOwned};

use super::reply;
use crate::access::credentials::Login;
use crate::{Exit, Failure};

/// How long to wait for a reply. The node's own timeout is shorter, so it can report an error
/// first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The connection failed, or could not be made.
pub(super) struct Lost(pub(super) Failure);

impl From<Lost> for Failure {
    fn from(Lost(failure): Lost) -> Failure {
        failure
    }
}

/// A connection, and the state of its session.
pub(super) struct Connection {
    servers: Vec<String>,
    login: Login,
    timeout: Duration,
    stream: Option<(Stream, String)>,
    /// The argument of the last `SELECT`.
    selected: Option<Bytes>,
    in_transaction: bool,
}

impl Connection {
    pub(super) fn new(servers: Vec<String>, login: Login, timeout: Duration) -> Connection {
        Connection { servers, login, timeout, stream: None, selected: None, in_transaction: false }
    }

    /// Returns the address of the node.
    pub(super) fn address(&self) -> &str {
        self.stream.as_ref().map_or("no node", |(_, address)| address)
    }

    /// Returns the bucket that commands use.
    pub(super) fn bucket(&self) -> String {
        let selected = self.selected.as_ref().map(|name| String::from_utf8_lossy(name).into_owned());
        match selected.as_deref() {
            None | Some("0") => "default".to_owned(),
            Some(name) if name.parse::<u8>().is_ok_and(|number| number < 16) => format!("db{name}"),
            Some(name) => name.to_owned(),
        }
    }

    pub(super) fn prompt(&self) -> String {
        let bucket = self.selected.as_ref().map(|_| format!("/{}", self.bucket())).unwrap_or_default();
        let transaction = if self.in_transaction { " (transaction)" } else { "" };
        format!("{}{bucket}{transaction}", self.address())
    }

    /// Runs one command.
    pub(super) fn run(&mut self, words: &[Bytes]) -> Result<OwnedFrame, Lost> {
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

    /// Connects to the first node that accepts a connection, logs in, and selects the bucket.
    fn connect(&mut self) -> Result<(), Lost> {
        let mut why = Vec::new();
        for server in &self.servers {
            match connect(server, &self.login, self.timeout) {
                Ok(stream) => {
                    self.stream = Some((stream, server.clone()));
                    self.in_transaction = false;
                    if let Some(token) = self.login.token.clone()
                        && let OwnedFrame::Error(error) = self.ask(&["AUTH".into(), token.into()])?
                        // A cluster without tokens refuses AUTH, but needs no login.
                        && !error.starts_with("ERR AUTH")
                    {
                        return Err(self.lost(&error));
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
        let next = "drey start, or --server HOST:PORT with the address of a running node";
        Err(Lost(Failure::new(Exit::Unavailable, "cannot connect", why.join("\n"), next)))
    }

    fn ask(&mut self, words: &[Bytes]) -> Result<OwnedFrame, Lost> {
        let Some((stream, _)) = &mut self.stream else { return Err(self.lost("it is closed")) };
        match ask(stream, words) {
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

/// A plain or TLS stream.
trait ReadWrite: Read + Write {}
impl<T: Read + Write> ReadWrite for T {}
type Stream = BufReader<Box<dyn ReadWrite>>;

fn connect(server: &str, login: &Login, timeout: Duration) -> io::Result<Stream> {
    let stream = dial(server, timeout)?;
    let Some(credentials) = &login.credentials else { return Ok(BufReader::new(Box::new(stream))) };
    let (config, name) = credentials.client(server).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(ClientConnection::new(config, name).map_err(io::Error::other)?, stream);
    while stream.conn.is_handshaking() {
        let shaken = stream.conn.complete_io(&mut stream.sock);
        shaken.map_err(|error| io::Error::new(error.kind(), credentials.explain_handshake(&error)))?;
    }
    Ok(BufReader::new(Box::new(stream)))
}

fn dial(server: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in server.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn ask(stream: &mut Stream, words: &[Bytes]) -> io::Result<OwnedFrame> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
    stream.get_mut().write_all(&request)?;
    reply::receive(stream)
}
