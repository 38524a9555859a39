//! Converts a stream to UTF-8, block by block.
//!
//! A file can be ASCII for a gigabyte, so its encoding is decided at its first other byte. All
//! later bytes must fit that decision.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{DecoderResult, UTF_8, WINDOWS_1252};

use crate::detect;

const BLOCK_BYTES: usize = 64 << 10;
/// How many bytes after a block help to recognize it.
const LOOKAHEAD_BYTES: usize = 4 << 10;

/// The encoding of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Text, which is converted.
    Text(&'static encoding_rs::Encoding),
    /// Any bytes, which stay as they are.
    Bytes,
}

impl Encoding {
    /// Returns the encoding with this name: `bytes`, or a label of the WHATWG Encoding Standard.
    pub fn named(name: &str) -> Option<Encoding> {
        let name = name.to_ascii_lowercase().replace("utf16", "utf-16").replace("latin-", "latin");
        match name.trim_end_matches("-sig") {
            "bytes" | "binary" => Some(Encoding::Bytes),
            label => encoding_rs::Encoding::for_label_no_replacement(label.as_bytes()).map(Encoding::Text),
        }
    }

    /// Returns its name.
    pub fn name(self) -> &'static str {
        match self {
            Encoding::Text(encoding) => encoding.name(),
            Encoding::Bytes => "bytes",
        }
    }
}

/// Why bytes cannot be read as text. No message quotes them, because they may be a secret.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// They do not fit the encoding of the file.
    #[error("the text here is not in {0}, the encoding of the file")]
    Invalid(&'static str),
    /// They are not UTF-8, and probably have this encoding.
    #[error("the text is not UTF-8, and its encoding is uncertain: it may be {0} or windows-1252")]
    Unknown(&'static str),
    /// They are UTF-32.
    #[error("the text has the encoding UTF-32, which drey does not read")]
    Utf32,
}

/// Reads text in UTF-8. It returns all text before an error, so the caller knows the place.
pub struct Decoder<R> {
    input: R,
    has_begun: bool,
    has_ended: bool,
    /// The bytes that are read, and not converted yet.
    raw: Vec<u8>,
    /// `None` while all bytes were ASCII.
    encoding: Option<Encoding>,
    is_guessed: bool,
    converter: Option<encoding_rs::Decoder>,
    text: Vec<u8>,
    consumed: usize,
    /// The error that follows `text`.
    error: Option<EncodingError>,
}

impl<R: Read> Decoder<R> {
    /// Creates a decoder. Without an encoding, it recognizes one. A byte order mark overrides any
    /// encoding of text.
    pub fn new(input: R, encoding: Option<Encoding>) -> Decoder<R> {
        let (has_begun, has_ended, raw, is_guessed, converter, text, consumed, error) = Default::default();
        Decoder { input, has_begun, has_ended, raw, encoding, is_guessed, converter, text, consumed, error }
    }

    /// Returns the encoding of the text so far.
    pub fn encoding(&self) -> Encoding {
        let of_converter = self.converter.as_ref().map(|converter| Encoding::Text(converter.encoding()));
        of_converter.or(self.encoding).unwrap_or(Encoding::Text(UTF_8))
    }

    fn next_block(&mut self) -> io::Result<()> {
        let wanted = BLOCK_BYTES + LOOKAHEAD_BYTES - self.raw.len();
        self.has_ended = self.input.by_ref().take(wanted as u64).read_to_end(&mut self.raw)? < wanted;
        let mut length = if self.has_ended { self.raw.len() } else { BLOCK_BYTES };
        if let Err((at, error)) = self.recognize(length) {
            (length, self.error) = (at, Some(error));
        }
        self.convert(length);
        self.raw.drain(..length);
        self.has_begun = true;
        Ok(())
    }

    /// Decides on the encoding if this block needs one. An error has its place in the block.
    fn recognize(&mut self, length: usize) -> Result<(), (usize, EncodingError)> {
        let (block, sample) = (&self.raw[..length], &self.raw[..]);
        if !self.has_begun && self.encoding.is_none() {
            self.encoding = detect::by_start(block).map_err(|error| (0, error))?;
        }
        if self.encoding.is_none() && !block.is_ascii() {
            let first = encoding_rs::Encoding::ascii_valid_up_to(block);
            let invalid = str::from_utf8(sample).err().filter(|error| self.has_ended || error.error_len().is_some());
            self.encoding = Some(match invalid {
                None => Encoding::Text(UTF_8),
                Some(_) if detect::is_binary(sample) => Encoding::Bytes,
                Some(_) if detect::first_utf8(sample).is_some() => Encoding::Text(UTF_8),
                Some(_) => {
                    detect::check_windows_1252(sample).map_err(|error| (first, error))?;
                    self.is_guessed = true;
                    Encoding::Text(WINDOWS_1252)
                }
            });
        }
        match self.is_guessed.then(|| detect::first_utf8(sample)).flatten() {
            Some(at) if at < length => Err((at, EncodingError::Invalid(WINDOWS_1252.name()))),
            _ => Ok(()),
        }
    }

    fn convert(&mut self, length: usize) {
        let block = &self.raw[..length];
        self.consumed = 0;
        let Some(Encoding::Text(encoding)) = self.encoding else { return block.clone_into(&mut self.text) };
        let converter = self.converter.get_or_insert_with(|| match self.has_begun {
            true => encoding.new_decoder_without_bom_handling(),
            false => encoding.new_decoder(),
        });
        self.text.resize(converter.max_utf8_buffer_length_without_replacement(length).expect("a block is small"), 0);
        let (result, _, written) = converter.decode_to_utf8_without_replacement(block, &mut self.text, self.has_ended);
        self.text.truncate(written);
        if result != DecoderResult::InputEmpty {
            self.error = Some(EncodingError::Invalid(converter.encoding().name()));
        }
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            match self.error {
                Some(error) => return Err(io::Error::new(ErrorKind::InvalidData, error)),
                None if self.has_ended => break,
                None => self.next_block()?,
            }
        }
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
