//! Splits a table into records and cells.
//!
//! csv-core accepts any input, and drops the quotes of `"hello" she said`. So each quoted cell is
//! compared with the bytes from which it was read.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use crate::Error;
use crate::text::{MARK, Text, is_line_end};

/// A spreadsheet has at most as many columns.
const CELLS_MAX: usize = 16_384;

pub(super) struct Records {
    reader: Reader,
    pub delimiter: u8,
    /// Whether spaces around cells are only layout.
    pub is_padded: bool,
    raw: Vec<u8>,
    output: Box<[u8; 4_096]>,
}

impl Records {
    pub(super) fn new(delimiter: u8, is_padded: bool) -> Records {
        let mut reader = ReaderBuilder::new().delimiter(delimiter).build();
        // It would remove a byte order mark from its first input, which may be a part of a key.
        reader.read_field(b"\n", &mut [0]);
        Records { reader, delimiter, is_padded, raw: Vec::new(), output: Box::new([0; _]) }
    }

    /// Reads the cells of the next line that is not empty.
    pub(super) fn next(&mut self, text: &mut Text) -> Result<Option<Vec<Vec<u8>>>, Error> {
        if text.skip(is_line_end)?.is_none() {
            return Ok(None);
        }
        text.begin_row();
        if text.peek()?.strip_prefix(MARK).is_some_and(|rest| rest.starts_with(b"\"")) {
            text.consume(MARK.len());
        }
        let mut cells = Vec::new();
        while cells.len() < CELLS_MAX {
            if self.is_padded && text.skip(|byte| byte == b' ')?.is_none_or(is_line_end) && cells.is_empty() {
                return Ok(Some(vec![Vec::new()]));
            }
            let (cell, is_last) = self.cell(text)?;
            cells.push(cell);
            if is_last {
                return Ok(Some(cells));
            }
        }
        Err(text.error(format!("the row has more than {CELLS_MAX} cells")))
    }

    /// Reads a cell. Also returns whether it ends its record.
    fn cell(&mut self, text: &mut Text) -> Result<(Vec<u8>, bool), Error> {
        let (mut cell, line) = (Vec::new(), text.line());
        self.raw.clear();
        let (is_last, is_at_end) = loop {
            let input = text.peek()?;
            let (result, read, written) = self.reader.read_field(input, &mut self.output[..]);
            let is_at_end = input.is_empty();
            self.raw.extend_from_slice(&input[..read]);
            cell.extend_from_slice(&self.output[..written]);
            text.consume(read);
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break (record_end, is_at_end),
                ReadFieldResult::End => break (true, true),
            }
        };
        if !is_at_end {
            self.raw.pop();
        }
        let length = self.raw.len();
        while (self.is_padded || self.raw.starts_with(b"\"")) && self.raw.pop_if(|byte| *byte == b' ').is_some() {
            cell.pop();
        }
        let [b'"', inner @ ..] = &self.raw[..] else { return Ok((cell, is_last)) };
        let escaped = cell.iter().flat_map(|byte| std::iter::repeat_n(byte, 1 + usize::from(*byte == b'"')));
        if escaped.clone().chain(b"\"").eq(inner) {
            return Ok((cell, is_last));
        }
        // Most programs that write tabs know no quoting.
        if self.delimiter == b'\t' && !escaped.clone().eq(inner) && !inner.iter().any(u8::is_ascii_control) {
            self.raw.resize(length, b' ');
            return Ok((self.raw.clone(), is_last));
        }
        let why = match escaped.eq(inner) || inner.iter().copied().any(is_line_end) {
            true => "a quote is not closed",
            false => "text follows the closing quote of a cell",
        };
        Err(Error::new(Some(line), why).advise(r#"put the whole cell in quotes, and double those in it: """a"" b""#))
    }
}
