//! Reads text in UTF-8, or in the encoding that its byte order mark names. All files that users
//! write go through here: settings, secrets, tokens, certificates, transactions and imports.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod decoder;

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

pub use decoder::{Decoder, Encoding, EncodingError};

/// Reads a whole file of text.
pub fn read_file(path: &Path, bytes_max: usize) -> io::Result<String> {
    decode(&read_bytes(File::open(path)?, bytes_max)?)
}

/// Reads all bytes of an input, which may be huge or endless.
pub fn read_bytes(input: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it has more than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Converts the content of a file to text. UTF-16 without its mark is refused for its zero bytes.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let mut text = Vec::new();
    let outcome = Decoder::new(bytes, None).read_to_end(&mut text);
    let (valid, error) = match (text.iter().position(|byte| *byte == 0), outcome) {
        (None, Ok(_)) => return String::from_utf8(text).map_err(io::Error::other),
        (None, Err(error)) => (text.len(), error.to_string()),
        (Some(zero), _) => (zero, "it has a zero byte".to_owned()),
    };
    let line = text[..valid].split(|byte| *byte == b'\n').count();
    Err(io::Error::new(ErrorKind::InvalidData, format!("line {line}: {error}; save the file as UTF-8")))
}

/// Converts the content of a file in which only the ASCII matters. Invalid bytes are replaced.
pub fn decode_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_gives_the_same_text_as_plain_utf_8() {
        for filler in [0, 32_763, 65_532, 200_000] {
            let text = format!("{}café, naïve señor: 5 €, “Größe”\r\n", "x".repeat(filler));
            let marked = format!("\u{feff}{text}");
            let files = [
                text.clone().into_bytes(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.into_bytes(),
            ];
            for (number, file) in files.iter().enumerate() {
                assert!(decode(file).unwrap() == text, "file {number} after {filler} bytes");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let late = ["é\n", &"x".repeat(200_000)].concat();
        let files = [
            encoding_rs::WINDOWS_1252.encode("a\ncafé").0.into_owned(),
            encoding_rs::WINDOWS_1251.encode("a\nМосква и Новгород").0.into_owned(),
            encoding_rs::SHIFT_JIS.encode("a\n東京タワーです").0.into_owned(),
            [late.as_bytes(), b"caf\xe9\n"].concat(),
            b"\xff\xfea\0\n\0b".to_vec(),
            b"\n\0a\0".to_vec(),
        ];
        for (number, file) in files.iter().enumerate() {
            assert!(decode(file).is_err_and(|error| error.to_string().starts_with("line 2: ")), "file {number}");
        }
    }
}
