//! Formats a value for the screen: as text, as JSON, as a hex dump, or as an object of Kubernetes.

use drey_core::printable::printable;
use drey_service::kubernetes::{Object, Secrets};
use ratatui_core::text::Span;

use super::json;

/// The number of bytes in a line of a hex dump.
const BYTES_PER_LINE: usize = 16;

/// Larger values are shown as JSON only on request, because each redraw indents them again.
const DETECTED_JSON_BYTES_MAX: usize = 64 << 10;

/// The format in which a value is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueFormat {
    Text,
    Json,
    Hex,
    /// The fields of an object of Kubernetes.
    Object,
    /// The fields of a Secret, with or without its data.
    Secret(Secrets),
    /// An object as JSON or as a hex dump, whichever fits.
    Stored {
        is_secret: bool,
    },
}

impl ValueFormat {
    /// Returns the most readable format for a value.
    pub(super) fn detect(value: &[u8]) -> ValueFormat {
        if let Some(object) = Object::of(value) {
            return if object.is_secret() { ValueFormat::Secret(Secrets::Hidden) } else { ValueFormat::Object };
        }
        ValueFormat::detect_plain(value)
    }

    fn detect_plain(value: &[u8]) -> ValueFormat {
        let is_structure = matches!(value.trim_ascii().first(), Some(b'{' | b'['));
        let may_indent = is_structure && value.len() <= DETECTED_JSON_BYTES_MAX;
        let is_text = |text: &str| !text.chars().any(|c| c.is_control() && !c.is_ascii_whitespace());
        match std::str::from_utf8(value) {
            Ok(_) if may_indent && json::indented(value).is_some() => ValueFormat::Json,
            Ok(text) if is_text(text) => ValueFormat::Text,
            _ => ValueFormat::Hex,
        }
    }

    /// Returns the next format, for users who press `v`.
    pub(super) fn next(self) -> ValueFormat {
        match self {
            ValueFormat::Text => ValueFormat::Json,
            ValueFormat::Json => ValueFormat::Hex,
            ValueFormat::Hex => ValueFormat::Text,
            ValueFormat::Object => ValueFormat::Stored { is_secret: false },
            ValueFormat::Stored { is_secret: false } => ValueFormat::Object,
            ValueFormat::Secret(Secrets::Hidden) => ValueFormat::Secret(Secrets::Shown),
            ValueFormat::Secret(Secrets::Shown) => ValueFormat::Stored { is_secret: true },
            ValueFormat::Stored { is_secret: true } => ValueFormat::Secret(Secrets::Hidden),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            ValueFormat::Text => "text",
            ValueFormat::Json => "JSON",
            ValueFormat::Hex => "hex",
            ValueFormat::Object | ValueFormat::Secret(Secrets::Shown) => "fields",
            ValueFormat::Secret(Secrets::Hidden) => "fields without data",
            ValueFormat::Stored { .. } => "stored",
        }
    }
}

/// Returns the lines of a value, none wider than `width`.
pub(super) fn lines(value: &[u8], format: ValueFormat, width: usize) -> Vec<String> {
    match format {
        ValueFormat::Text => wrapped(&String::from_utf8_lossy(value), width),
        ValueFormat::Json => match json::indented(value) {
            Some(text) => wrapped(&text, width),
            None => vec!["This value is not JSON. Press v for another format.".to_owned()],
        },
        ValueFormat::Hex => value.chunks(BYTES_PER_LINE).zip(0..).map(|(bytes, line)| hex(bytes, line)).collect(),
        ValueFormat::Object => object_lines(value, Secrets::Hidden, width),
        ValueFormat::Secret(secrets) => object_lines(value, secrets, width),
        ValueFormat::Stored { .. } => lines(value, ValueFormat::detect_plain(value), width),
    }
}

fn object_lines(value: &[u8], secrets: Secrets, width: usize) -> Vec<String> {
    // The key may have got another value since the format was chosen.
    let Some(object) = Object::of(value) else { return lines(value, ValueFormat::detect_plain(value), width) };
    let mut fields = object.lines(secrets);
    if object.is_secret() && secrets == Secrets::Hidden {
        fields.insert(0, "# Press v to show what is hidden.".to_owned());
    }
    wrapped(&fields.join("\n"), width)
}

/// Formats a line like `hexdump -C`.
fn hex(bytes: &[u8], line: usize) -> String {
    let byte =
        |(index, byte): (usize, &u8)| format!("{}{byte:02x} ", if index == BYTES_PER_LINE / 2 { " " } else { "" });
    let digits: String = bytes.iter().enumerate().map(byte).collect();
    let text: String =
        bytes.iter().map(|byte| if byte.is_ascii_graphic() || *byte == b' ' { *byte as char } else { '.' }).collect();
    format!("{:08x}  {digits:<50}|{text}|", line * BYTES_PER_LINE)
}

/// Wraps lines at the width, and escapes control characters.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for line in text.lines() {
        let (mut part, mut part_width) = (String::new(), 0);
        for c in line.chars() {
            let shown = match c {
                '\t' => "    ".to_owned(),
                c => printable(c.encode_utf8(&mut [0; 4]), usize::MAX),
            };
            let shown_width = if c.is_ascii() { shown.len() } else { Span::raw(&shown).width() };
            if part_width + shown_width > width.max(1) && part_width > 0 {
                lines.push(std::mem::take(&mut part));
                part_width = 0;
            }
            part.push_str(&shown);
            part_width += shown_width;
        }
        lines.push(part);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_readable_format_is_detected() {
        let forms = [b"{\"a\": 1}".as_slice(), b"{not json", b"12", b"", b"a\x00b", b"\xff"].map(ValueFormat::detect);
        assert_eq!(
            forms,
            [
                ValueFormat::Json,
                ValueFormat::Text,
                ValueFormat::Text,
                ValueFormat::Text,
                ValueFormat::Hex,
                ValueFormat::Hex
            ]
        );
        assert_eq!(lines(b"{\"a\":[1]}", ValueFormat::Json, 80), ["{", "  \"a\": [", "    1", "  ]", "}"]);
        let hex = lines(b"0123456789abcdef\n\xff", ValueFormat::Hex, 80);
        assert_eq!(hex[0], "00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  |0123456789abcdef|");
        assert_eq!(hex[1], format!("00000010  {:<50}|..|", "0a ff"));
    }

    #[test]
    fn a_secret_is_shown_only_after_a_key_press() {
        let secret = br#"{"apiVersion":"v1","kind":"Secret","data":{"password":"hunter2"}}"#;
        let formats = std::iter::successors(Some(ValueFormat::detect(secret)), |format| Some(format.next()));
        let shows = formats.take(4).map(|format| lines(secret, format, 80).concat().contains("hunter2"));
        assert_eq!(shows.collect::<Vec<_>>(), [false, true, true, false]);
    }

    #[test]
    fn long_lines_are_wrapped_and_control_characters_are_escaped() {
        assert_eq!(lines(b"abcdef\ngh\x1b", ValueFormat::Text, 4), ["abcd", "ef", "gh", "\\u{1b}"]);
        assert_eq!(lines("größe".as_bytes(), ValueFormat::Text, 3), ["grö", "ße"]);
        assert_eq!(lines("a\u{202e}b".as_bytes(), ValueFormat::Text, 80), ["a\\u{202e}b"]);
    }
}
