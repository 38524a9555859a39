//! Finds the header of a table in its first lines, and with it the delimiter and the columns.

use super::records::Records;
use crate::error::{listed, quoted};
use crate::fields::{NAME_COLUMNS, Role, other_ttl};
use crate::text::{Text, is_line_end};
use crate::{Error, Options};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The most lines of a title, without the empty ones.
const TITLE_LINES_MAX: usize = 30;
const HEADER_BYTES_MAX: usize = 30_000;
/// The number of records that decide whether a table is padded.
const SAMPLE_RECORDS: usize = 100;

/// A line that may be the header.
pub(super) struct Header {
    /// Its offset in the file.
    pub at: usize,
    /// The number of lines above it that have text.
    pub title_lines: usize,
    pub delimiter: u8,
    pub names: Vec<String>,
}

/// The places of the columns.
pub(super) struct Columns {
    pub key: usize,
    pub value: usize,
    pub ttl: Option<usize>,
}

/// Returns the delimiter that a first line such as `sep=;` declares for Excel.
pub(crate) fn declared_delimiter(head: &[u8]) -> Option<u8> {
    let line = head.split(|byte| is_line_end(*byte)).next()?;
    let (start, rest) = line.strip_prefix(b"\"").unwrap_or(line).split_at_checked(4)?;
    let (&delimiter, rest) = rest.split_first()?;
    let is_alone = rest.iter().all(|byte| [delimiter, b'"', b' '].contains(byte));
    let is_sign = delimiter.is_ascii() && !delimiter.is_ascii_alphanumeric() && delimiter != b'"';
    (start.eq_ignore_ascii_case(b"sep=") && is_alone && is_sign).then_some(delimiter)
}

/// Returns each of the first lines, split at each delimiter that the table may have.
fn candidates(head: &[u8], options: &Options) -> impl Iterator<Item = Header> {
    let declared = declared_delimiter(head);
    let delimiters = options.delimiter.or(declared).map_or(DELIMITERS.to_vec(), |only| vec![only]);
    let starts = (0..head.len()).filter(|at| *at == 0 || is_line_end(head[at - 1]));
    let has_text =
        |at: &usize| head[*at..].iter().find(|byte| !b",;\t \"".contains(byte)).is_some_and(|byte| !is_line_end(*byte));
    let lines = starts.filter(has_text).skip(usize::from(declared.is_some())).take(TITLE_LINES_MAX + 1);
    lines.enumerate().flat_map(move |(title_lines, at)| {
        delimiters.clone().into_iter().filter_map(move |delimiter| {
            let cells = Records::new(delimiter, delimiter != b' ').next(&mut Text::of(&head[at..])).ok()??;
            let names = cells.iter().map(|cell| String::from_utf8_lossy(cell).into_owned()).collect();
            Some(Header { at, title_lines, delimiter, names })
        })
    })
}

/// Returns whether a line only separates the header of a Markdown table from its rows.
pub(super) fn is_rule(line: &[u8]) -> bool {
    line.contains(&b'|') && line.windows(2).any(|pair| pair == b"--") && line.iter().all(|byte| b"|-: ".contains(byte))
}

fn number(column: &Option<String>) -> Option<usize> {
    column.as_ref()?.parse::<usize>().ok()?.checked_sub(1)
}

impl Header {
    /// Returns the first line that names both columns.
    pub(super) fn find(head: &[u8], options: &Options) -> Option<Header> {
        let are_numbers = number(&options.key_column).and(number(&options.value_column)).is_some();
        let names = if are_numbers { &Options::default() } else { options };
        let has = |header: &Header, role, column| number(column).is_some() || !header.places(role, names).is_empty();
        candidates(head, options)
            .find(|header| has(header, Role::Key, &names.key_column) && has(header, Role::Value, &names.value_column))
    }

