//! Reads and writes files with keys and values, for `drey import` and `drey export`: JSON lines or
//! CSV, optionally compressed with gzip.
//!
//! Both formats represent bytes that are not UTF-8 as `{"base64": "…"}`. In CSV, text that starts
//! like this is also written as base64, so that every value is read back unchanged.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use clap::ValueEnum;
use drey_client::proto::Entry;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
use drey_service::json::{self, JsonBytes};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// The most bytes of one row: the largest value with each byte escaped, and its key.
pub(crate) const ROW_BYTES_MAX: usize = 8 * VALUE_BYTES_MAX;

/// The start of a CSV field that has base64.
const BASE64_START: &str = "{\"base64\":";

/// A marker that is appended to each CSV file as a row of its own. If it ends up in a value
/// instead, a quote was not closed. The parser itself does not report that.
const END_MARKER: &[u8] = b"\n\x04\n";

/// The columns of a CSV file.
const COLUMNS: [&str; 3] = ["key", "value", "ttl_ms"];

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RowFormat {
    /// JSON lines, as `drey scan` prints them
    Json,
    /// Comma-separated, with the columns key, value and ttl_ms
    Csv,
}

impl RowFormat {
    /// Returns the format for a file name, ignoring `.gz` at its end.
    pub(crate) fn of(path: &Path) -> RowFormat {
        let plain = if is_gzip(path) { path.with_extension("") } else { path.to_owned() };
        let is_csv = plain.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("csv"));
        if is_csv { RowFormat::Csv } else { RowFormat::Json }
    }
}

/// Returns whether a file is compressed, according to its name.
pub(crate) fn is_gzip(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

/// A row of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) ttl_ms: Option<u64>,
}

/// A reader for the rows of a file.
pub(crate) struct Rows {
    source: Source,
    /// How many more bytes the current row may have.
    bytes_left: Rc<Cell<usize>>,
}

enum Source {
    Json {
        input: BufReader<LimitedReader>,
        line: Vec<u8>,
        number: u64,
    },
    Csv {
        input: csv::Reader<io::Chain<LimitedReader, &'static [u8]>>,
        columns: [Option<usize>; 3],
        record: csv::ByteRecord,
    },
}

impl Rows {
    /// Creates a reader. The error says what is wrong with the start of the file.
    pub(crate) fn new(format: RowFormat, input: Box<dyn Read>) -> Result<Rows, String> {
        let bytes_left = Rc::new(Cell::new(ROW_BYTES_MAX));
        let input = LimitedReader { input, bytes_left: Rc::clone(&bytes_left) };
        let source = match format {
            RowFormat::Json => Source::Json { input: BufReader::new(input), line: Vec::new(), number: 0 },
            RowFormat::Csv => {
                let mut input = csv::ReaderBuilder::new().flexible(true).from_reader(input.chain(END_MARKER));
                let columns = columns(input.headers().map_err(|error| error.to_string())?)?;
                Source::Csv { input, columns, record: csv::ByteRecord::new() }
            }
        };
        Ok(Rows { source, bytes_left })
    }

    /// Reads the next row. Returns none at the end. The error has the line number.
    pub(crate) fn next(&mut self) -> Result<Option<Row>, String> {
        self.bytes_left.set(ROW_BYTES_MAX);
        let (row, line) = match &mut self.source {
            Source::Json { input, line, number } => loop {
                line.clear();
                *number += 1;
                if input.read_until(b'\n', line).map_err(|error| format!("line {number}: {error}"))? == 0 {
                    return Ok(None);
                }
                if !line.trim_ascii().is_empty() {
                    break (row_of_json(line), *number);
                }
            },
            Source::Csv { input, columns, record } => {
                let is_row = input.read_byte_record(record).map_err(|error| error.to_string())?;
                if !is_row || record == [END_MARKER.trim_ascii()].as_slice() {
                    return Ok(None);
                }
                let line = record.position().map_or(0, csv::Position::line);
                let (fields, expected) = (record.len(), input.headers().map_or(0, csv::StringRecord::len));
                let row = if record.iter().next_back().is_some_and(|last| last.ends_with(END_MARKER)) {
                    Err("a quote is not closed".to_owned())
                } else if fields != expected {
                    Err(format!("it has {fields} fields, and the first line {expected}"))
                } else {
                    row_of_csv(record, columns)
                };
                (row, line)
            }
        };
        row.and_then(checked).map(Some).map_err(|why| format!("line {line}: {why}"))
    }
}

