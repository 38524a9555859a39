//! Reads and writes the fields of protobuf messages for which this crate has no types.

pub(crate) use drey_core::codec::protobuf::Content;
use drey_core::codec::protobuf::take_field;

/// How many fields of a message are searched for a certain one.
const SEARCHED_MAX: usize = 16;

/// The bytes are no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The fields of a message with their numbers. An error is the last item.
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    /// Returns the first string or message with this number, among the first few fields.
    pub(crate) fn find_bytes(self, wanted: u64) -> Option<&'a [u8]> {
        self.take(SEARCHED_MAX).find_map(|field| match field {
            Ok((number, Content::Bytes(bytes))) if number == wanted => Some(bytes),
            _ => None,
        })
    }

    /// Like [`Fields::find_bytes`] for a number, which is 0 if it is missing.
    pub(crate) fn find_number(self, wanted: u64) -> u64 {
        let found = self.take(SEARCHED_MAX).find_map(|field| match field {
            Ok((number, Content::Number(value))) if number == wanted => Some(value),
            _ => None,
        });
        found.unwrap_or(0)
    }

    fn field(&mut self) -> Result<(u64, Content<'a>), Malformed> {
        match take_field(&mut self.0) {
            Some((number @ 1.., Some(content))) => Ok((number, content)),
            _ => Err(Malformed),
        }
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u64, Content<'a>), Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        Some(self.field().inspect_err(|_| self.0 = &[]))
    }
}

/// A message that is being written.
#[cfg(test)]
#[derive(Default)]
pub(crate) struct Message(pub(crate) Vec<u8>);

#[cfg(test)]
impl Message {
    pub(crate) fn number(self, number: u64, value: u64) -> Message {
        self.varint(number << 3).varint(value)
    }

    pub(crate) fn bytes(self, number: u64, bytes: impl AsRef<[u8]>) -> Message {
        let mut message = self.varint(number << 3 | 2).varint(bytes.as_ref().len() as u64);
        message.0.extend_from_slice(bytes.as_ref());
        message
    }

    fn varint(mut self, mut value: u64) -> Message {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
        self
    }
}

#[cfg(test)]
impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
