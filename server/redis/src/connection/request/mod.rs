//! Parses the requests of clients. Programs send arrays of strings, and people type lines of words.
//!
//! A request is parsed as it arrives, and no byte is parsed twice, however slowly the client sends.
//! The strings are not copied. A request that is too large is read to its end and discarded, so
//! that the client receives an error and can continue. [`memory`] reserves the memory of a large request.

pub(super) mod memory;

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::text::words::split_words;

/// The maximum length of a line of words, as in Redis.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The maximum length of a line that has a length.
const LENGTH_LINE_BYTES_MAX: usize = 32;

/// The maximum number of strings in one request. A write may have a value for each of its keys.
const ARGUMENTS_MAX: usize = 2 * drey_core::limits::BATCH_OPS_MAX + 16;

/// The maximum length of a string that is read to its end, as in Redis. Real clients never announce
/// more.
const STRING_BYTES_MAX: usize = 512 << 20;

/// The maximum number of strings that a client can announce, as in Redis.
const ANNOUNCED_ARGUMENTS_MAX: usize = 1 << 20;

/// A request up to this size needs no reservation. A larger one gets a buffer of its own.
pub(crate) const FREE_BYTES_MAX: usize = 64 << 10;

/// About the memory of each string of a request while it runs, without its bytes.
pub(crate) const ARGUMENT_BYTES: usize = 128;

/// No command has a longer name.
const NAME_BYTES_MAX: usize = 32;

/// The minimum and the maximum size of the buffer for one read.
const SPACE_BYTES: Range<usize> = 4 << 10..64 << 10;

/// The error for data that is not a request. It ends the connection, because the start of the next
/// request is unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Protocol error: {0}")]
pub(crate) struct ProtocolError(String);

/// A parsed request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// The request is complete. Its strings, at least one, were added to those of the caller.
    Complete,
    /// The request was discarded, for this reason. The name is that of its command, if it can be one.
    TooLarge { name: Bytes, why: String },
}

/// Extracts requests from a stream of bytes.
///
/// The parser of the crate `redis-protocol` does not fit here. It recurses into nested arrays, so
/// 30 kB of `*1` overflow the stack. It also parses an incomplete request from its beginning
/// whenever more bytes arrive.
#[derive(Debug)]
pub(crate) struct Parser {
    /// The received data, followed by space for more.
    buffer: BytesMut,
    received: usize,
    /// The position at which parsing continues.
    at: usize,
    /// The number of bytes from `at` on that have no end of a line.
    searched: usize,
    state: State,
    /// The strings of the request that is being parsed.
    strings: Vec<Range<usize>>,
    /// The number of strings in the next request, while parsing waits until there is memory for them.
    paused_for: Option<usize>,
    /// Whether the next request has that memory.
    has_memory: bool,
    /// The name of the command that is being discarded.
    discarded: Bytes,
    request_bytes_max: usize,
    space_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// At the start of a request.
    Start,
    /// Before the length of a string. `left` is the number of missing strings.
    Length { left: usize },
    /// Before a string of this length.
    String { left: usize, length: usize },
    /// The same as `Length`, in a request that is discarded.
    DiscardLength { left: usize, why: Excess },
    /// Within a string of a request that is discarded. `bytes` are missing, including the end of
    /// the line.
    DiscardString { left: usize, bytes: usize, why: Excess },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excess {
    Bytes(usize),
    Strings(usize),
}

impl Parser {
    /// Creates a parser that discards requests that are larger than this.
    pub(crate) fn new(request_bytes_max: usize) -> Parser {
        Parser {
            buffer: BytesMut::new(),
            received: 0,
            at: 0,
            searched: 0,
            state: State::Start,
            strings: Vec::new(),
            paused_for: None,
            has_memory: false,
            discarded: Bytes::new(),
            request_bytes_max,
            space_bytes: SPACE_BYTES.start,
        }
    }

    /// Returns the buffer for the data that is received next.
    pub(crate) fn space(&mut self) -> &mut [u8] {
        let missing = match self.state {
            State::String { length, .. } => (self.at + length + 2).saturating_sub(self.received),
            _ => 0,
        };
        if self.buffer.len() < self.received + missing.max(self.space_bytes / 2).max(1) {
            self.buffer.truncate(self.received);
            let len = self.received + missing.max(self.space_bytes);
            if len > self.buffer.capacity().max(USUAL_BYTES_MAX) {
                // It would double by itself.
                let mut grown = Vec::from(std::mem::take(&mut self.buffer));
                grown.reserve_exact(len + len / 8 - grown.len());
                self.buffer = Bytes::from(grown).into();
            }
            self.buffer.resize(len, 0);
        }
        &mut self.buffer[self.received..]
    }

