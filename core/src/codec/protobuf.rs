//! Reads one field of a protobuf message whose type is unknown.

/// The content of a field, as far as the bytes tell it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// A varint.
    Number(u64),
    /// A string, a message, or a number with a fixed size.
    Bytes(&'a [u8]),
}

/// Takes the next field, and returns its number. The marks around a group have no content.
pub fn take_field<'a>(message: &mut &'a [u8]) -> Option<(u64, Option<Content<'a>>)> {
    let key = take_varint(message)?;
    let number = key >> 3;
    // The lowest bits of a key are the wire type.
    let bytes = match key & 7 {
        0 => return Some((number, Some(Content::Number(take_varint(message)?)))),
        1 => 8,
        2 => usize::try_from(take_varint(message)?).ok()?,
        3 | 4 => return Some((number, None)),
        5 => 4,
        _ => return None,
    };
    Some((number, Some(Content::Bytes(message.split_off(..bytes)?))))
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let last = message.iter().take(10).position(|byte| *byte < 0x80)?;
    let (varint, rest) = message.split_at(last + 1);
    *message = rest;
    Some(varint.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}
