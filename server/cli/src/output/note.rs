//! A remark on stderr about a command that may not do what its user means. It changes neither stdout nor the exit code.

use std::fmt;
use std::io::{self, Write};

use super::printable;

/// What drey has understood, and the commands that may have been meant.
#[derive(Debug)]
pub(crate) struct Note {
    pub(super) text: String,
    pub(super) next: Vec<String>,
}

impl Note {
    pub(crate) fn new(text: impl Into<String>) -> Note {
        Note { text: text.into(), next: Vec::new() }
    }

    /// Adds a command to try.
    pub(crate) fn suggest(mut self, command: impl Into<String>) -> Note {
        self.next.push(command.into());
        self
    }

    /// Writes the note to stderr, and ignores a closed stderr.
    pub(crate) fn report(&self) {
        drop(io::stderr().write_all(self.to_string().as_bytes()));
    }
}

/// Writes a note to stderr, if there is one.
pub(crate) fn report(note: Option<Note>) {
    if let Some(note) = note {
        note.report();
    }
}

impl fmt::Display for Note {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "note: {}", printable(self.text.as_bytes()))?;
        self.next.iter().try_for_each(|next| writeln!(formatter, "  try: {}", printable(next.as_bytes())))
    }
}
