//! The parts of a load.

use bytes::{BufMut, Bytes};

use super::Part;
use crate::codec::{Codec, Cursor, DecodeError};
use crate::error::Error;

/// A list of parts, as the log has it. Small elements take forty times as much memory when they are
/// decoded, so a write that waits keeps them in this form.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Parts(Bytes);

impl From<Vec<Part>> for Parts {
    fn from(parts: Vec<Part>) -> Parts {
        Parts(parts.to_bytes())
    }
}

impl Parts {
    /// Returns the parts. Fails if a list is longer than a replica reads.
    pub fn decode(&self) -> Result<Vec<Part>, Error> {
        Vec::from_bytes(self.0.clone()).map_err(|error| Error::invalid(format!("the parts cannot be read: {error}")))
    }

    /// Decodes one part after the other, up to the first one that cannot be read.
    pub fn iter(&self) -> impl Iterator<Item = Part> {
        let mut input = Cursor::new(self.0.clone());
        (0..input.u32().unwrap_or_default()).map_while(move |_| Part::take(&mut input, 1).ok())
    }

    pub fn count(&self) -> u32 {
        Cursor::new(self.0.clone()).u32().unwrap_or_default()
    }
}

impl Codec for Parts {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.0);
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<Parts, DecodeError> {
        input.bytes_of(|input| Vec::<Part>::take(input, depth).map(drop)).map(Parts)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }
}
