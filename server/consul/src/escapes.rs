//! Escapes JSON as Go does, which also escapes the characters that have a meaning in HTML or JavaScript.

use std::io::{self, Write};

/// Returns the length and the escape of the character at the start of a text, if only Go escapes it.
fn further_escape(text: &[u8]) -> Option<(usize, &'static [u8; 6])> {
    match text {
        [b'<', ..] => Some((1, br"\u003c")),
        [b'>', ..] => Some((1, br"\u003e")),
        [b'&', ..] => Some((1, br"\u0026")),
        [0xe2, 0x80, 0xa8, ..] => Some((3, br"\u2028")),
        [0xe2, 0x80, 0xa9, ..] => Some((3, br"\u2029")),
        _ => None,
    }
}

/// Returns how many characters of a text are escaped.
pub(crate) fn count(text: &[u8]) -> usize {
    let is_escaped = |at: &usize| matches!(text[*at], ..b' ' | b'"' | b'\\') || further_escape(&text[*at..]).is_some();
    (0..text.len()).filter(is_escaped).count()
}

/// Adds Go's further escapes to the output of serde_json, which never splits a character between two writes.
pub(crate) struct Escaping<'a>(pub(crate) &'a mut Vec<u8>);

impl Write for Escaping<'_> {
    fn write(&mut self, json: &[u8]) -> io::Result<usize> {
        // Most of a reply is Base64, and needs no look at each byte.
        if json.is_ascii() && memchr::memchr3(b'<', b'>', b'&', json).is_none() {
            return self.0.write(json);
        }
        let mut rest = json;
        while let Some(byte) = rest.first() {
            if let Some((length, escape)) = further_escape(rest) {
                self.0.extend_from_slice(escape);
                rest = &rest[length..];
            } else {
                self.0.push(*byte);
                rest = &rest[1..];
            }
        }
        Ok(json.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