    /// Notes that this many bytes were received into [`Parser::space`].
    pub(crate) fn receive(&mut self, bytes: usize) {
        let was_full = self.received + bytes == self.buffer.len();
        self.received += bytes;
        let space_bytes = match bytes {
            _ if was_full => self.space_bytes * 2,
            bytes if bytes < self.space_bytes / 8 => self.space_bytes / 2,
            _ => self.space_bytes,
        };
        self.space_bytes = space_bytes.clamp(SPACE_BYTES.start, SPACE_BYTES.end);
    }

    /// Returns the memory that the incomplete request will take, as far as that is known, and the
    /// number of missing bytes.
    pub(crate) fn incomplete(&self) -> (usize, usize) {
        let of_strings = |left: usize| match self.strings.len() + left {
            count @ ..=ARGUMENTS_MAX => count * ARGUMENT_BYTES,
            _ => 0,
        };
        match self.state {
            State::String { left, length } => {
                let end = self.at + length + 2;
                (end + of_strings(left + 1), end.saturating_sub(self.received))
            }
            State::Length { left } => (self.received + of_strings(left), 0),
            _ => (self.received + self.paused_for.unwrap_or(0) * ARGUMENT_BYTES, 0),
        }
    }

    /// Notes that there is memory for the incomplete request. Returns whether parsing has waited for
    /// that, and continues without further data.
    pub(crate) fn resume(&mut self) -> bool {
        let was_paused = self.paused_for.take().is_some();
        self.has_memory |= was_paused;
        was_paused
    }

    /// Returns whether the next request has so many strings that they need a reservation first. Its
    /// first line is parsed again then.
    fn pauses_for(&mut self, strings: usize) -> bool {
        let pauses = strings * ARGUMENT_BYTES > FREE_BYTES_MAX && !self.has_memory;
        if pauses {
            (self.paused_for, self.at) = (Some(strings), 0);
        }
        pauses
    }

    /// Parses the next request, if it is complete, and adds its strings to `arguments`.
    pub(crate) fn next(&mut self, arguments: &mut Vec<Bytes>) -> Result<Option<Request>, ProtocolError> {
        loop {
            let state = self.state;
            let next = match state {
                State::Start if self.received == 0 => None,
                State::Start if self.buffer[0] == b'*' => self.count()?,
                State::Start => match self.words()? {
                    Some(words) if words.is_empty() => Some(State::Start),
                    Some(words) => {
                        arguments.extend(words);
                        return Ok(Some(Request::Complete));
                    }
                    None => None,
                },
                State::Length { left: 0 } => {
                    self.finish(arguments);
                    return Ok(Some(Request::Complete));
                }
                State::Length { left } => self.length()?.map(|length| self.string(left - 1, length)),
                State::String { left, length } => self.end_of_string(length)?.then(|| {
                    self.strings.push(self.at..self.at + length);
                    self.at += length + 2;
                    State::Length { left }
                }),
                State::DiscardLength { left: 0, why } => {
                    self.state = State::Start;
                    return Ok(Some(Request::TooLarge {
                        name: std::mem::take(&mut self.discarded),
                        why: self.explain(why),
                    }));
                }
                State::DiscardLength { left, why } => {
                    let length = self.length()?;
                    self.discard(self.at);
                    length.map(|length| State::DiscardString { left: left - 1, bytes: length + 2, why })
                }
                State::DiscardString { left, bytes, why } => {
                    let here = bytes.min(self.received);
                    self.discard(here);
                    self.state = State::DiscardString { left, bytes: bytes - here, why };
                    (bytes == here).then_some(State::DiscardLength { left, why })
                }
            };
            match next {
                Some(next) => self.state = next,
                None => return Ok(None),
            }
        }
    }

    /// Parses the number of strings in a request.
    fn count(&mut self) -> Result<Option<State>, ProtocolError> {
        let Some(line) = self.line(LENGTH_LINE_BYTES_MAX, "too big mbulk count string")? else { return Ok(None) };
        let count = number(&self.buffer[line.start + 1..line.end])
            .filter(|count| *count <= ANNOUNCED_ARGUMENTS_MAX as i64)
            .ok_or_else(|| ProtocolError("invalid multibulk length".to_owned()))?;
        if let Ok(left @ 1..) = usize::try_from(count) {
            let pauses = left <= ARGUMENTS_MAX && self.pauses_for(left);
            return Ok((!pauses).then_some(State::Length { left }));
        }
        self.discard(self.at);
        Ok(Some(State::Start))
    }

    /// Parses a request as people type it.
    fn words(&mut self) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let Some(line) = self.line(LINE_BYTES_MAX, "too big inline request")? else { return Ok(None) };
        if is_of_http(&self.buffer[line.clone()]) {
            return Err(ProtocolError("this is a request of HTTP, with a method that drey does not serve".to_owned()));
        }
        if self.pauses_for(1 + self.buffer[line.clone()].iter().filter(|byte| !byte.is_ascii_graphic()).count()) {
            return Ok(None);
        }
        let words =
            split_words(&self.buffer[line]).ok_or_else(|| ProtocolError("unbalanced quotes in request".to_owned()))?;
        self.discard(self.at);
        Ok(Some(words))
    }

