//! Receives a reply in the Redis protocol. The decoder has no limits and needs all bytes at once,
//! so the reply is measured while it arrives, and decoded when it is complete.

use std::io::{self, BufRead, ErrorKind, Read};

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;

use crate::limited_input::read_line;

/// The limits of a reply. They are above those of a node.
const BYTES_MAX: usize = 128 << 20;
const ELEMENTS_MAX: usize = 2 << 20;
const DEPTH_MAX: usize = 64;
const LINE_BYTES_MAX: usize = 4 << 20;

/// Reads the next line that is not empty. A primary sends empty ones while it prepares a copy.
pub(crate) fn receive_line(input: &mut impl BufRead) -> io::Result<String> {
    loop {
        let line = read_line(&mut *input, LINE_BYTES_MAX)?;
        if !line.ends_with(b"\n") {
            return Err(closed());
        }
        if !line.trim_ascii().is_empty() {
            return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
        }
    }
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")
}

/// Reads exactly one reply.
pub(crate) fn receive(input: &mut impl BufRead) -> io::Result<OwnedFrame> {
    let too_large = |what: String| io::Error::other(format!("the reply has more than {what}"));
    let (mut received, mut elements) = (Vec::new(), 0_usize);
    // The number of elements that each unfinished array still lacks.
    let mut missing = vec![1];
    while let Some(left) = missing.last_mut() {
        if *left == 0 {
            missing.pop();
            continue;
        }
        *left -= 1;
        let line = read_line(&mut *input, LINE_BYTES_MAX)?;
        let (&kind, rest) = line.split_first().filter(|_| line.ends_with(b"\n")).ok_or_else(closed)?;
        // The length of a null is -1.
        let length = std::str::from_utf8(rest).ok().and_then(|rest| rest.trim_end().parse::<usize>().ok());
        let content_bytes = length.filter(|_| kind == b'$').map_or(0, |length| length.saturating_add(2));
        if content_bytes.saturating_add(received.len() + line.len()) > BYTES_MAX {
            return Err(too_large(format!("{BYTES_MAX} bytes")));
        }
        match kind {
            // The decoder takes errors only as UTF-8, but Redis repeats any bytes of a command in them.
            b'-' => received.extend_from_slice(String::from_utf8_lossy(&line).as_bytes()),
            _ => received.extend_from_slice(&line),
        }
        if input.by_ref().take(content_bytes as u64).read_to_end(&mut received)? < content_bytes {
            return Err(closed());
        }
        if let (b'*', Some(length)) = (kind, length) {
            elements = elements.saturating_add(length);
            missing.push(length);
        }
        if elements > ELEMENTS_MAX || missing.len() > DEPTH_MAX {
            return Err(too_large(format!("{ELEMENTS_MAX} elements, or more than {DEPTH_MAX} levels")));
        }
    }
    let decoded = decode(&received).ok().flatten();
    decoded.map(|(reply, _)| reply).ok_or_else(|| io::Error::other("the reply is not in the Redis protocol"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_may_have_any_bytes() {
        let mut input = &b"-ERR unknown command, with `\xff`\r\n:1\r\n"[..];
        let error = OwnedFrame::Error("ERR unknown command, with `\u{fffd}`".to_owned());
        assert_eq!([receive(&mut input).unwrap(), receive(&mut input).unwrap()], [error, OwnedFrame::Integer(1)]);
    }
}
