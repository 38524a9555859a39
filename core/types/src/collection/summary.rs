//! Plain reads and watches see only the summary of a collection. Nodes exchange it in the place of a value,
//! and so does an [`Entry`]:
//!
//! ```text
//! MARK | type u8 | elements u64 | bytes u64 | event
//! ```

use std::fmt;

use bytes::{Buf, BufMut, Bytes};

use crate::codec::{Codec, codec};
use crate::error::Error;
#[cfg(doc)]
use crate::operation::Entry;

/// Random bytes, which are no UTF-8. The store itself marks heads with a flag.
const MARK: &[u8; 16] = b"\xff\xc0\x9d\x3e\x51\xa7\x08\xe4\x6b\xd2\x17\x8c\xf5\x40\xb9\x2a";
pub(super) const FIELDS_BYTES: usize = 1 + 8 + 8;

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Fields with values.
    Hash,
    /// Values in a sequence.
    List,
    /// Members.
    Set,
    /// Members in the order of their scores.
    SortedSet,
    /// Entries with rising ids, and groups of consumers.
    Stream,
    /// A long string, in chunks.
    Bitmap,
}

codec! { enum Kind { 0: Hash, 1: List, 2: Set, 3: SortedSet, 4: Stream, 5: Bitmap } }

impl Kind {
    /// In the order of their numbers.
    const ALL: [Kind; 6] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream, Kind::Bitmap];

    /// Returns its name in all interfaces.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::Bitmap => "bitmap",
        }
    }
}

impl std::str::FromStr for Kind {
    type Err = Error;

    fn from_str(name: &str) -> Result<Kind, Error> {
        let unknown =
            || Error::invalid(format!("the type of a collection is one of {}", Kind::ALL.map(Kind::name).join(", ")));
        Kind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(unknown)
    }
}

/// The type and the size of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Summary {
    /// Its type.
    pub kind: Kind,
    /// The number of its elements.
    pub len: u64,
    /// Its size, as the bound of a bucket counts it.
    pub bytes: u64,
    /// In a change of its elements: Redis's name for that, such as `lpush`.
    pub event: Bytes,
}

codec! { struct Summary { kind, len, bytes, event } }

impl Summary {
    /// Creates a summary without an event.
    pub fn new(kind: Kind, len: u64, bytes: u64) -> Summary {
        Summary { kind, len, bytes, event: Bytes::new() }
    }

    /// Returns the value of an [`Entry`] that stands for the collection.
    pub fn to_value(&self) -> Bytes {
        let mut out = Vec::with_capacity(MARK.len() + FIELDS_BYTES + self.event.len());
        out.put_slice(MARK);
        self.put_fields(&mut out);
        out.put_slice(&self.event);
        out.into()
    }

    /// Returns the collection for which the value of an [`Entry`] stands.
    pub fn of_value(value: &Bytes) -> Option<Summary> {
        let summary = Summary::of_head(value.strip_prefix(MARK)?)?;
        Some(Summary { event: value.slice(MARK.len() + FIELDS_BYTES..), ..summary })
    }

    pub(super) fn put_fields(&self, out: &mut Vec<u8>) {
        self.kind.put(out);
        out.put_u64_le(self.len);
        out.put_u64_le(self.bytes);
    }

    pub fn of_head(head: &[u8]) -> Option<Summary> {
        let mut fields = head.get(..FIELDS_BYTES)?;
        Some(Summary::new(*Kind::ALL.get(usize::from(fields.get_u8()))?, fields.get_u64_le(), fields.get_u64_le()))
    }

    /// The number of bytes that [`Summary::of_head`] reads.
    pub const HEAD_BYTES: usize = FIELDS_BYTES;
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let element = if self.kind == Kind::Bitmap { "chunk" } else { "element" };
        write!(f, "{} with {} {element}{}", self.kind.name(), self.len, if self.len == 1 { "" } else { "s" })
    }
}