    /// Parses the length of a string.
    fn length(&mut self) -> Result<Option<usize>, ProtocolError> {
        match self.buffer[..self.received].get(self.at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(other) => {
                return Err(ProtocolError(format!("expected '$', got '{}'", other.escape_ascii())));
            }
        }
        let Some(line) = self.line(LENGTH_LINE_BYTES_MAX, "too big bulk count string")? else { return Ok(None) };
        let length = number(&self.buffer[line.start + 1..line.end]).and_then(|length| usize::try_from(length).ok());
        match length.filter(|length| *length <= STRING_BYTES_MAX) {
            Some(length) => Ok(Some(length)),
            None => Err(ProtocolError("invalid bulk length".to_owned())),
        }
    }

    /// Returns the state after the length of a string.
    fn string(&mut self, left: usize, length: usize) -> State {
        let (bytes, count) = (self.at + length + 2, self.strings.len() + 1 + left);
        let is_name = self.strings.is_empty() && left > 0 && length <= NAME_BYTES_MAX;
        if is_name || (count <= ARGUMENTS_MAX && bytes <= self.request_bytes_max) {
            return State::String { left, length };
        }
        let why = if count > ARGUMENTS_MAX { Excess::Strings(count) } else { Excess::Bytes(bytes) };
        let name = std::mem::take(&mut self.strings).into_iter().next().filter(|name| name.len() <= NAME_BYTES_MAX);
        self.discarded = name.map(|name| Bytes::copy_from_slice(&self.buffer[name])).unwrap_or_default();
        self.discard(self.at);
        State::DiscardString { left, bytes: length + 2, why }
    }

    /// Returns whether a string is complete, with the end of its line.
    fn end_of_string(&self, length: usize) -> Result<bool, ProtocolError> {
        let end = self.at + length;
        match self.buffer[..self.received].get(end..end + 2) {
            None => Ok(false),
            Some(b"\r\n") => Ok(true),
            Some(_) => Err(ProtocolError("a string does not end where its length says".to_owned())),
        }
    }

    /// Returns the next line, without its end. Parsing continues after it.
    fn line(&mut self, bytes_max: usize, too_long: &str) -> Result<Option<Range<usize>>, ProtocolError> {
        let (start, received) = (self.at, &self.buffer[self.at..self.received]);
        let Some(length) = received[self.searched..].iter().position(|byte| *byte == b'\n') else {
            if received.len() >= bytes_max {
                return Err(ProtocolError(too_long.to_owned()));
            }
            self.searched = received.len();
            return Ok(None);
        };
        let length = self.searched + length;
        self.searched = 0;
        self.at += length + 1;
        let length = length - usize::from(length > 0 && received[length - 1] == b'\r');
        Ok(Some(start..start + length))
    }

    /// Passes on the strings of a complete request.
    fn finish(&mut self, arguments: &mut Vec<Bytes>) {
        let request = self.take(self.at);
        arguments.extend(self.strings.drain(..).map(|string| request.slice(string)));
        if self.strings.capacity() * ARGUMENT_BYTES > FREE_BYTES_MAX {
            self.strings = Vec::new();
        }
        self.state = State::Start;
    }

    fn take(&mut self, bytes: usize) -> Bytes {
        self.received -= bytes;
        self.at = 0;
        self.has_memory = false;
        let taken = self.buffer.split_to(bytes).freeze();
        if bytes > FREE_BYTES_MAX {
            // The rest would keep the whole buffer as long as the connection lives.
            self.buffer = BytesMut::from(&self.buffer[..self.received]);
        }
        taken
    }

    fn discard(&mut self, bytes: usize) {
        drop(self.take(bytes));
    }

    fn explain(&self, why: Excess) -> String {
        match why {
            Excess::Bytes(bytes) => {
                let max = self.request_bytes_max;
                format!(
                    "the command has {bytes} bytes or more; the maximum is {max} (the node's --max-request-size, or an eighth of its --memory)"
                )
            }
            Excess::Strings(count) => format!("the command has {count} arguments; the maximum is {ARGUMENTS_MAX}"),
        }
    }
}

/// Returns whether a line is the first one of an HTTP request, or its header `Host`. A web page chooses the method, the
/// path and the body of its requests, so each of them could be a command.
fn is_of_http(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    match [words.next(), words.next(), words.next(), words.next()] {
        [Some(first), ..] if first.eq_ignore_ascii_case(b"host:") => true,
        [Some(_), Some(target), Some(version), None] => {
            let is_target = target.starts_with(b"/") || target == b"*" || target.windows(3).any(|part| part == b"://");
            is_target && version.starts_with(b"HTTP/")
        }
        _ => false,
    }
}

fn number(text: &[u8]) -> Option<i64> {
    // Nearly all lengths are a few digits, which cannot overflow.
    if (1..10).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        return Some(text.iter().fold(0, |number, digit| 10 * number + i64::from(digit - b'0')));
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