    /// Returns the first row of a table without a header. The user must have numbered its columns.
    pub(super) fn first_row(head: &[u8], options: &Options) -> Result<Header, Error> {
        if head.trim_ascii().is_empty() {
            return Err(Error::new(None, "the file is empty, and a table must name the columns `key` and `value`"));
        }
        if number(&options.key_column).is_none()
            && head.len() > HEADER_BYTES_MAX
            && !head.iter().copied().any(is_line_end)
        {
            return Err(Error::new(
                Some(1),
                format!("it is not JSON, and no header: it has more than {HEADER_BYTES_MAX} bytes"),
            ));
        }
        let split: Vec<Header> = candidates(head, options).filter(|line| line.names.len() > 1).collect();
        if let Some((key, value)) = number(&options.key_column).zip(number(&options.value_column)) {
            let mut fitting = split.into_iter().filter(|row| row.title_lines == 0 && row.names.len() > key.max(value));
            let why = match (fitting.next(), fitting.next()) {
                (Some(row), None) => return Ok(row),
                (Some(_), Some(_)) => "the first row has several kinds of delimiters".to_owned(),
                (None, _) => format!("the first row has no column {}", key.max(value) + 1),
            };
            return Err(Error::new(Some(1), why).advise("--delimiter CHARACTER"));
        }
        let Some(line) = split.iter().find(|line| line.names.iter().filter(|name| !name.is_empty()).count() > 1) else {
            let why = "it is not JSON, nor NAME=value, and a table must name the columns `key` and `value`";
            return Err(Error::new(Some(1), why).advise("--format FORMAT, or --delimiter CHARACTER"));
        };
        let [key, value] =
            [options.key_column.as_deref().unwrap_or("key"), options.value_column.as_deref().unwrap_or("value")]
                .map(quoted);
        let why = format!("the header must name the columns {key} and {value}, but has {}", listed(&line.names));
        Err(line.error(head, why).advise(format!("{NAME_COLUMNS}; without a header, their numbers, from 1")))
    }

    pub(super) fn columns(&self, head: &[u8], options: &Options) -> Result<Columns, Error> {
        if let Some(&place) = self.places(Role::OtherTtl, options).first() {
            let (why, advice) = other_ttl(&self.names[place]);
            return Err(self.error(head, why).advise(advice));
        }
        let place = |role, column: &Option<String>, advice: &str| match self.places(role, options)[..] {
            [] => Ok(number(column)),
            [place] => Ok(Some(place)),
            [one, other, ..] => {
                let why = format!("columns {} and {} are both {}", one + 1, other + 1, quoted(&self.names[one]));
                Err(self.error(head, why).advise(advice))
            }
        };
        let found = |place: Option<usize>| place.expect("the header was chosen for these columns");
        Ok(Columns {
            key: found(place(Role::Key, &options.key_column, "--key-column NUMBER")?),
            value: found(place(Role::Value, &options.value_column, "--value-column NUMBER")?),
            ttl: place(Role::Ttl, &None, "remove one of them")?,
        })
    }

    /// Returns whether the header and most rows have spaces beside their first delimiter, as in
    /// `key, value`.
    pub(super) fn is_padded(&self, head: &[u8]) -> bool {
        let mut padded = head[self.at..].split(|byte| is_line_end(*byte)).filter_map(|line| {
            let (before, after) = line.split_at(line.iter().position(|byte| *byte == self.delimiter)?);
            (after.len() > 1 && !is_rule(line)).then(|| before.ends_with(b" ") || after[1] == b' ')
        });
        let is_header_padded = padded.next() == Some(true) && self.delimiter != b' ';
        is_header_padded && padded.take(SAMPLE_RECORDS).map(|is| if is { 1 } else { -1 }).sum::<i32>() > 0
    }

    fn places(&self, role: Role, options: &Options) -> Vec<usize> {
        (0..self.names.len()).filter(|place| Role::of(&self.names[*place], options) == role).collect()
    }

    fn error(&self, head: &[u8], why: String) -> Error {
        let mut above = Text::of(&head[..self.at]);
        Error::new(above.skip(|_| true).ok().map(|_| above.line()), why)
    }
}
