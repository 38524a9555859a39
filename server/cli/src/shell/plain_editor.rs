//! Reads the lines of the shell without history or completion, in a program that is built without
//! the feature `terminal-ui`.

use std::io::{self, Write};

use super::commands::Commands;
use super::open_quote;
use crate::{CommonArgs, Failure};

/// Reads lines from the terminal.
pub(super) struct Editor;

impl Editor {
    pub(super) fn new(_: &CommonArgs, _: &Commands) -> Result<Editor, Failure> {
        Ok(Editor)
    }

    /// Does nothing, because only completion needs the bucket.
    pub(super) fn set_bucket(&self, _: String) {}

    /// Reads the next command, which continues while a quote is open. Returns none at the end.
    pub(super) fn read(&mut self, prompt: String) -> Result<Option<String>, Failure> {
        print!("{prompt}> ");
        io::stdout().flush()?;
        let mut command = String::new();
        loop {
            let read = io::stdin().read_line(&mut command);
            if read.map_err(|error| Failure::local("cannot read from the terminal", &error))? == 0 {
                return Ok(None);
            }
            if open_quote(None, &command).is_none() {
                return Ok(Some(command));
            }
        }
    }
}
