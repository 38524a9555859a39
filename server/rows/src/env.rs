//! Reads `.env` files: lines of `NAME=value`, with `export`, comments and quotes.
//!
//! The crates for this format replace `$NAME` with a variable of the process. That would store
//! other values than the file has, so here, `$` is an ordinary character.

use crate::text::{Text, is_line_end, is_space};
use crate::{Error, Notes, Parser, Row};

pub(crate) struct Env;

/// Returns whether the first line that is no comment is an assignment.
pub(crate) fn begins(head: &[u8]) -> bool {
    let mut text = Text::of(head);
    text.skip_to_row(b"#").is_ok() && name(&mut text).is_ok()
}

impl Parser for Env {
    fn next(&mut self, text: &mut Text, notes: &mut Notes) -> Result<Option<Row>, Error> {
        if text.skip_to_row(b"#")?.is_none() {
            return Ok(None);
        }
        let (key, mut spaces) = (name(text)?, Vec::new());
        let value = match text.take(&mut spaces, is_space)? {
            Some(quote @ (b'"' | b'\'' | b'`')) => quoted_value(text, quote, notes)?,
            _ => plain_value(text, spaces)?,
        };
        if value.windows(2).any(|pair| pair[0] == b'$' && matches!(pair[1], b'{' | b'A'..=b'Z')) {
            notes.count("values in which a $NAME stays as it is written", 1);
        }
        Ok(Some(Row { key: key.into(), value: value.into(), ttl_ms: None, part: None }))
    }

    fn form(&self) -> String {
        "lines of NAME=value (.env)".to_owned()
    }
}

/// Reads a name and its equals sign.
fn name(text: &mut Text) -> Result<Vec<u8>, Error> {
    let mut start = Vec::new();
    let next = text.take(&mut start, |byte| byte != b'=' && !is_line_end(byte))?;
    let (start, commands) = (start.trim_ascii(), ["export ", "export\t", "declare -x "]);
    let name = commands.iter().find_map(|it| start.strip_prefix(it.as_bytes())).unwrap_or(start).trim_ascii();
    let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_.-/:".contains(byte) || !byte.is_ascii();
    if next != Some(b'=') || name.is_empty() || !name.iter().all(is_of_name) {
        let error = text.error("a line of a .env file must be NAME=value, or a comment");
        return Err(error.advise("--format csv or --format json, if it is another kind of file"));
    }
    text.consume(1);
    Ok(name.to_vec())
}

/// Reads the rest of a line. A `#` begins a comment only after a space.
fn plain_value(text: &mut Text, mut line: Vec<u8>) -> Result<Vec<u8>, Error> {
    text.take(&mut line, |byte| !is_line_end(byte))?;
    let end = line.windows(2).position(|pair| is_space(pair[0]) && pair[1] == b'#').unwrap_or(line.len());
    Ok(line[..end].trim_ascii().to_vec())
}

/// Returns whether a value begins as a path of Windows does whose backslashes are not doubled.
fn is_windows_path(value: &[u8]) -> bool {
    match value {
        [drive, b':', b'\\', next, ..] => drive.is_ascii_alphabetic() && *next != b'\\',
        [b'.', b'\\', next, ..] | [b'.', b'.', b'\\', next, ..] => next.is_ascii_alphanumeric(),
        [b'\\', b'\\', rest @ ..] => {
            let host = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(byte)).count();
            host > 0 && matches!(rest[host..], [b'\\', next, ..] if next.is_ascii_alphanumeric())
        }
        _ => false,
    }
}

/// Reads a value that may have several lines. Only double quotes have escapes. Backticks are quotes, as
/// for Node.js.
fn quoted_value(text: &mut Text, quote: u8, notes: &mut Notes) -> Result<Vec<u8>, Error> {
    const AS_WRITTEN: &str = "put the value in single quotes, which keep it as it is written";
    /// What follows a closing quote where a shell writes an apostrophe.
    const APOSTROPHE: &[u8] = br"\''";

    text.consume(1);
    let is_path = quote == b'"' && is_windows_path(text.peek()?);
    if is_path {
        notes.count("paths of Windows, whose backslashes stay", 1);
    }
    let has_escapes = quote == b'"' && !is_path;
    let (mut value, mut has_control, mut has_plain_backslash) = (Vec::new(), false, false);
    loop {
        let special =
            text.take(&mut value, |byte| byte != quote && byte != b'\r' && (byte != b'\\' || !has_escapes))?;
        let special = special.ok_or_else(|| text.error("a quote is not closed"))?;
        text.consume(1);
        let rest = text.peek()?;
        let (byte, further) = match (special, rest.first()) {
            (b'\'', _) if rest.starts_with(APOSTROPHE) => (special, APOSTROPHE.len()),
            _ if special == quote => break,
            (b'\r', next) => (b'\n', usize::from(next == Some(&b'\n'))),
            (_, Some(b'n')) => (b'\n', 1),
            (_, Some(b'r')) => (b'\r', 1),
            (_, Some(b't')) => (b'\t', 1),
            (_, Some(&byte @ (b'"' | b'\\' | b'$' | b'`'))) => (byte, 1),
            _ => (special, 0),
        };
        has_control |= special == b'\\' && byte.is_ascii_control();
        has_plain_backslash |= special == b'\\' && further == 0;
        value.push(byte);
        text.consume(further);
    }
    if has_control && has_plain_backslash {
        return Err(text
            .error(r"the value has plain backslashes, so \n, \r or \t may be no escape")
            .advise(AS_WRITTEN));
    }
    match text.skip(is_space)? {
        None | Some(b'#' | b'\r' | b'\n') => Ok(value),
        Some(_) => Err(text.error("text follows the closing quote of the value").advise(AS_WRITTEN)),
    }
}