fn row_of_json(line: &[u8]) -> Result<Row, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct JsonRow {
        key: json::Bytes,
        value: json::Bytes,
        ttl_ms: Option<u64>,
        /// Accepted because `drey scan` prints it, but ignored: an import creates new versions.
        #[serde(default, rename = "version")]
        _version: IgnoredAny,
    }
    // The parser sees a single line, so its line number is always 1.
    let row: JsonRow = json::parse(line).map_err(|why| why.replace(" at line 1 column ", " at column "))?;
    Ok(Row { key: row.key.0, value: row.value.0, ttl_ms: row.ttl_ms })
}

/// Returns the position of each of [`COLUMNS`].
fn columns(header: &csv::StringRecord) -> Result<[Option<usize>; 3], String> {
    let unknown = header
        .iter()
        .find(|name| name.as_bytes() != END_MARKER.trim_ascii() && !COLUMNS.contains(name) && *name != "version");
    if let Some(name) = unknown {
        return Err(format!(
            "line 1: unknown column `{name}`; the columns are `key`, `value` and, if you like, `ttl_ms`"
        ));
    }
    let columns = COLUMNS.map(|column| header.iter().position(|name| name == column));
    match columns {
        [Some(_), Some(_), _] => Ok(columns),
        _ => Err("line 1: the first line must name the columns: key,value or key,value,ttl_ms".to_owned()),
    }
}

fn row_of_csv(record: &csv::ByteRecord, columns: &[Option<usize>; 3]) -> Result<Row, String> {
    let [key, value, ttl_ms] = columns.map(|column| column.and_then(|column| record.get(column)).unwrap_or_default());
    let bytes = |field: &[u8]| match field.starts_with(BASE64_START.as_bytes()) {
        true => json::parse::<json::Bytes>(field).map(|bytes| bytes.0),
        false => Ok(Bytes::copy_from_slice(field)),
    };
    let ttl_ms = match ttl_ms {
        b"" => None,
        digits => {
            let parsed = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
            Some(parsed.ok_or("ttl_ms must be a number of milliseconds, or empty")?)
        }
    };
    Ok(Row { key: bytes(key)?, value: bytes(value)?, ttl_ms })
}

/// Checks the cluster's limits here, where the line number is known.
fn checked(row: Row) -> Result<Row, String> {
    Key::new(row.key.clone()).map_err(|error| error.to_string())?;
    if row.value.len() > VALUE_BYTES_MAX {
        return Err(format!("the value has {} bytes; the maximum is {VALUE_BYTES_MAX}", row.value.len()));
    }
    match row.ttl_ms {
        Some(ttl_ms) if !(1..=TTL_MS_MAX).contains(&ttl_ms) => {
            Err(format!("ttl_ms must be between 1 and {TTL_MS_MAX}"))
        }
        _ => Ok(row),
    }
}

/// A reader that fails if a row is too long, for example because a quote is never closed.
struct LimitedReader {
    input: Box<dyn Read>,
    bytes_left: Rc<Cell<usize>>,
}

impl Read for LimitedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        // Bytes that are read ahead count for the current row. The buffer is small, so this does
        // not matter.
        match self.bytes_left.get().checked_sub(read) {
            Some(bytes_left) => self.bytes_left.set(bytes_left),
            None => return Err(io::Error::other(format!("the row has more than {ROW_BYTES_MAX} bytes"))),
        }
        Ok(read)
    }
}

/// Returns the header of a file.
pub(crate) fn header(format: RowFormat) -> Vec<u8> {
    match format {
        RowFormat::Json => Vec::new(),
        RowFormat::Csv => format!("{}\n", COLUMNS.join(",")).into_bytes(),
    }
}

/// Returns the lines for these entries.
pub(crate) fn lines(format: RowFormat, entries: &[Entry]) -> io::Result<Vec<u8>> {
    match format {
        RowFormat::Json => {
            let mut lines = Vec::new();
            for entry in entries {
                let (key, value) = (JsonBytes(&entry.key), JsonBytes(&entry.value));
                serde_json::to_writer(&mut lines, &JsonLine { key, value, ttl_ms: entry.ttl_ms })?;
                lines.push(b'\n');
            }
            Ok(lines)
        }
        RowFormat::Csv => {
            let mut lines = csv::Writer::from_writer(Vec::new());
            for entry in entries {
                let ttl_ms = entry.ttl_ms.map(|ttl_ms| ttl_ms.to_string()).unwrap_or_default();
                lines.write_record([&*field(&entry.key)?, &*field(&entry.value)?, ttl_ms.as_bytes()])?;
            }
            lines.into_inner().map_err(csv::IntoInnerError::into_error)
        }
    }
}

