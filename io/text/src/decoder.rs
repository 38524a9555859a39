//! Converts a stream to UTF-8, block by block.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{DecoderResult, UTF_8};

const BLOCK_BYTES: usize = 64 << 10;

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

/// Bytes do not fit the encoding with this name. The message does not quote them, because they may
/// be a secret.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the text here is not {0}")]
pub struct EncodingError(pub &'static str);

/// Reads text in UTF-8. It returns all text before an error, so the caller knows the place.
pub struct Decoder<R> {
    input: R,
    has_ended: bool,
    /// `None` for [`Encoding::Bytes`].
    converter: Option<encoding_rs::Decoder>,
    raw: Vec<u8>,
    text: Vec<u8>,
    consumed: usize,
    /// The error that follows `text`.
    error: Option<EncodingError>,
}

impl<R: Read> Decoder<R> {
    /// Creates a decoder. The default is UTF-8. A byte order mark overrides any encoding of text.
    pub fn new(input: R, encoding: Option<Encoding>) -> Decoder<R> {
        let converter = match encoding.unwrap_or(Encoding::Text(UTF_8)) {
            Encoding::Text(encoding) => Some(encoding.new_decoder()),
            Encoding::Bytes => None,
        };
        Decoder { input, has_ended: false, converter, raw: Vec::new(), text: Vec::new(), consumed: 0, error: None }
    }

    /// Returns the encoding of the text so far.
    pub fn encoding(&self) -> Encoding {
        self.converter.as_ref().map_or(Encoding::Bytes, |converter| Encoding::Text(converter.encoding()))
    }

    fn next_block(&mut self) -> io::Result<()> {
        self.raw.clear();
        let length = self.input.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut self.raw)?;
        self.has_ended = length < BLOCK_BYTES;
        self.consumed = 0;
        let Some(converter) = &mut self.converter else {
            std::mem::swap(&mut self.raw, &mut self.text);
            return Ok(());
        };
        self.text.resize(converter.max_utf8_buffer_length_without_replacement(length).expect("a block is small"), 0);
        let (result, _, written) =
            converter.decode_to_utf8_without_replacement(&self.raw, &mut self.text, self.has_ended);
        self.text.truncate(written);
        self.error = (result != DecoderResult::InputEmpty).then(|| EncodingError(converter.encoding().name()));
        Ok(())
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
