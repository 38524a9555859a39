//! Reads text as people save it, and returns it in UTF-8 without a byte order mark. All files that
//! users write go through here: settings, secrets, tokens, certificates, transactions and imports.
//!
//! [`Decoder`] converts a stream, and [`detect`] recognizes its encoding.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod decoder;
mod detect;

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

/// Converts the content of a file to text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
    let mut text = Vec::new();
    if let Err(error) = Decoder::new(bytes, None).read_to_end(&mut text) {
        let line = text.split(|byte| *byte == b'\n').count();
        return Err(invalid(format!("line {line}: {error}; save the file as UTF-8")));
    }
    String::from_utf8(text).map_err(|_| invalid("it is not text".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_encodings_give_the_same_text() {
        for filler in [0, 32_763, 65_532, 200_000] {
            let text = format!("{}café, naïve señor: 5 €, “Größe”\r\n", "x".repeat(filler));
            let marked = format!("\u{feff}{text}");
            let mut files = vec![encoding_rs::WINDOWS_1252.encode(&text).0.into_owned()];
            for text in [&text, &marked] {
                files.push(text.clone().into_bytes());
                files.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
                files.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            }
            for (number, file) in files.iter().enumerate() {
                assert!(decode(file).unwrap() == text, "file {number} after {filler} bytes");
            }
        }
    }

    #[test]
    fn single_western_words_are_windows_1252() {
        for word in
            "café naïve Ñandú São Ærø Zürich £5 20°C ½ m² œuvre it’s à Þór € €€ •••• µs Š ÄÖÜ äöüß « crème".split(' ')
        {
            let line = format!("a,{word}\r\n");
            assert_eq!(decode(&encoding_rs::WINDOWS_1252.encode(&line).0).expect(word), line);
        }
    }

    #[test]
    fn other_encodings_are_not_guessed() {
        let late = ["é\n", &"x".repeat(200_000)].concat();
        let files = [
            encoding_rs::WINDOWS_1251.encode("a\nМосква и Новгород").0.into_owned(),
            encoding_rs::WINDOWS_1250.encode("a\nzażółć gęślą jaźń").0.into_owned(),
            encoding_rs::SHIFT_JIS.encode("a\n東京タワーです").0.into_owned(),
            encoding_rs::MACINTOSH.encode("a\ncafé").0.into_owned(),
            b"caf\xc3\xa9\ncaf\xe9\n".to_vec(),
            [late.as_bytes(), b"caf\xe9\n"].concat(),
            [b"caf\xe9", &late.as_bytes()[2..], " café\n".as_bytes()].concat(),
            b"\xff\xfea\0\n\0b".to_vec(),
        ];
        for (number, file) in files.iter().enumerate() {
            assert!(decode(file).is_err_and(|error| error.to_string().starts_with("line 2: ")), "file {number}");
        }
    }
}
