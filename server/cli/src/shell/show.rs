//! Formats the replies of the Redis protocol, for a terminal and for a pipe.

use std::io::{self, Write};

use redis_protocol::resp2::types::OwnedFrame;

use crate::output::printable;

/// Formats a reply for people. Control characters are escaped.
pub(super) fn for_people(reply: &OwnedFrame) -> String {
    match reply {
        OwnedFrame::SimpleString(text) => printable(text),
        OwnedFrame::Error(error) => format!("error: {}", printable(error.as_bytes())),
        OwnedFrame::Integer(number) => number.to_string(),
        OwnedFrame::Null => "(nil)".to_owned(),
        OwnedFrame::BulkString(value) if value.is_empty() => "\"\"".to_owned(),
        // Keep the line breaks of longer texts, such as the reply to INFO.
        OwnedFrame::BulkString(value) if std::str::from_utf8(value).is_ok() => {
            let lines = value.split(|byte| *byte == b'\n').map(|line| printable(line.trim_ascii_end()));
            lines.collect::<Vec<_>>().join("\n").trim_end().to_owned()
        }
        OwnedFrame::BulkString(value) => format!("\"{}\"", printable(value)),
        OwnedFrame::Array(items) if items.is_empty() => "(empty)".to_owned(),
        OwnedFrame::Array(items) => {
            let width = items.len().to_string().len();
            let indent = " ".repeat(width + 2);
            let item = |(index, item)| {
                let shown = for_people(item).replace('\n', &format!("\n{indent}"));
                format!("{:>width$}) {shown}", index + 1)
            };
            items.iter().enumerate().map(item).collect::<Vec<_>>().join("\n")
        }
    }
}

/// Writes a reply for programs: the bytes of each value, followed by a newline.
pub(super) fn for_programs(reply: &OwnedFrame, output: &mut impl Write) -> io::Result<()> {
    match reply {
        OwnedFrame::SimpleString(bytes) | OwnedFrame::BulkString(bytes) => output.write_all(bytes)?,
        OwnedFrame::Error(error) => output.write_all(error.as_bytes())?,
        OwnedFrame::Integer(number) => write!(output, "{number}")?,
        OwnedFrame::Null => {}
        OwnedFrame::Array(items) => return items.iter().try_for_each(|item| for_programs(item, output)),
    }
    output.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_formatted() {
        let bulk = |bytes: &[u8]| OwnedFrame::BulkString(bytes.to_vec());
        assert_eq!(for_people(&bulk(b"two words")), "two words");
        assert_eq!(for_people(&bulk(b"a\r\nb\x1b[2J\r\n")), "a\nb\\u{1b}[2J");
        assert_eq!(for_people(&bulk(b"\xff\0")), "\"\\xff\\x00\"");
        let nested = OwnedFrame::Array(vec![OwnedFrame::Null, OwnedFrame::Array(vec![bulk(b"a"), bulk(b"")])]);
        assert_eq!(for_people(&nested), "1) (nil)\n2) 1) a\n   2) \"\"");
        let mut written = Vec::new();
        for_programs(&nested, &mut written).expect("written");
        assert_eq!(written, b"\na\n\n");
    }
}
