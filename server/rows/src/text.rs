//! The text of a file in UTF-8, with the number of its line and a limit for each row.

use std::io::{BufRead, Read};

use drey_text::{Decoder, Encoding};

use crate::{Error, ROW_BYTES_MAX};

/// The byte order mark. Files that were joined have one in their middle.
pub(crate) const MARK: &[u8] = "\u{feff}".as_bytes();
/// Programs of DOS end a file with Ctrl-Z.
pub(crate) const END_OF_FILE: u8 = 0x1a;

pub(crate) struct Text<'a> {
    input: Decoder<Box<dyn Read + 'a>>,
    /// The line of the next byte. A line ends with LF, CRLF or CR.
    line: u64,
    is_after_cr: bool,
    /// The first line of the current row.
    pub row_line: u64,
    row_bytes: usize,
}

impl<'a> Text<'a> {
    pub(crate) fn new(input: Box<dyn Read + 'a>, encoding: Option<Encoding>) -> Text<'a> {
        Text { input: Decoder::new(input, encoding), line: 1, is_after_cr: false, row_line: 1, row_bytes: 0 }
    }

    /// Returns a text of bytes that are converted already.
    pub(crate) fn of(bytes: &'a [u8]) -> Text<'a> {
        Text::new(Box::new(bytes), Some(Encoding::Bytes))
    }

    pub(crate) fn encoding(&self) -> Encoding {
        self.input.encoding()
    }

    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// Marks the next byte as the first one of a row.
    pub(crate) fn begin_row(&mut self) {
        (self.row_line, self.row_bytes) = (self.line, 0);
    }

    /// Returns an error of the current row.
    pub(crate) fn error(&self, why: impl Into<String>) -> Error {
        Error::new(Some(self.row_line), why)
    }

    /// Returns the next bytes. There are none at the end.
    pub(crate) fn peek(&mut self) -> Result<&[u8], Error> {
        if self.row_bytes > ROW_BYTES_MAX {
            return Err(self.error(format!("the row has more than {ROW_BYTES_MAX} bytes, or is not closed")));
        }
        self.input.fill_buf().map_err(|error| Error::of_input(self.line, &error))
    }

    /// Passes bytes that [`Text::peek`] has returned.
    pub(crate) fn consume(&mut self, count: usize) {
        let Some(bytes) = (count > 0).then(|| self.input.fill_buf().ok()).flatten() else { return };
        for at in memchr::memchr2_iter(b'\r', b'\n', &bytes[..count]) {
            let is_after_cr = if at == 0 { self.is_after_cr } else { bytes[at - 1] == b'\r' };
            self.line += u64::from(bytes[at] == b'\r' || !is_after_cr);
        }
        self.is_after_cr = bytes[count - 1] == b'\r';
        self.row_bytes += count;
        self.input.consume(count);
    }

    /// Passes the bytes that `is_skipped` accepts. Returns the byte after them.
    pub(crate) fn skip(&mut self, is_skipped: impl FnMut(u8) -> bool) -> Result<Option<u8>, Error> {
        self.pass(is_skipped, |_| {})
    }

    /// Like [`Text::skip`], and appends the bytes to `taken`.
    pub(crate) fn take(&mut self, taken: &mut Vec<u8>, is_taken: impl FnMut(u8) -> bool) -> Result<Option<u8>, Error> {
        self.pass(is_taken, |bytes| taken.extend_from_slice(bytes))
    }

    fn pass(&mut self, mut accepts: impl FnMut(u8) -> bool, mut keep: impl FnMut(&[u8])) -> Result<Option<u8>, Error> {
        loop {
            let bytes = self.peek()?;
            let count = bytes.iter().position(|byte| !accepts(*byte)).unwrap_or(bytes.len());
            let next = bytes.get(count).copied();
            keep(&bytes[..count]);
            self.consume(count);
            if next.is_some() || count == 0 {
                return Ok(next);
            }
        }
    }

    /// Passes white space, and the lines that begin with one of `comments`. Begins a row there, and
    /// returns its first byte.
    pub(crate) fn skip_to_row(&mut self, comments: &[u8]) -> Result<Option<u8>, Error> {
        loop {
            let next = self.skip(|byte| byte.is_ascii_whitespace() || byte == END_OF_FILE)?;
            self.begin_row();
            match next {
                Some(byte) if comments.contains(&byte) => drop(self.skip(|byte| !is_line_end(byte))?),
                Some(_) if self.peek()?.starts_with(MARK) => self.consume(MARK.len()),
                _ => return Ok(next),
            }
        }
    }
}

pub(crate) fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}
