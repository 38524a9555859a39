//! A blocking client of the Redis protocol, for the shell and for imports.

mod connection;
mod reply;

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;
use drey_client::Credentials;
use redis_protocol::resp2::types::OwnedFrame;
use rustls::{ClientConnection, StreamOwned};

pub(crate) use connection::{Connection, Lost};
pub(crate) use reply::{receive, receive_line};

/// `SELECT` takes the numbers below this.
pub(crate) const DATABASES: u32 = 16;

/// How long to wait for a reply. The node's own timeout is shorter, so it can report an error
/// first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

trait ReadWrite: Read + Write + Send {}
impl<T: Read + Write + Send> ReadWrite for T {}

/// A connection, with or without TLS.
pub(crate) struct Stream {
    input: BufReader<Box<dyn ReadWrite>>,
    socket: TcpStream,
}

pub(crate) fn bucket_of_database(number: u32) -> Option<String> {
    match number {
        0 => Some("default".to_owned()),
        1..DATABASES => Some(format!("db{number}")),
        _ => None,
    }
}

pub(crate) fn database_of_bucket(name: &str) -> Option<u32> {
    (0..DATABASES).find(|number| bucket_of_database(*number).is_some_and(|bucket| bucket == name))
}

impl Stream {
    pub(crate) fn connect(server: &str, credentials: Option<&Credentials>, timeout: Duration) -> io::Result<Stream> {
        let stream = dial(server, timeout)?;
        let socket = stream.try_clone()?;
        let Some(credentials) = credentials else {
            return Ok(Stream { input: BufReader::new(Box::new(stream)), socket });
        };
        let (config, name) = credentials.client(server).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(ClientConnection::new(config, name).map_err(io::Error::other)?, stream);
        stream.sock.set_read_timeout(Some(timeout))?;
        while stream.conn.is_handshaking() {
            let shaken = stream.conn.complete_io(&mut stream.sock).map_err(name_timeout);
            shaken.map_err(|error| io::Error::new(error.kind(), credentials.explain_handshake(&error)))?;
        }
        stream.sock.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Stream { input: BufReader::new(Box::new(stream)), socket })
    }

    /// Returns the bytes that arrive, for what is no reply.
    pub(crate) fn input(&mut self) -> &mut impl BufRead {
        &mut self.input
    }

    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Sends commands without waiting for their replies.
    pub(crate) fn send(&mut self, commands: impl IntoIterator<Item: AsRef<[Bytes]>>) -> io::Result<()> {
        let mut request = Vec::new();
        for words in commands {
            write!(request, "*{}\r\n", words.as_ref().len())?;
            for word in words.as_ref() {
                write!(request, "${}\r\n", word.len())?;
                request.extend_from_slice(word);
                request.extend_from_slice(b"\r\n");
            }
        }
        self.input.get_mut().write_all(&request).map_err(name_timeout)
    }

    pub(crate) fn receive(&mut self) -> io::Result<OwnedFrame> {
        reply::receive(&mut self.input).map_err(name_timeout)
    }

    pub(crate) fn ask(&mut self, words: &[Bytes]) -> io::Result<OwnedFrame> {
        self.send([words])?;
        while may_block(words) && self.input.fill_buf().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {}
        self.receive()
    }
}

/// Returns whether a command has a timeout of its own.
fn may_block(words: &[Bytes]) -> bool {
    let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
    ["BL", "BR", "BZ"].iter().any(|start| name.starts_with(start.as_bytes()))
        || (name.starts_with(b"XREAD") && words.iter().any(|word| word.eq_ignore_ascii_case(b"BLOCK")))
}

/// The system calls a socket's timeout "Resource temporarily unavailable".
fn name_timeout(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::WouldBlock {
        io::Error::new(ErrorKind::TimedOut, "it does not answer")
    } else {
        error
    }
}

fn dial(server: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in server.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
                stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
