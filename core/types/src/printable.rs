//! Makes untrusted text safe for terminals and logs: it cannot control a terminal, forge lines in a
//! log, or be endless.

use std::fmt::{self, Write};

/// A writer that escapes the characters that control a terminal or end a line, and cuts long text.
pub struct Escaped<'a, W: ?Sized> {
    writer: &'a mut W,
    chars_left: usize,
}

impl<'a, W: Write + ?Sized> Escaped<'a, W> {
    /// Writes at most `chars_max` characters to `writer`. An ellipsis replaces the rest.
    pub fn new(writer: &'a mut W, chars_max: usize) -> Escaped<'a, W> {
        Escaped { writer, chars_left: chars_max }
    }
}

impl<W: Write + ?Sized> Write for Escaped<'_, W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            match self.chars_left {
                0 => return Ok(()),
                1 => self.writer.write_char('…')?,
                _ if is_unsafe(c) => write!(self.writer, "{}", c.escape_default())?,
                _ => self.writer.write_char(c)?,
            }
            self.chars_left -= 1;
        }
        Ok(())
    }
}

/// Returns whether this is a control character, a line or paragraph separator, or changes the
/// direction of text.
fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns the text as one line of at most `chars_max` characters.
pub fn printable(text: &str, chars_max: usize) -> String {
    let mut printable = String::with_capacity(text.len().min(chars_max));
    // Writing to a string cannot fail.
    let _ = Escaped::new(&mut printable, chars_max).write_str(text);
    printable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_characters_are_escaped_and_long_text_is_cut() {
        assert_eq!(printable("gr\u{fc}n\n\u{1b}[2J\u{9b}x\u{202e}", 99), "gr\u{fc}n\\n\\u{1b}[2J\\u{9b}x\\u{202e}");
        assert_eq!(printable(&"\u{20ac}".repeat(5_000), 4), "\u{20ac}\u{20ac}\u{20ac}…");
    }
}
