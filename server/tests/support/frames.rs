//! Handwritten HTTP/2 frames for calls that no client library makes: their replies are never read,
//! or they are cancelled immediately.
#![allow(dead_code, reason = "each test uses a part")]

use std::io::{Read, Write};
use std::net::TcpStream;

use prost::Message;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const CANCEL: u32 = 8;

const INITIAL_WINDOW_SIZE: u16 = 4;
const WINDOW_BYTES_DEFAULT: u32 = 65_535;
const FRAME_BYTES_MAX: usize = 16 << 10;

/// Returns the first bytes of a client. `window_bytes` limits the unread bytes of each reply, and
/// of all replies together.
pub(crate) fn preface(window_bytes: u32) -> Vec<u8> {
    let setting = [&INITIAL_WINDOW_SIZE.to_be_bytes()[..], &window_bytes.to_be_bytes()].concat();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &setting));
    if window_bytes > WINDOW_BYTES_DEFAULT {
        bytes.extend(frame(WINDOW_UPDATE, 0, 0, &(window_bytes - WINDOW_BYTES_DEFAULT).to_be_bytes()));
    }
    bytes
}

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the HPACK headers of a `POST` request, without a dynamic table.
pub(crate) fn head(path: &str) -> Vec<u8> {
    const METHOD_POST: u8 = 0x83;
    const SCHEME_HTTP: u8 = 0x86;
    const AUTHORITY: &[u8] = &[0x01];
    const PATH: &[u8] = &[0x04];
    const CONTENT_TYPE: &[u8] = &[0x0f, 0x10];
    let text = |name: &[u8], value: &str| [name, &[u8::try_from(value.len()).unwrap()], value.as_bytes()].concat();
    let texts = [(AUTHORITY, "drey"), (PATH, path), (CONTENT_TYPE, "application/grpc")];
    let texts = texts.map(|(name, value)| text(name, value)).concat();
    [&[METHOD_POST, SCHEME_HTTP][..], &texts].concat()
}

/// Returns a request that is not a gRPC call: `GET /`.
pub(crate) fn get(stream: u32) -> Vec<u8> {
    const METHOD_GET: u8 = 0x82;
    const PATH_ROOT: u8 = 0x84;
    const SCHEME_HTTP: u8 = 0x86;
    frame(HEADERS, END_HEADERS | END_STREAM, stream, &[METHOD_GET, SCHEME_HTTP, PATH_ROOT])
}

/// Returns a whole call: its headers, and its message in as many frames as necessary.
pub(crate) fn call(stream: u32, path: &str, message: &impl Message) -> Vec<u8> {
    let message = message.encode_to_vec();
    let message = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
    let mut bytes = frame(HEADERS, END_HEADERS, stream, &head(path));
    let mut parts = message.chunks(FRAME_BYTES_MAX).peekable();
    while let Some(part) = parts.next() {
        let flags = if parts.peek().is_none() { END_STREAM } else { 0 };
        bytes.extend(frame(DATA, flags, stream, part));
    }
    bytes
}

/// Reads the next frame. Returns its type, flags, stream and payload.
pub(crate) fn read_frame(stream: &mut TcpStream) -> std::io::Result<(u8, u8, u32, Vec<u8>)> {
    let mut head = [0; 9];
    stream.read_exact(&mut head)?;
    let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    stream.read_exact(&mut payload)?;
    Ok((head[3], head[4], u32::from_be_bytes([head[5], head[6], head[7], head[8]]), payload))
}

/// A connection that respects the server's window.
pub(crate) struct Sender {
    stream: TcpStream,
    window_bytes: usize,
    last: u32,
}

impl Sender {
    pub(crate) fn connect(address: &str) -> std::io::Result<Sender> {
        let mut stream = TcpStream::connect(address)?;
        stream.write_all(&preface(WINDOW_BYTES_DEFAULT))?;
        while read_frame(&mut stream)?.0 != SETTINGS {}
        stream.write_all(&frame(SETTINGS, ACK, 0, &[]))?;
        Ok(Sender { stream, window_bytes: WINDOW_BYTES_DEFAULT as usize, last: 0 })
    }

    /// Sends a call, and cancels it immediately.
    pub(crate) fn send_and_cancel(&mut self, path: &str, message: &impl Message) -> std::io::Result<()> {
        let number = 2 * self.last + 1;
        self.last += 1;
        let bytes = message.encoded_len() + 5;
        while self.window_bytes < bytes {
            let (kind, _, of, payload) = read_frame(&mut self.stream)?;
            if (kind, of) == (WINDOW_UPDATE, 0) {
                self.window_bytes += u32::from_be_bytes(payload[..4].try_into().unwrap()) as usize;
            }
        }
        self.window_bytes -= bytes;
        self.stream.write_all(&call(number, path, message))?;
        self.stream.write_all(&frame(RST_STREAM, 0, number, &CANCEL.to_be_bytes()))
    }
}

/// Sends the bytes. Gives up if the server does not accept more within a second, or closes the
/// connection.
pub(crate) fn send_what_goes(stream: &mut TcpStream, bytes: &[u8]) {
    stream.set_write_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
    let _ = stream.write_all(bytes);
}
