//! Entries, and the pages and changes that have them.

#![allow(missing_docs, reason = "the types to which these convert describe each variant")]

use bytes::Bytes;

use super::convert::{Convert, convertible, mirror};
use crate::collection::{Part, Summary};
use crate::error::Error;
use crate::internal::{self as typed, Content};
use crate::types::{Version, ViewId};

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value. Empty if only keys were requested. It may stand for a [collection](Entry::collection).
    pub value: Bytes,
    /// The version of the write that set it.
    pub version: Version,
    /// The remaining time to live, at least 1. None: the key does not expire. In the reply to a
    /// write it is exact. In the reply to a read it depends on this node's estimate of the group's
    /// clock.
    pub ttl_ms: Option<u64>,
}

/// A page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Page {
    pub entries: Vec<Entry>,
    pub version: Version,
    pub next: Option<ViewId>,
    pub more: bool,
}

/// Changes of a bucket, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Changes {
    pub changes: Vec<Change>,
    pub next: Version,
}

/// A change of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Change {
    /// The version of the write. All changes by one write have the same version.
    pub version: Version,
    /// What happened.
    pub kind: ChangeKind,
    /// The entry before the change, if it was requested, existed, and was kept.
    pub previous: Option<Entry>,
}

/// The kinds of changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    /// A key has a new value or another time to live.
    Put(Entry),
    /// A key was deleted.
    Delete(Bytes),
    /// The time to live of a key has ended.
    Expire(Bytes),
    /// All keys were deleted at once.
    Clear,
    /// The bucket was dropped, with all its keys.
    Drop,
}

convertible!(Entry);

/// Finds the content by the first bytes of the value. [`Entry::into_plain`] is for a known value.
impl From<Entry> for typed::Entry {
    fn from(entry: Entry) -> typed::Entry {
        let content = Content::guess(&entry.key, &entry.value);
        typed::Entry { content, ..entry.into_plain() }
    }
}

impl From<typed::Entry> for Entry {
    fn from(typed::Entry { key, value, version, ttl_ms, content: _ }: typed::Entry) -> Entry {
        Entry { key, value, version, ttl_ms }
    }
}

mirror! { struct Page { entries.convert(), version, next, more } }
mirror! { struct Changes { changes.convert(), next } }
mirror! { struct Change { version, kind.convert(), previous.convert() } }
mirror! {
    enum ChangeKind {
        Put(entry.convert()),
        Delete(key),
        Expire(key),
        Clear,
        Drop,
    }
}

impl Content {
    /// Returns the content that a released entry, or one of an older member, stands for.
    pub(crate) fn guess(key: &[u8], value: &Bytes) -> Content {
        match key {
            [] if Part::is_value(value) => Content::Elements,
            [] => Content::History,
            _ if Summary::of_value(value).is_some() => Content::Collection,
            _ => Content::Value,
        }
    }
}

impl Entry {
    /// Returns the collection at this key, if it is one. Then [`Entry::value`] has no other meaning.
    ///
    /// This looks at the value alone. A value that a client has stored can begin with the same 16 bytes.
    pub fn collection(&self) -> Option<Summary> {
        Summary::of_value(&self.value)
    }

    /// Fails if [`Entry::collection`] finds a collection instead of a value.
    pub fn check_plain(&self) -> Result<(), Error> {
        typed::Entry::from(self.clone()).check_plain()
    }

    /// Returns the part of a collection that this entry carries.
    pub fn collection_part(&self) -> Option<Part> {
        self.key.is_empty().then(|| Part::of_value(&self.value))?
    }

    /// Returns the part of a history that this entry of an [export](super::ExtendedRead::Export) carries.
    pub fn history_part(&self) -> Option<&Bytes> {
        (Content::guess(&self.key, &self.value) == Content::History).then_some(&self.value)
    }

    /// Converts an entry that cannot be a collection, such as one of a history or of a batch.
    #[doc(hidden)]
    pub fn into_plain(self) -> typed::Entry {
        typed::Entry::plain(self.key, self.value, self.version, self.ttl_ms)
    }
}

impl Part {
    /// Returns the collection as a plain read sees it.
    pub fn summary_entry(&self) -> Entry {
        typed::Entry::of_collection(self.key.as_bytes().clone(), &self.summary, self.version, self.ttl_ms).into()
    }

    /// Returns an entry that carries this part.
    pub fn to_entry(&self) -> Entry {
        typed::Entry::of_elements(self).into()
    }
}

impl ChangeKind {
    /// Converts a change of a history, which has no collections.
    #[doc(hidden)]
    pub fn into_plain(self) -> typed::ChangeKind {
        match self {
            ChangeKind::Put(entry) => typed::ChangeKind::Put(entry.into_plain()),
            other => other.into(),
        }
    }
}

impl Change {
    /// Returns the approximate size of the change, for the limits of a reply.
    pub fn size(&self) -> usize {
        typed::Change::from(self.clone()).size()
    }

    /// Returns the changed key. None: the change is of the whole bucket.
    pub fn key(&self) -> Option<&Bytes> {
        match &self.kind {
            ChangeKind::Put(entry) => Some(&entry.key),
            ChangeKind::Delete(key) | ChangeKind::Expire(key) => Some(key),
            ChangeKind::Clear | ChangeKind::Drop => None,
        }
    }
}
