//! Steps through the outer arrays and objects of a file, which may be larger than memory. It only
//! finds where each inner value ends. serde_json parses that value.

use serde::Deserialize;

use crate::Error;
use crate::text::{Text, is_line_end};

/// The first bytes of comments, which people put between rows.
pub(super) const COMMENTS: &[u8] = b"#/";

/// Follows JSON byte by byte, and knows whether it is in a string.
#[derive(Default)]
struct Strings {
    is_inside: bool,
    is_escaped: bool,
}

impl Strings {
    /// Returns whether the next byte belongs to a string. Its quotes do.
    fn has(&mut self, byte: u8) -> bool {
        let was_inside = self.is_inside;
        self.is_inside ^= byte == b'"' && !self.is_escaped;
        self.is_escaped = was_inside && byte == b'\\' && !self.is_escaped;
        was_inside || self.is_inside
    }
}

/// Reads the text of the value that begins here.
pub(super) fn take_value(text: &mut Text) -> Result<Vec<u8>, Error> {
    let (mut json, mut strings, mut depth, mut has_ended) = (Vec::new(), Strings::default(), 0_usize, false);
    text.take(&mut json, |byte| {
        match byte {
            _ if has_ended => return false,
            _ if strings.has(byte) => has_ended = is_line_end(byte) || (depth == 0 && !strings.is_inside),
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => (depth, has_ended) = (depth - 1, depth == 1),
            _ => return depth > 0 || !(b",]}".contains(&byte) || byte.is_ascii_whitespace()),
        }
        true
    })?;
    Ok(json)
}

/// Parses a value that begins in the line of the current row.
pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8], text: &Text) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        let message = error.to_string();
        let why = message.rsplit_once(" at line ").map_or(&*message, |(why, _)| why);
        // In column 0, the parser has only just passed the end of the line with the error.
        let lines_below = (error.line() as u64).saturating_sub(1 + u64::from(error.column() == 0));
        text.error(match lines_below {
            _ if error.is_eof() => "the JSON that begins here is incomplete".to_owned(),
            _ if error.is_data() => why.replace("invalid type:", "found the"),
            0 => format!("invalid JSON: {why}"),
            _ => format!("the JSON that begins here is invalid in line {}: {why}", text.row_line + lines_below),
        })
    })
}

/// Removes the white space between tokens. Numbers and the order of names stay as they are written.
pub(super) fn compact(json: &str) -> Vec<u8> {
    let mut strings = Strings::default();
    json.bytes().filter(|byte| strings.has(*byte) || !byte.is_ascii_whitespace()).collect()
}

/// An array or an object that is being read.
pub(super) struct Open {
    closing: u8,
    line: u64,
    has_items: bool,
}

impl Open {
    /// Passes the opening bracket, which is the next byte.
    pub(super) fn enter(text: &mut Text, closing: u8) -> Open {
        text.consume(1);
        Open { closing, line: text.line(), has_items: false }
    }

    /// Goes to the next item, and begins a row there. Returns false after the closing bracket.
    pub(super) fn next_item(&mut self, text: &mut Text) -> Result<bool, Error> {
        let mut next = text.skip_to_row(COMMENTS)?;
        let lacks_comma = std::mem::replace(&mut self.has_items, true) && next != Some(b',');
        if next == Some(b',') {
            text.consume(1);
            next = text.skip_to_row(COMMENTS)?;
        }
        match next {
            None => Err(text.error(format!("the file ends, but the bracket in line {} is not closed", self.line))),
            Some(byte) if byte == self.closing => {
                text.consume(1);
                Ok(false)
            }
            Some(_) if lacks_comma => {
                let (closing, line) = (char::from(self.closing), self.line);
                Err(text.error(format!("invalid JSON: expected `,`, or `{closing}` for the bracket in line {line}")))
            }
            Some(_) => Ok(true),
        }
    }

    /// Goes to the value of an object's next member, and returns its name.
    pub(super) fn next_name(&mut self, text: &mut Text) -> Result<Option<String>, Error> {
        if !self.next_item(text)? {
            return Ok(None);
        }
        if !text.peek()?.starts_with(b"\"") {
            return Err(text.error("invalid JSON: expected a name in straight double quotes"));
        }
        let name = parse(&take_value(text)?, text)?;
        if text.skip(|byte| byte.is_ascii_whitespace())? != Some(b':') {
            return Err(text.error("invalid JSON: expected `:`"));
        }
        text.consume(1);
        text.skip(|byte| byte.is_ascii_whitespace())?;
        Ok(Some(name))
    }
}
