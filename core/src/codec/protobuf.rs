//! The parts of protobuf's encoding: varints, and the fields of a message whose type is unknown.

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

/// Takes a number of variable length.
#[inline]
pub(crate) fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *message.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Appends a number of variable length.
#[inline]
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Returns the number of bytes that [`put_varint`] appends.
#[inline]
pub(crate) fn varint_len(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}
