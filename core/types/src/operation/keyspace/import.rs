//! The steps that copy another store into a keyspace, with its versions.

use bytes::Bytes;

use super::Lease;
use crate::codec::codec;
use crate::name::Key;
use crate::operation::KeyValue;
use crate::types::Version;

/// A step of an import. Each can be repeated. Until the last one, the keyspace refuses other
/// writes, and its leases do not expire.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ImportStep {
    /// Creates an empty keyspace. It replaces an unused one, or an unfinished import of this source.
    Begin {
        /// The version of the first state.
        version: Version,
        /// The wall clock of the node that received the request.
        created_ms: u64,
    },
    /// Adds keys of the first state.
    Keys {
        /// The version of that state.
        version: Version,
        /// The keys.
        keys: Vec<KeyValue>,
        /// Whether the state is complete.
        is_last: bool,
    },
    /// Sets leases. Those that do not [exist](Lease::exists) end with the import.
    Leases(Vec<Lease>),
    /// Applies the changes after the first state, without a gap.
    Changes(Vec<ImportedChange>),
    /// Ends the import, even if only a part of its last version has arrived.
    End,
}

/// A change in another store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ImportedChange {
    /// The key.
    pub key: Key,
    /// The new value. None: the key is deleted.
    pub value: Option<Bytes>,
    /// The lease of that value, or 0.
    pub lease: u64,
    /// The version.
    pub version: Version,
    /// The number of changes of this version before it.
    pub ordinal: u32,
    /// Whether it is the last change of its version.
    pub is_last: bool,
}

/// An import in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ImportState {
    /// Tells the other store from all others.
    pub source: u64,
    /// The last version that is complete. While the keyspace has another, it cannot be read.
    pub complete: Option<Version>,
}

codec! {
    enum ImportStep {
        0: Begin { version, created_ms },
        1: Keys { version, keys, is_last },
        2: Leases(leases),
        3: Changes(changes),
        4: End,
    }
}
codec! { struct ImportedChange { key, value, lease, version, ordinal, is_last } }
codec! { struct ImportState { source, complete } }
