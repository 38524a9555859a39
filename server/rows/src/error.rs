//! Why a file cannot be read, and what would help.

use std::{fmt, io};

use drey_core::printable::printable;
use drey_text::EncodingError;

/// The most characters of a file's text in a message.
const QUOTED_CHARS_MAX: usize = 60;

pub(crate) const NAME_ENCODING: &str =
    "--encoding NAME, such as windows-1252 or utf-16; --encoding bytes stores all bytes as they are";

/// An error in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Error {
    /// The line, counted from 1.
    pub line: Option<u64>,
    /// The cause.
    pub why: String,
    /// The options that settle it, which begin with `--`, or another way to go on.
    pub advice: Option<String>,
}

impl Error {
    pub(crate) fn new(line: Option<u64>, why: impl Into<String>) -> Error {
        Error { line, why: why.into(), advice: None }
    }

    pub(crate) fn advise(self, advice: impl Into<String>) -> Error {
        Error { advice: Some(advice.into()), ..self }
    }

    pub(crate) fn of_input(line: u64, error: &io::Error) -> Error {
        let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<EncodingError>()) else {
            return Error::new(None, error.to_string());
        };
        Error::new(Some(line), cause.to_string()).advise(NAME_ENCODING)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.line.map_or(Ok(()), |line| write!(formatter, "line {line}: "))?;
        formatter.write_str(&self.why)
    }
}

impl std::error::Error for Error {}

/// Quotes text of a file for a message.
pub(crate) fn quoted(text: impl AsRef<[u8]>) -> String {
    format!("`{}`", printable(&String::from_utf8_lossy(text.as_ref()), QUOTED_CHARS_MAX))
}

/// Quotes the first few names.
pub(crate) fn listed(names: impl IntoIterator<Item: AsRef<[u8]>>) -> String {
    names.into_iter().take(12).map(quoted).collect::<Vec<_>>().join(", ")
}
