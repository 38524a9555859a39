//! Prints results on stdout, as text and tables for people or as JSON lines for programs, and
//! formats numbers and keys.

use base64::Engine as _;
use clap::ValueEnum;
use comfy_table::{CellAlignment, Table, presets};
use serde::{Serialize, Serializer};
use std::ffi::OsString;
use std::io::{self, IsTerminal, StdoutLock, Write};
use std::os::unix::ffi::OsStrExt;

use drey_core::printable;

/// The output format of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Text on a terminal, JSON otherwise
    Auto,
    /// Text and tables
    Text,
    /// One JSON object per line
    Json,
}

/// The buffered stdout, with the chosen format.
pub(super) struct Output {
    stdout: io::BufWriter<StdoutLock<'static>>,
    format: Format,
    terminal: bool,
}

impl Output {
    pub(super) fn stdout(format: Format) -> Output {
        let stdout = io::stdout();
        let terminal = stdout.is_terminal();
        Output { stdout: io::BufWriter::new(stdout.lock()), format, terminal }
    }

    /// Returns true if results are printed as JSON.
    pub(super) fn is_json(&self) -> bool {
        match self.format {
            Format::Auto => !self.terminal,
            Format::Text => false,
            Format::Json => true,
        }
    }

    /// Returns true if the user chose JSON explicitly. Commands like `drey get` print a plain value
    /// otherwise.
    pub(super) fn is_json_explicit(&self) -> bool {
        self.format == Format::Json
    }

    pub(super) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Returns the number of columns of the terminal, if there is one that knows it.
    pub(super) fn columns(&self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(self.stdout.get_ref()).ok()?;
        (size.ws_col > 0).then_some(size.ws_col.into())
    }

    /// Prints a JSON object on a line of its own.
    pub(super) fn json(&mut self, object: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.stdout, object)?;
        self.stdout.write_all(b"\n")
    }

    /// Prints a line of text. Control characters are escaped, because text from a cluster must not
    /// control the terminal.
    pub(super) fn line(&mut self, line: &str) -> io::Result<()> {
        self.stdout.write_all(printable::printable(line.trim_end(), usize::MAX).as_bytes())?;
        self.stdout.write_all(b"\n")
    }

    /// Prints bytes unchanged.
    pub(super) fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)
    }

    /// Returns the stream itself, for text with colors or cursor movements.
    pub(super) fn raw(&mut self) -> &mut impl Write {
        &mut self.stdout
    }

    /// Prints a table with one line per row. The columns in `numbers` are aligned to the right.
    pub(super) fn table(&mut self, header: &[&str], numbers: &[usize], rows: Vec<Vec<String>>) -> io::Result<()> {
        for line in table_lines(header, numbers, rows) {
            self.line(&line)?;
        }
        Ok(())
    }

    /// Flushes the buffer.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

/// Returns the lines of a table, as [`Output::table`] prints it.
pub(super) fn table_lines(header: &[&str], numbers: &[usize], rows: Vec<Vec<String>>) -> Vec<String> {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_header(header).add_rows(rows);
    for (index, column) in table.column_iter_mut().enumerate() {
        // Two spaces between columns, none before the first.
        column.set_padding((0, 2));
        if numbers.contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.lines().collect()
}

/// Serializes bytes as a string if they are text, otherwise as `{"base64": "…"}`.
pub(crate) struct JsonBytes<'a>(pub(crate) &'a [u8]);

impl Serialize for JsonBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Base64 {
            base64: String,
        }
        match std::str::from_utf8(self.0) {
            Ok(text) if self.0.iter().all(|byte| is_text_byte(*byte)) => serializer.serialize_str(text),
            _ => Base64 { base64: base64::engine::general_purpose::STANDARD.encode(self.0) }.serialize(serializer),
        }
    }
}

/// Returns false for zeros and most control characters. UTF-8 allows them, but JSON needs six
/// characters for each.
fn is_text_byte(byte: u8) -> bool {
    byte >= b' ' || matches!(byte, b'\t' | b'\n' | b'\r')
}