#[derive(Serialize)]
struct JsonLine<'a> {
    key: JsonBytes<'a>,
    value: JsonBytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

fn field(bytes: &[u8]) -> io::Result<std::borrow::Cow<'_, [u8]>> {
    if std::str::from_utf8(bytes).is_ok_and(|text| !text.starts_with(BASE64_START)) {
        return Ok(bytes.into());
    }
    Ok(serde_json::to_vec(&Base64(bytes))?.into())
}

/// Serializes bytes as base64 even if they are text.
struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use base64::Engine as _;
        serializer.collect_map([("base64", base64::engine::general_purpose::STANDARD.encode(self.0))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(format: RowFormat, file: &[u8]) -> Result<Vec<Row>, String> {
        let mut rows = Rows::new(format, Box::new(io::Cursor::new(file.to_vec())))?;
        std::iter::from_fn(|| rows.next().transpose()).collect()
    }

    #[test]
    fn written_rows_are_read_back_unchanged() {
        let values: [&[u8]; 6] = [b"", b"plain", b"a,\"b\"\r\nc", b"\xff\0", br#"{"base64":"AA=="}"#, b" \xc3\xbc "];
        let entry = |(index, value): (usize, &&'static [u8])| Entry {
            key: [value, &b"k"[..]].concat().into(),
            value: Bytes::from_static(value),
            version: 7,
            ttl_ms: (index % 2 == 0).then_some(5_000),
        };
        let entries: Vec<Entry> = values.iter().enumerate().map(entry).collect();
        let row = |entry: &Entry| Row { key: entry.key.clone(), value: entry.value.clone(), ttl_ms: entry.ttl_ms };
        let rows: Vec<Row> = entries.iter().map(row).collect();
        for format in [RowFormat::Json, RowFormat::Csv] {
            let file = [header(format), lines(format, &entries).expect("written")].concat();
            assert_eq!(read(format, &file), Ok(rows.clone()), "{}", String::from_utf8_lossy(&file));
        }
    }

    #[test]
    fn errors_have_the_line_number() {
        for (format, file, why) in [
            (RowFormat::Json, "{\"key\":\"a\",\"value\":\"\"}\n\n{\"kye\":\"b\"}\n", "line 3: "),
            (RowFormat::Json, "{\"key\":\"\",\"value\":\"\"}", "line 1: the key is empty"),
            (RowFormat::Json, "{\"key\":\"a\",\"value\":\"\",\"ttl_ms\":0}", "line 1: ttl_ms"),
            (RowFormat::Csv, "key,value\na,b\n,c\n", "line 3: the key is empty"),
            (RowFormat::Csv, "key,value\na\n", "line 2: it has 1 fields"),
            (RowFormat::Csv, "key,value\na,\"b\nc,d\n", "line 2: a quote is not closed"),
            (RowFormat::Csv, "key,value\na,b\nc,\"d", "line 3: a quote is not closed"),
            (RowFormat::Csv, "", "must name the columns"),
            (RowFormat::Csv, "a,b\n", "unknown column `a`"),
            (RowFormat::Csv, "key\na\n", "must name the columns"),
            (RowFormat::Csv, "ttl_ms,key,value\nsoon,a,b\n", "line 2: ttl_ms"),
        ] {
            let error = read(format, file.as_bytes()).expect_err(file);
            assert!(error.contains(why), "{file}: {error}");
        }
        let endless = [&b"key,value\na,\""[..], &vec![b'x'; 2 * ROW_BYTES_MAX]].concat();
        assert!(read(RowFormat::Csv, &endless).unwrap_err().contains("more than"));
    }

    #[test]
    fn the_file_name_determines_the_format() {
        let of = |name: &str| (RowFormat::of(Path::new(name)), is_gzip(Path::new(name)));
        assert_eq!(of("users.csv"), (RowFormat::Csv, false));
        assert_eq!(of("users.csv.gz"), (RowFormat::Csv, true));
        assert_eq!(of("users.jsonl.gz"), (RowFormat::Json, true));
        assert_eq!(of("users"), (RowFormat::Json, false));
    }
}
