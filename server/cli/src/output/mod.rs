//! Prints results on stdout, as text and tables for people or as JSON lines for programs, and
//! quotes users' text. [`failure`] reports errors, and [`note`] likely mistakes. [`progress`] and
//! [`spinner`] show on stderr that a command is working.

pub(crate) mod advice;
pub(crate) mod failure;
pub(crate) mod file;
pub(crate) mod note;
pub(crate) mod progress;
pub(crate) mod spinner;

use std::ffi::OsString;
use std::io::{self, IsTerminal, StdoutLock, Write};

use clap::ValueEnum;
use comfy_table::{CellAlignment, Table, presets};
use drey_core::printable;
use serde::Serialize;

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
pub(crate) struct Output {
    stdout: io::BufWriter<StdoutLock<'static>>,
    format: Format,
    terminal: bool,
}

impl Output {
    pub(crate) fn stdout(format: Format) -> Output {
        let stdout = io::stdout();
        let terminal = stdout.is_terminal();
        Output { stdout: io::BufWriter::new(stdout.lock()), format, terminal }
    }

    /// Returns true if results are printed as JSON.
    pub(crate) fn is_json(&self) -> bool {
        match self.format {
            Format::Auto => !self.terminal,
            Format::Text => false,
            Format::Json => true,
        }
    }

    /// Returns true if the user chose JSON explicitly. Commands like `drey get` print a plain value
    /// otherwise.
    pub(crate) fn is_json_explicit(&self) -> bool {
        self.format == Format::Json
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// Prepares for printing a secret: if stdout is a file, other users lose their access to it.
    pub(crate) fn make_private(&self) {
        drey_node::private_files::make_private(io::stdout());
    }

    /// Returns the number of columns of the terminal, if there is one that knows it.
    pub(crate) fn columns(&self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(self.stdout.get_ref()).ok()?;
        (size.ws_col > 0).then_some(size.ws_col.into())
    }

    /// Prints a JSON object on a line of its own.
    pub(crate) fn json(&mut self, object: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.stdout, object)?;
        self.stdout.write_all(b"\n")
    }

    /// Prints a line of text. Control characters are escaped, because text from a cluster must not
    /// control the terminal.
    pub(crate) fn line(&mut self, line: &str) -> io::Result<()> {
        self.stdout.write_all(printable::printable(line.trim_end(), usize::MAX).as_bytes())?;
        self.stdout.write_all(b"\n")
    }

    /// Prints bytes unchanged.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)
    }

    /// Returns the stream itself, for text with colors or cursor movements.
    pub(crate) fn raw(&mut self) -> &mut impl Write {
        &mut self.stdout
    }

    /// Prints a table with one line per row. The columns in `numbers` are aligned to the right.
    pub(crate) fn table(&mut self, header: &[&str], numbers: &[usize], rows: Vec<Vec<String>>) -> io::Result<()> {
        for line in table_lines(header, numbers, rows) {
            self.line(&line)?;
        }
        Ok(())
    }

    /// Flushes the buffer.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

/// Asks the user at the terminal. Anything but yes means no.
pub(crate) fn confirm(question: &str) -> bool {
    eprint!("{} [y/N] ", printable(question.as_bytes()));
    let mut answer = String::new();
    let is_yes = io::stdin().read_line(&mut answer).is_ok() && ["y", "yes"].contains(&&*answer.trim().to_lowercase());
    if !is_yes {
        eprintln!("Nothing was changed.");
    }
    is_yes
}

/// Returns the lines of a table, as [`Output::table`] prints it.
pub(crate) fn table_lines(header: &[&str], numbers: &[usize], rows: Vec<Vec<String>>) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header).add_rows(rows);
    for (index, column) in table.column_iter_mut().enumerate() {
        // Two spaces between columns, none before the first.
        column.set_padding((0, 2));
        if numbers.contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.lines().collect()
}

/// Escapes bytes for a line of text, so that they cannot move the cursor or end the line.
pub(crate) fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => printable::printable(text, usize::MAX),
        Err(_) => bytes.escape_ascii().to_string(),
    }
}

/// Like [`printable()`], but text keeps its lines and tabs.
pub(crate) fn printable_lines(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else { return printable(bytes) };
    let line = |line: &str| line.split('\t').map(|part| printable(part.as_bytes())).collect::<Vec<_>>().join("\t");
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Quotes a word for a shell. Returns none if it cannot be typed.
fn quoted(bytes: &[u8]) -> Option<String> {
    let word = std::str::from_utf8(bytes).ok().filter(|word| !word.chars().any(char::is_control))?;
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_./:@,+=-".contains(c));
    Some(if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) })
}

/// Quotes a word of a suggested command. Returns `placeholder` if the word cannot be typed.
pub(crate) fn shell_word(bytes: &[u8], placeholder: &str) -> String {
    // A word that starts with a dash would be read as an option. A single dash is an ordinary word,
    // which stands for stdin.
    let is_option = bytes.len() > 1 && bytes.starts_with(b"-");
    quoted(bytes).filter(|_| !is_option).unwrap_or_else(|| placeholder.to_owned())
}

/// Hides the password in a word that may be a mistyped URL.
pub(crate) fn without_login(word: &str) -> String {
    let parts = word.rsplit_once('@').and_then(|(login, rest)| Some((login.split_once(':')?.0, rest)));
    parts.map_or_else(|| word.to_owned(), |(start, rest)| format!("{start}:…@{rest}"))
}

/// Quotes a command line, for a suggestion. The first word is the program.
pub(crate) fn shell_line(words: &[OsString]) -> String {
    let shown = |word: &OsString| {
        let text = word.to_str().map(without_login);
        text.and_then(|text| quoted(text.as_bytes())).unwrap_or_else(|| "VALUE".to_owned())
    };
    let words = words.iter().skip(1).map(shown);
    std::iter::once("drey".to_owned()).chain(words).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_take_over_a_terminal() {
        assert_eq!(printable_lines(b"a\tb\r\n\x1b]0;c\x07"), "a\tb\\r\n\\u{1b}]0;c\\u{7}");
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
}
