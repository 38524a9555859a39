//! The terms of buckets with history.

use super::{ChangeKind, Entry};
use crate::codec::{Codec, codec};
use crate::codec::{Cursor, DecodeError};
use crate::operation::keyspace::locks::Attributes;
use crate::types::Version;

/// Names a state of a bucket with history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Moment {
    /// The current state.
    #[default]
    Now,
    /// The state after the write with this version.
    Version(Version),
    /// The state at this time, in milliseconds since 1970.
    TimeMs(u64),
    /// The state so many milliseconds ago, by the cluster's clock.
    AgoMs(u64),
}

impl From<Version> for Moment {
    fn from(version: Version) -> Moment {
        Moment::Version(version)
    }
}

/// The description of a bucket's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HistoryInfo {
    /// How long changes are kept.
    pub keep_ms: u64,
    /// The first version that can be read.
    pub first_version: Version,
    /// The time of that version, in milliseconds since 1970.
    pub first_ms: u64,
    /// The first version from which a watch can start.
    pub first_watchable: Version,
    /// The current version.
    pub version: Version,
    /// The size of the changed keys and of their former values. The keys of an emptied bucket only
    /// count if the bucket has a maximum size.
    pub bytes: u64,
}

/// An entry with what a bucket with history knows about it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyValue {
    /// The entry.
    pub entry: Entry,
    /// The version of the put that created the key. Puts before the history began count as one.
    pub created: Version,
    /// The number of puts since then, including that one.
    pub puts: u64,
    /// The lease that the key belongs to, or 0.
    pub lease: u64,
    pub attributes: Attributes,
}

impl KeyValue {
    /// The size of one in a reply, without its key and value.
    const OVERHEAD_BYTES: usize = 64;

    /// Describes a key.
    pub fn new(entry: Entry, created: Version, puts: u64, lease: u64) -> KeyValue {
        KeyValue { entry, created, puts, lease, attributes: Attributes::NONE }
    }

    /// Returns its approximate size in a reply.
    pub fn size(&self) -> usize {
        self.entry.key.len() + self.entry.value.len() + KeyValue::OVERHEAD_BYTES + self.attributes_len()
    }

    /// Returns the bytes that its attributes add, with the lease in front of them.
    fn attributes_len(&self) -> usize {
        if self.attributes == Attributes::NONE { 0 } else { 8 + self.attributes.encoded_len() }
    }
}

/// A version in the history of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyVersion {
    /// The version of the write.
    pub version: Version,
    /// Its time, in milliseconds since 1970. None: the write is older than the history.
    pub time_ms: Option<u64>,
    /// What the write did to the key in the end.
    pub kind: ChangeKind,
}

/// A page of the history of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct KeyHistory {
    /// The versions, newest first.
    pub versions: Vec<KeyVersion>,
    /// Whether there are older versions.
    pub more: bool,
}

/// This bit of `puts` says that a lease follows. Without one, the bytes are those of format 13. If that lease is
/// 0, the real one follows with the attributes, since format 18.
const HAS_LEASE: u64 = 1 << 63;

impl Codec for KeyValue {
    fn put(&self, out: &mut Vec<u8>) {
        self.entry.put(out);
        self.created.put(out);
        match self.lease {
            lease if self.attributes != Attributes::NONE => {
                [self.puts | HAS_LEASE, 0, lease].iter().for_each(|number| number.put(out));
                self.attributes.put(out);
            }
            0 => (self.puts & !HAS_LEASE).put(out),
            lease => [self.puts | HAS_LEASE, lease].iter().for_each(|number| number.put(out)),
        }
    }

    fn take(input: &mut Cursor, depth: usize) -> Result<KeyValue, DecodeError> {
        let (entry, created, puts) = (Entry::take(input, depth)?, Version(input.u64()?), input.u64()?);
        let (lease, attributes) = match input.optional_u64(puts & HAS_LEASE != 0)? {
            Some(0) => (input.u64()?, Attributes::take(input, depth)?),
            lease => (lease.unwrap_or(0), Attributes::NONE),
        };
        Ok(KeyValue { entry, created, puts: puts & !HAS_LEASE, lease, attributes })
    }

    fn encoded_len(&self) -> usize {
        self.entry.encoded_len()
            + if self.lease == 0 && self.attributes == Attributes::NONE { 16 } else { 24 + self.attributes_len() }
    }
}

codec! { enum Moment { 0: Now, 1: Version(version), 2: TimeMs(time_ms), 3: AgoMs(ago_ms) } }
codec! { struct HistoryInfo { keep_ms, first_version, first_ms, first_watchable, version, bytes } }
codec! { enum ChangeKind { 0: Put(entry), 1: Delete(key), 2: Expire(key), 3: Clear, 4: Drop } }
codec! { struct KeyVersion { version, time_ms, kind } }
codec! { struct KeyHistory { versions, more } }
