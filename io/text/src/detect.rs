//! Recognizes an encoding. Of those with one byte for a character, only Windows-1252 is accepted
//! without a name, and only if nothing speaks for another one.

use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};

use crate::{Encoding, EncodingError};

/// Returns the encoding that the first bytes of a file prove.
pub(crate) fn by_start(start: &[u8]) -> Result<Option<Encoding>, EncodingError> {
    let encoding = match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(EncodingError::Utf32),
        [1..0x80, 0, 1..0x80, 0, ..] => Some(UTF_16LE),
        [0, 1..0x80, 0, 1..0x80, ..] => Some(UTF_16BE),
        _ => encoding_rs::Encoding::for_bom(start).map(|(encoding, _)| encoding),
    };
    Ok(encoding.map(Encoding::Text))
}

/// Returns whether these bytes have control characters that no text has.
pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| matches!(byte, 0..=6 | 0x0e..=0x19))
}

/// Returns where the first word begins that is UTF-8, and not ASCII. Its bytes could be
/// Windows-1252, too, but hardly ever are. An exception is `ß` before a quotation mark.
pub(crate) fn first_utf8(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    for run in bytes.chunk_by(|one, other| one.is_ascii() == other.is_ascii()) {
        if matches!(run[0], 0xc2..=0xc5 | 0xce..=0xd1 | 0xd7..=0xd9 | 0xe0..) && str::from_utf8(run).is_ok() {
            return Some(at);
        }
        at += run.len();
    }
    None
}

/// Checks that text which is not UTF-8 reads well as Windows-1252.
pub(crate) fn check_windows_1252(sample: &[u8]) -> Result<(), EncodingError> {
    let (text, _) = WINDOWS_1252.decode_without_bom_handling(sample);
    // The detector takes a run of such signs for a word in another script.
    if text.chars().all(|sign| sign.is_ascii() || "€•–—…“”‘’™".contains(sign)) {
        return Ok(());
    }
    let mut detector = chardetng::EncodingDetector::new(chardetng::Iso2022JpDetection::Deny);
    detector.feed(sample, false);
    // The domain makes it prefer western encodings, as long as the evidence is weak.
    let guess = detector.guess(Some(b"uk"), chardetng::Utf8Detection::Deny);
    if guess.decode_without_bom_handling(sample).0 != text {
        return Err(EncodingError::Unknown(guess.name()));
    }
    // The detector does not know the encodings of old Macs and of DOS, which have letters here.
    let is_odd = |(before, next): (char, char)| {
        ('\u{80}'..'\u{a0}').contains(&next)
            || (before.is_alphabetic() && "‚ƒ„‡ˆ‰˜Ÿ".contains(next))
            || (before.is_lowercase() && "ŠŒŽ".contains(next))
    };
    if text.chars().zip(text.chars().skip(1)).any(is_odd) {
        return Err(EncodingError::Unknown("macintosh"));
    }
    Ok(())
}