/// Escapes bytes for a line of text, so that they cannot move the cursor or end the line.
pub(crate) fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => printable::printable(text, usize::MAX),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

/// Quotes a word for a shell. Returns none if it cannot be typed.
fn quoted(bytes: &[u8]) -> Option<String> {
    let word = std::str::from_utf8(bytes).ok().filter(|word| !word.chars().any(char::is_control))?;
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_./:@,+=-".contains(c));
    Some(if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) })
}

/// Quotes a word of a suggested command. Returns `placeholder` if the word cannot be typed.
pub(super) fn shell_word(bytes: &[u8], placeholder: &str) -> String {
    // A word that starts with a dash would be read as an option. A single dash is an ordinary word,
    // which stands for stdin.
    let is_option = bytes.len() > 1 && bytes.starts_with(b"-");
    quoted(bytes).filter(|_| !is_option).unwrap_or_else(|| placeholder.to_owned())
}

/// Quotes a command line, for a suggestion. The first word is the program.
pub(super) fn shell_line(words: &[OsString]) -> String {
    let words = words.iter().skip(1).map(|word| quoted(word.as_bytes()).unwrap_or_else(|| "VALUE".to_owned()));
    std::iter::once("drey".to_owned()).chain(words).collect::<Vec<_>>().join(" ")
}

/// Formats a number: `1,234,567`.
pub(crate) fn format_count(number: u64) -> String {
    let digits = number.to_string();
    let mut formatted = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

/// Formats a number with its unit: `1 row`, `2,000 rows`.
pub(super) fn format_quantity(number: u64, thing: &str) -> String {
    format!("{} {thing}{}", format_count(number), if number == 1 { "" } else { "s" })
}

/// Formats a number of bytes: `12.3 MiB`.
pub(crate) fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut scaled = bytes as f64 / 1_024.0;
    let mut unit = 0;
    while scaled >= 1_023.95 && unit + 1 < UNITS.len() {
        scaled /= 1_024.0;
        unit += 1;
    }
    format!("{scaled:.1} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_text_become_base64() {
        let json = |bytes: &[u8]| serde_json::to_string(&JsonBytes(bytes)).expect("it can be written");
        assert_eq!(json(b""), r#""""#);
        assert_eq!(json("gr\u{fc}n\n".as_bytes()), "\"gr\u{fc}n\\n\"");
        assert_eq!(json(b"\xff\x00"), r#"{"base64":"/wA="}"#);
    }

    #[test]
    fn text_cannot_take_over_a_terminal() {
        assert_eq!(printable(b"a\x1b[2Jb\n\xc2\x9bc"), "a\\u{1b}[2Jb\\n\\u{9b}c");
        assert_eq!(printable("gr\u{fc}n".as_bytes()), "gr\u{fc}n");
        assert_eq!(printable(b"\xff\x1b"), "\\xff\\x1b");
    }

    #[test]
    fn suggested_commands_can_be_typed() {
        let word = |bytes: &[u8]| shell_word(bytes, "KEY");
        assert_eq!(
            [word(b"user/1"), word(b"two words"), word(b""), word(b"it's"), word(b"\xff"), word(b"-x")],
            ["user/1", "'two words'", "''", r"'it'\''s'", "KEY", "KEY"]
        );
        let line = ["/bin/drey", "set", "k", "a b", "--ttl=5m"].map(OsString::from);
        assert_eq!(shell_line(&line), "drey set k 'a b' --ttl=5m");
    }

    #[test]
    fn sizes_are_formatted_with_the_largest_unit() {
        let formatted = [0, 1_023, 1_024, 12_897_484, 1_048_575, u64::MAX].map(format_bytes);
        assert_eq!(formatted, ["0 B", "1023 B", "1.0 KiB", "12.3 MiB", "1.0 MiB", "16384.0 PiB"]);
        assert_eq!([0, 999, 1_000, 1_234_567].map(format_count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([1, 2_000].map(|number| format_quantity(number, "row")), ["1 row", "2,000 rows"]);
    }
}
