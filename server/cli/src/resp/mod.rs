//! A blocking client of the Redis protocol, for the shell and for imports.

mod reply;

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;
use drey_client::Credentials;
use redis_protocol::resp2::types::OwnedFrame;
use rustls::{ClientConnection, StreamOwned};

/// How long to wait for a reply. The node's own timeout is shorter, so it can report an error
/// first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

trait ReadWrite: Read + Write {}
impl<T: Read + Write> ReadWrite for T {}

/// A connection, with or without TLS.
pub(crate) struct Stream(BufReader<Box<dyn ReadWrite>>);

impl Stream {
    pub(crate) fn connect(server: &str, credentials: Option<&Credentials>, timeout: Duration) -> io::Result<Stream> {
        let stream = dial(server, timeout)?;
        let Some(credentials) = credentials else { return Ok(Stream(BufReader::new(Box::new(stream)))) };
        let (config, name) = credentials.client(server).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(ClientConnection::new(config, name).map_err(io::Error::other)?, stream);
        stream.sock.set_read_timeout(Some(timeout))?;
        while stream.conn.is_handshaking() {
            let shaken = stream.conn.complete_io(&mut stream.sock).map_err(name_timeout);
            shaken.map_err(|error| io::Error::new(error.kind(), credentials.explain_handshake(&error)))?;
        }
        stream.sock.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Stream(BufReader::new(Box::new(stream))))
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
        self.0.get_mut().write_all(&request).map_err(name_timeout)
    }

    pub(crate) fn receive(&mut self) -> io::Result<OwnedFrame> {
        reply::receive(&mut self.0).map_err(name_timeout)
    }

    pub(crate) fn ask(&mut self, words: &[Bytes]) -> io::Result<OwnedFrame> {
        self.send([words])?;
        while may_block(words) && self.0.fill_buf().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {}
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
