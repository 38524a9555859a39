//! The files of `drey import` and `drey export`: rows of a key, a value and a time to live.
//!
//! [`Rows`] recognizes a file by its content, and reads it as a stream, in layers:
//!
//! 1. [`container`] unpacks gzip, and names files that are no text;
//! 2. [`text`] converts to UTF-8, and counts lines;
//! 3. [`table`], [`json`] or [`mod@env`] finds the rows.
//!
//! If a file has two plausible readings, the [`Error`] names the option that decides. What a reader
//! leaves out goes into the [`Notes`]. [`csv`] writes tables.

mod container;
pub mod csv;
mod env;
mod error;
mod fields;
mod json;
mod notes;
mod table;
mod text;

use std::io::Read;

use bytes::Bytes;
use drey_core::collection::Part;
use drey_core::limits::{TTL_MS_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
pub use drey_text::Encoding;
pub use json::part::parse_part;

pub use error::Error;
pub use notes::Notes;
use text::Text;

/// The most bytes of one row: the largest value with each byte escaped, and its key.
pub const ROW_BYTES_MAX: usize = 8 * VALUE_BYTES_MAX;

/// A row of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The time to live, if the row has one.
    pub ttl_ms: Option<u64>,
    /// Elements of a collection, in place of the value. The row has their time to live.
    pub part: Option<Box<Part>>,
}

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Any of the forms of JSON.
    Json,
    /// Objects with a key and a value, one after the other or in an array.
    Rows,
    /// One object, whose names are the keys.
    Object,
    /// The output of `consul kv export`.
    Consul,
    /// The output of `etcdctl get --write-out json`.
    Etcd,
    /// A table.
    Csv,
    /// Lines of `NAME=value`.
    Env,
}

/// What the user says about a file. All else is recognized.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The format.
    pub format: Option<Format>,
    /// The format that the file's name suggests. It only decides if the content does not.
    pub named_format: Option<Format>,
    /// The encoding.
    pub encoding: Option<Encoding>,
    /// The byte between the cells of a table.
    pub delimiter: Option<u8>,
    /// The name of the column or field with the keys, or the number of the column.
    pub key_column: Option<String>,
    /// The same for the values.
    pub value_column: Option<String>,
    /// The caller takes the flags of Consul's rows.
    pub keeps_flags: bool,
    /// The rows go to Consul's clients, so a file may be Consul's although it has no flags.
    pub is_for_consul: bool,
}

/// Finds the rows of one format.
trait Parser {
    /// Returns the next row. [`Text::begin_row`] has marked its line.
    fn next(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Option<Row>, Error>;

    /// Names the form of the file.
    fn form(&self) -> String;

    /// Returns the flags of the last row, if it names any or is one of Consul.
    fn flags(&self) -> Option<u64> {
        None
    }

    /// Returns whether the rows so far are an export of Consul.
    fn is_of_consul(&self) -> bool {
        false
    }

    /// Returns whether the rows so far are an export of etcdctl.
    fn is_of_etcd(&self) -> bool {
        false
    }
}

/// The rows of a file.
pub struct Rows<'a> {
    text: Text<'a>,
    parser: Box<dyn Parser>,
    is_gzip: bool,
    notes: Notes,
}

impl<'a> Rows<'a> {
    /// Recognizes a file.
    pub fn open(input: impl Read + 'a, options: &Options) -> Result<Rows<'a>, Error> {
        let (input, is_gzip) = container::open(Box::new(input))?;
        let (mut text, mut notes) = (Text::new(input, options.encoding), Notes::default());
        let head = text.peek()?.to_vec();
        // ASCII in UTF-16 or UTF-32 is valid UTF-8, with zero bytes between its characters.
        if options.encoding.is_none() && head.iter().take(2).any(|byte| *byte == 0) {
            return Err(Error::new(Some(1), "the text here has a zero byte").advise(error::NAME_ENCODING));
        }
        let parser: Result<Box<dyn Parser>, Error> = match format_of(&head, options) {
            Format::Csv => table::Table::open(&head, &mut text, options, &mut notes).map(|it| Box::new(it) as _),
            Format::Env => Ok(Box::new(env::Env)),
            _ => Ok(Box::new(json::Json::new(options))),
        };
        Ok(Rows { text, parser: parser?, is_gzip, notes })
    }

    /// Reads the next row, and checks it against the limits of a cluster.
    pub fn next_row(&mut self) -> Result<Option<Row>, Error> {
        let Some(row) = self.parser.next(&mut self.text, &mut self.notes)? else { return Ok(None) };
        check(&row).map(|()| Some(row)).map_err(|why| self.text.error(why))
    }

    /// Returns the flags of the last row, if it names any or is one of Consul. They are 0 without `Options::keeps_flags`.
    pub fn flags(&self) -> Option<u64> {
        self.parser.flags()
    }

    /// Returns whether the rows so far are an export of Consul.
    pub fn is_of_consul(&self) -> bool {
        self.parser.is_of_consul()
    }

    /// Returns whether the rows so far are an export of etcdctl.
    pub fn is_of_etcd(&self) -> bool {
        self.parser.is_of_etcd()
    }

    /// Says what was recognized. It is certain only after the last row.
    pub fn recognized(&self) -> String {
        format!("{}, {}{}", self.parser.form(), self.text.encoding().name(), if self.is_gzip { ", gzip" } else { "" })
    }

    /// Returns what the user should know about the rows so far.
    pub fn notes(&self) -> &Notes {
        &self.notes
    }
}

fn format_of(head: &[u8], options: &Options) -> Format {
    let is_named_table = options.named_format == Some(Format::Csv);
    match options.format {
        Some(format) => format,
        None if options.delimiter.is_some() => Format::Csv,
        None if json::begins(head) => Format::Json,
        None if env::begins(head) && !is_named_table && table::declared_delimiter(head).is_none() => Format::Env,
        None if table::has_header(head, options) => Format::Csv,
        None if head.trim_ascii().is_empty() && !is_named_table => Format::Json,
        None => options.named_format.unwrap_or(Format::Csv),
    }
}

fn check(row: &Row) -> Result<(), String> {
    Key::new(row.key.clone()).map_err(|error| error.to_string())?;
    if row.value.len() > VALUE_BYTES_MAX {
        return Err(format!("the value has {} bytes; the maximum is {VALUE_BYTES_MAX}", row.value.len()));
    }
    if row.ttl_ms.is_some_and(|ttl_ms| !(1..=TTL_MS_MAX).contains(&ttl_ms)) {
        return Err(format!("ttl_ms must be between 1 and {TTL_MS_MAX}"));
    }
    Ok(())
}
