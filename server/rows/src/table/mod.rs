//! Reads tables as spreadsheets and people write them. [`header`] finds their layout, and
//! [`records`] their cells.

mod header;
mod records;

use bytes::Bytes;

use crate::csv::BASE64_START;
use crate::error::{listed, quoted};
use crate::text::{END_OF_FILE, MARK, Text};
use crate::{Error, Notes, Options, Parser, Row, fields};
pub(crate) use header::declared_delimiter;
use header::{Columns, Header};
use records::Records;

pub(crate) struct Table {
    records: Records,
    columns: Columns,
    /// The names in the header. They are empty if there is none.
    names: Vec<String>,
    /// The places of the ignored columns that seem to have an expiry.
    expiries: Vec<usize>,
    /// The place of an ignored column with the flags of Consul.
    flags: Option<usize>,
}

pub(crate) fn has_header(head: &[u8], options: &Options) -> bool {
    Header::find(head, options).is_some()
}

impl Table {
    /// Reads up to the first row. `head` is the start of `text`.
    pub(crate) fn open(head: &[u8], text: &mut Text, options: &Options, notes: &mut Notes) -> Result<Table, Error> {
        let found = Header::find(head, options);
        let has_header = found.is_some();
        let mut header = found.map_or_else(|| Header::first_row(head, options), Ok).map_err(|error| {
            // An error of the encoding may have cut the head short.
            text.consume(head.len());
            text.peek().err().unwrap_or(error)
        })?;
        text.consume(header.at);
        if has_header {
            Records::new(header.delimiter, header.delimiter != b' ').next(text)?;
        } else {
            header.names.fill(String::new());
            notes.add("the table has no header, so its first line is a row");
        }
        let (columns, is_padded) = (header.columns(head, options)?, header.is_padded(head));
        if header.title_lines > 0 {
            notes.count("lines above the header, skipped", header.title_lines as u64);
        }
        if is_padded {
            notes.add("the spaces around cells are left out, as those in the header");
        }
        let is_ignored =
            |(place, name): &(usize, &String)| !columns.has(*place) && !["", "version"].contains(&&name[..]);
        let ignored = listed(header.names.iter().enumerate().filter(is_ignored).map(|(_, name)| name));
        if !ignored.is_empty() {
            notes.add(&format!("ignored columns: {ignored}"));
        }
        let is_expiry = |place: &usize| !columns.has(*place) && fields::is_expiry(&header.names[*place]);
        let expiries = (0..header.names.len()).filter(is_expiry).collect();
        let flags = header.names.iter().position(|name| options.is_for_consul && fields::is_same(name, "flags"));
        Ok(Table { records: Records::new(header.delimiter, is_padded), columns, names: header.names, expiries, flags })
    }

    /// Returns whether a record is a row, and not only layout.
    fn is_row(&self, cells: &[Vec<u8>], notes: &mut Notes) -> bool {
        // A key of spaces is valid.
        let has_key = cells.len() > 1 && cells.get(self.columns.key).is_some_and(|key| !key.is_empty());
        if !has_key && cells.iter().all(|cell| matches!(cell.trim_ascii(), [] | [END_OF_FILE])) {
            return false;
        }
        if cells.len() == 1 && cells[0].starts_with(b"#") {
            notes.count("comment lines, skipped", 1);
            return false;
        }
        if self.records.delimiter == b'|' && header::is_rule(&cells.join(&b'|')) {
            notes.count("lines of dashes, skipped", 1);
            return false;
        }
        let unmarked = cells.iter().map(|cell| cell.strip_prefix(MARK).unwrap_or(cell).trim_ascii());
        if !unmarked.eq(self.names.iter().map(String::as_bytes)) {
            return true;
        }
        // The key `key` can have the value `value`. Any further column shows that files were joined.
        let is_row = cells.len() == 2 && !cells[0].starts_with(MARK);
        notes.count(if is_row { "rows that equal the header, imported" } else { "repeated headers, skipped" }, 1);
        is_row
    }

    fn row(&self, mut cells: Vec<Vec<u8>>, text: &Text, notes: &mut Notes) -> Result<Row, Error> {
        let Columns { key, value, ttl } = self.columns;
        let is_too_long = cells.iter().skip(self.names.len()).any(|cell| !cell.trim_ascii().is_empty());
        if is_too_long || cells.len() <= key.max(value) {
            let error = text.error(format!("the header has {} fields, and this row {}", self.names.len(), cells.len()));
            let delimiter = quoted([self.records.delimiter]);
            return Err(error.advise(match is_too_long {
                true => format!("put quotes around each cell that has {delimiter}"),
                false => format!("add {delimiter} for an empty cell, or put quotes around a cell with a line break"),
            }));
        }
        let mut named = cells.iter().zip(&self.names).enumerate();
        if named.any(|(place, (cell, name))| name.is_empty() && !cell.is_empty() && !self.columns.has(place)) {
            notes.count("rows with an ignored cell in a column without a name", 1);
        }
        if [&b"Total"[..], b"TOTAL", b"Grand Total", b"Sum"].contains(&&cells[key][..]) {
            notes.count("rows that look like the total of a spreadsheet, imported", 1);
        }
        let ttl_ms = ttl.and_then(|ttl| cells.get(ttl)).map_or(Ok(None), |cell| fields::ttl_ms(cell));
        for &place in self.expiries.iter().filter(|place| **place < cells.len() && ttl_ms == Ok(None)) {
            fields::lose_expiry(&self.names[place], &cells[place], notes);
        }
        if self.flags.and_then(|place| cells.get(place)).is_some_and(|cell| !matches!(cell.trim_ascii(), b"" | b"0")) {
            notes.lose("keys with flags, which an import takes only from JSON", 1);
        }
        let (key, value) = (bytes_of(cells[key].clone()), bytes_of(cells.swap_remove(value)));
        let invalid = |why| text.error(why);
        Ok(Row {
            key: key.map_err(invalid)?,
            value: value.map_err(invalid)?,
            ttl_ms: ttl_ms.map_err(invalid)?,
            part: None,
        })
    }
}

impl Columns {
    fn has(&self, place: usize) -> bool {
        place == self.key || place == self.value || Some(place) == self.ttl
    }
}

fn bytes_of(cell: Vec<u8>) -> Result<Bytes, String> {
    if !cell.starts_with(BASE64_START.as_bytes()) {
        return Ok(cell.into());
    }
    fields::from_base64_object(&cell).unwrap_or_else(|| Err(format!("{} is not {BASE64_START}\"…\"}}", quoted(&cell))))
}

impl Parser for Table {
    fn next(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Option<Row>, Error> {
        while let Some(cells) = self.records.next(text)? {
            if self.is_row(&cells, notes) {
                return self.row(cells, text, notes).map(Some);
            }
        }
        Ok(None)
    }

    fn form(&self) -> String {
        match self.records.delimiter {
            b',' => "CSV with commas".to_owned(),
            b';' => "CSV with semicolons".to_owned(),
            b'\t' => "CSV with tabs".to_owned(),
            other => format!("CSV with {}", quoted([other])),
        }
    }
}
