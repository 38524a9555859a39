//! The parts of protobuf's encoding: varints, and the fields of a message whose type is unknown.

/// The content of a field, as far as the bytes tell it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// A varint.
    Number(u64),
    /// A string, a message, or a number with a fixed size.
    Bytes(&'a [u8]),
    /// The beginning or the end of a group.
    GroupMark,
}

impl<'a> Content<'a> {
    /// Returns its bytes, of which a varint and a mark have none.
    pub fn bytes(self) -> &'a [u8] {
        match self {
            Content::Bytes(bytes) => bytes,
            Content::Number(_) | Content::GroupMark => &[],
        }
    }
}

/// The fields at the top of a message, with their numbers, up to its end or to the place at which any decoder fails.
///
/// An element of a list can have two bytes on the wire, and more than a hundred in memory. So lists are counted with
/// this before they are decoded. The fields within a group count as those of the message.
#[derive(Clone, Debug)]
pub struct Fields<'a>(pub &'a [u8]);

/// How many fields of a message are searched for a certain one.
const SEARCHED_MAX: usize = 16;

impl<'a> Fields<'a> {
    /// Returns the first string or message with this number, among the first few fields.
    pub fn find_bytes(self, wanted: u64) -> Option<&'a [u8]> {
        self.take(SEARCHED_MAX).find_map(|field| match field {
            (number, Content::Bytes(bytes)) if number == wanted => Some(bytes),
            _ => None,
        })
    }

    /// Like [`Fields::find_bytes`] for a number, which is 0 if it is missing.
    pub fn find_number(self, wanted: u64) -> u64 {
        let found = self.take(SEARCHED_MAX).find_map(|field| match field {
            (number, Content::Number(value)) if number == wanted => Some(value),
            _ => None,
        });
        found.unwrap_or(0)
    }

    /// Returns the fields of a message without groups, and then `None` if the rest is no such message.
    pub fn checked(mut self) -> impl Iterator<Item = Option<(u64, Content<'a>)>> {
        std::iter::from_fn(move || {
            if self.0.is_empty() {
                return None;
            }
            let field = self.next().filter(|(number, content)| *number > 0 && *content != Content::GroupMark);
            if field.is_none() {
                self.0 = &[];
            }
            Some(field)
        })
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (u64, Content<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        take_field(&mut self.0)
    }
}

fn take_field<'a>(message: &mut &'a [u8]) -> Option<(u64, Content<'a>)> {
    let key = take_varint(message)?;
    let number = key >> 3;
    // The lowest bits of a key are the wire type.
    let bytes = match key & 7 {
        0 => return Some((number, Content::Number(take_varint(message)?))),
        1 => 8,
        2 => usize::try_from(take_varint(message)?).ok()?,
        3 | 4 => return Some((number, Content::GroupMark)),
        5 => 4,
        _ => return None,
    };
    Some((number, Content::Bytes(message.split_off(..bytes)?)))
}

/// Takes a number of variable length.
#[inline]
pub fn take_varint(message: &mut &[u8]) -> Option<u64> {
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
pub fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Returns the number of bytes that [`put_varint`] appends.
#[inline]
pub fn varint_len(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_all_wire_types_are_found() {
        let long = [&[0x12, 0x80, 0x01][..], &[0x12; 128]].concat();
        let parts: [&[u8]; 6] = [&[0x08, 0xff, 0x7f], &long, &[0x19; 9], &[0x23, 0x24], &[0x2d; 5], &[0x32, 0x09]];
        let message = parts.concat();
        let found: Vec<_> = Fields(&message).map(|(number, content)| (number, content.bytes().len())).collect();
        assert_eq!(found, [(1, 0), (2, 128), (3, 8), (4, 0), (4, 0), (5, 4)], "the last one is cut short");
        assert_eq!(Vec::from_iter(Fields(&message).checked().map(|field| field.is_some())), [true, true, true, false]);
    }
}
