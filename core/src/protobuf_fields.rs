//! Walks the fields of a protobuf message without decoding them, so that its lists can be counted
//! first. An element of a list can have two bytes on the wire, and more than a hundred in memory.

use crate::codec::protobuf::{Content, take_field};

/// A field at the top of a message. Each element of a list of messages is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Field {
    /// Its number in the message's definition.
    pub number: usize,
    /// The length of its content, unless that is a number of variable length.
    pub bytes: usize,
}

/// Returns the fields of a message, up to its end or to the place at which any decoder fails. The
/// fields within a group count as those of the message.
pub fn fields(message: &[u8]) -> impl Iterator<Item = Field> {
    contents(message).map(|(number, content)| Field { number, bytes: content.len() })
}

/// Returns the same fields as their numbers with their contents.
pub fn contents(mut message: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let (number, content) = take_field(&mut message)?;
        Some((usize::try_from(number).ok()?, if let Some(Content::Bytes(bytes)) = content { bytes } else { &[][..] }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_all_wire_types_are_found() {
        let long = [&[0x12, 0x80, 0x01][..], &[0x12; 128]].concat();
        let parts: [&[u8]; 6] = [&[0x08, 0xff, 0x7f], &long, &[0x19; 9], &[0x23, 0x24], &[0x2d; 5], &[0x32, 0x09]];
        let message = parts.concat();
        let found: Vec<_> = fields(&message).map(|field| (field.number, field.bytes)).collect();
        assert_eq!(found, [(1, 0), (2, 128), (3, 8), (4, 0), (4, 0), (5, 4)], "the last one is cut short");
    }
}
