//! The RDB format of Redis and Valkey, for imports, exports, `DUMP` and `RESTORE`. Only drey's own
//! crates use it, so it can change in any release.
//!
//! Collections enter and leave as the [elements](drey_core::collection::Element) of drey's exports.
//!
//! - [`file_reader`] and [`file_writer`] have whole files, and [`payload`] single values and functions;
//! - [`value_reader`] and [`value_writer`] have the values, and [`stream_reader`] and [`stream_writer`]
//!   those that are streams;
//! - [`packs`] has the small containers within strings;
//! - [`input`] and [`output`] have lengths and strings, and [`format`] the numbers of types.

#![doc(hidden)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod file_reader;
mod file_writer;
mod format;
mod input;
mod output;
mod packs;
pub mod payload;
mod stream_reader;
mod stream_writer;
#[cfg(test)]
mod tests;
mod value_reader;
mod value_writer;

use std::io;

use bytes::Bytes;
use drey_core::collection::{Element, Kind};
pub use file_reader::{FileReader, KeyRecord, Record, begins_file};
pub use file_writer::FileWriter;
pub use format::Dialect;
pub use value_writer::ValueWriter;

/// A value, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A string.
    String(Bytes),
    /// Consecutive elements of a collection, without the fields that have expired.
    Elements {
        /// Its type.
        kind: Kind,
        /// The elements.
        elements: Vec<Element>,
        /// Whether another part follows.
        more: bool,
    },
    /// A value that drey cannot hold. This names its type.
    Foreign(&'static str),
}

/// Why bytes cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file or the connection has failed.
    #[error("{0}")]
    Io(io::Error),
    /// The input ends early.
    #[error("it is cut off")]
    Cut,
    /// No Redis writes this.
    #[error("it is damaged: {0}")]
    Damaged(&'static str),
    /// It has a version or a type that drey does not know.
    #[error("drey cannot read {0}")]
    Unknown(String),
    /// A value takes too much memory.
    #[error("a value is too large")]
    TooLarge,
    /// The dialect has no form for fields that expire.
    #[error("it has fields that expire, which this version of the format cannot hold")]
    ExpiringFields,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        if error.kind() == io::ErrorKind::UnexpectedEof { Error::Cut } else { Error::Io(error) }
    }
}

type Result<T> = std::result::Result<T, Error>;
