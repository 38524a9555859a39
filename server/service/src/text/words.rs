//! Splits a line into words, with the quotes of Redis's inline commands.

use bytes::Bytes;

/// Splits a line into words, which can be quoted. Returns `None` if a quote is not closed.
pub fn split_words(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii();
    while !rest.is_empty() {
        // A quoted part may begin within a word, but it ends the word.
        let ends_plain = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'"' | b'\'');
        let (plain, quoted) = rest.split_at(rest.iter().position(ends_plain).unwrap_or(rest.len()));
        let (text, length) = match quoted.first() {
            Some(b'"') => double_quoted(&quoted[1..])?,
            Some(b'\'') => single_quoted(&quoted[1..])?,
            _ => Default::default(),
        };
        let (word, length) = ([plain, &text].concat(), plain.len() + length);
        if rest.get(length).is_some_and(|byte| !byte.is_ascii_whitespace()) {
            return None;
        }
        words.push(word.into());
        rest = rest[length..].trim_ascii_start();
    }
    Some(words)
}

/// Parses a word up to its closing quote. Returns the word, and its length with both quotes.
fn single_quoted(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let (mut word, mut at) = (Vec::new(), 0);
    loop {
        match text.get(at..)? {
            [b'\\', b'\'', ..] => {
                word.push(b'\'');
                at += 2;
            }
            [b'\'', ..] => return Some((word, at + 2)),
            [byte, ..] => {
                word.push(*byte);
                at += 1;
            }
            [] => return None,
        }
    }
}

/// Does the same as [`single_quoted`], with escapes for bytes that cannot be typed.
fn double_quoted(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let hex = |digit: u8| char::from(digit).to_digit(16);
    let (mut word, mut at) = (Vec::new(), 0);
    loop {
        let (byte, length) = match *text.get(at..)? {
            [b'"', ..] => return Some((word, at + 2)),
            [b'\\', b'x', high, low, ..] if hex(high).is_some() && hex(low).is_some() => {
                ((hex(high)? * 16 + hex(low)?) as u8, 4)
            }
            [b'\\', escaped, ..] => {
                let byte = match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                };
                (byte, 2)
            }
            [byte, ..] => (byte, 1),
            [] => return None,
        };
        word.push(byte);
        at += length;
    }
}
