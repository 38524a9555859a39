//! The operations of keyspaces: buckets with history, as etcd's API sees them.
//!
//! Each reply has a [`Header`]. A bucket that does not exist reads like a new keyspace.

mod events;
mod import;
pub mod locks;
mod query;

use bytes::Bytes;

pub use events::{Event, Events, EventsEnd, EventsRead};
pub use import::{ImportState, ImportStep, ImportedChange};
use locks::LockSession;
pub use query::{Found, Query, SortField};

#[cfg(doc)]
use super::Write;
use super::{Branch, Reply, Transaction};
use crate::codec::{Variants, codec};
#[cfg(doc)]
use crate::error::Error;
use crate::name::KeyRange;
use crate::system::access::KeySet;
use crate::types::{Term, Version};

/// The version of a new keyspace.
pub const FIRST_VERSION: Version = Version(1);

/// The writes of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyspaceWrite {
    /// Creates the bucket unless it exists. Its history lasts until a compaction.
    Create {
        /// The wall clock of the node that received the request.
        created_ms: u64,
    },
    /// Like [`Write::Compact`], but fails if that was done before.
    Compact {
        /// The first version to keep.
        to: Version,
    },
    /// Copies a part of another store.
    Import {
        /// See [`ImportState::source`].
        source: u64,
        /// The part.
        step: ImportStep,
    },
    /// Returns [`Outcome::Branch`].
    Transaction {
        /// The transaction.
        transaction: Transaction,
        /// With larger results, it has no effect and returns [`Outcome::Unfinished`]. So only the
        /// few transactions that read much need memory for their reply.
        reply_bytes_max: usize,
    },
    /// Creates a lease. Returns [`Outcome::Leases`] with one element.
    Grant {
        /// Its id. 0: the group picks one below 2^63.
        id: u64,
        /// How long it lasts without a renewal.
        ttl_ms: u64,
    },
    /// Ends a lease and deletes its keys. Returns [`Outcome::Unfinished`] if they are too many for
    /// one version. The rest then expires at once.
    Revoke {
        /// The lease.
        id: u64,
    },
    /// Starts the time of leases again. Returns [`Outcome::Leases`], in the same order.
    Renew {
        /// The leases.
        ids: Vec<u64>,
    },
    /// Like `Revoke`, but denied if the lease has a key outside of these.
    RevokeWithin { id: u64, keys: KeySet },
    /// Like `Grant`, for a lease that is a session.
    GrantSession { session: LockSession, ttl_ms: u64 },
    /// Like `Create`, with a history that keeps changes for this time, and gives them up earlier if it is full.
    CreateYielding { created_ms: u64, keep_ms: u64 },
}

/// The reads of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyspaceRead {
    /// Reads the changes that are in memory, or waits for one. Returns [`Outcome::Events`]. A wait
    /// can also end with a [`Reply::Changes`] that has none. The mode must be local.
    Events(EventsRead),
    /// Ends the wait of this [`EventsRead::watcher`].
    Wake(u64),
    /// Like [`KeyspaceRead::Events`], but reads from the store, and never waits.
    StoredEvents(EventsRead),
    /// Returns [`Outcome::Described`].
    Describe,
    /// Returns [`Outcome::Found`].
    Query(Query),
    /// Runs a transaction that [only reads](Transaction::only_queries). Returns [`Outcome::Branch`].
    ///
    /// The transaction may also have scans, which read the versions that a [`KeyspaceWrite::Compact`] has only
    /// hidden. The result of a scan has `more` if the reply had no room for all of it.
    Transaction(Transaction),
    /// Returns [`Outcome::Lease`].
    Lease {
        /// The lease.
        id: u64,
        /// The first of its keys to return. None: returns no keys.
        keys_from: Option<Bytes>,
    },
    /// Returns [`Outcome::Leases`], in the order of ids.
    Leases {
        /// The first id.
        from: u64,
    },
    /// Returns `Sessions` with at most this one.
    Session { id: u64 },
    /// Returns `Sessions`, in the order of ids.
    Sessions { from: u64 },
    /// Returns `LastRemoval`.
    LastRemoval { ranges: Vec<KeyRange>, until: Version },
}

/// The position of a keyspace after an operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Header {
    /// The bucket's version.
    pub version: Version,
    /// The term of the group's last applied entry.
    pub term: Term,
}

/// The result of an operation on a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The operation has no other result.
    Done,
    /// The write must be repeated, as its description says.
    Unfinished,
    /// The state of the keyspace.
    Described {
        /// The first version that can be read.
        first: Version,
        /// The import in progress.
        import: Option<ImportState>,
    },
    /// A page of the result of a query.
    Found(Found),
    /// The results of a transaction.
    Branch(Branch),
    /// A lease, with a page of its keys.
    Lease {
        /// The lease.
        lease: Lease,
        /// The keys, in order.
        keys: Vec<Bytes>,
        /// The key at which the next page begins.
        next: Option<Bytes>,
    },
    /// A page of leases.
    Leases {
        /// The leases.
        leases: Vec<Lease>,
        /// The id at which the next page begins.
        next: Option<u64>,
    },
    /// Changes.
    Events(Events),
    /// A page of sessions, the id of the next one, and a number that changes whenever one begins or ends.
    Sessions { sessions: Vec<LockSession>, next: Option<u64>, index: u64 },
    /// The version of the last removal after `first`, or 0. None: the search would take too long.
    LastRemoval { version: Option<Version>, first: Version },
}

/// A time to live that keys share. They are deleted together when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    /// Its id.
    pub id: u64,
    /// How long it lasts after a renewal. 0: it does not exist.
    pub ttl_ms: u64,
    /// The time until it ends.
    pub left_ms: u64,
}

/// The errors that only keyspaces have. They travel as the text of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// A put keeps a part of a key that does not exist.
    KeyNotFound,
    /// The lease does not exist.
    LeaseNotFound,
    /// The id of a new lease is in use.
    LeaseExists,
    /// A transaction reads or deletes too much.
    TooManyKeys,
}

impl Lease {
    /// Describes a lease.
    pub fn new(id: u64, ttl_ms: u64, left_ms: u64) -> Lease {
        Lease { id, ttl_ms, left_ms }
    }

    /// Returns whether it exists.
    pub fn exists(self) -> bool {
        self.ttl_ms > 0
    }
}

impl Variants for Refusal {
    const NAMES: &'static [&'static str] = &["KeyNotFound", "LeaseNotFound", "LeaseExists", "TooManyKeys"];

    fn variant_name(&self) -> &'static str {
        Refusal::NAMES[*self as usize]
    }
}

impl KeyspaceRead {
    /// Returns whether it reads at most one record.
    pub fn is_small(&self) -> bool {
        match self {
            KeyspaceRead::Describe | KeyspaceRead::Lease { keys_from: None, .. } => true,
            KeyspaceRead::Query(query) => query.read.range.only_key().is_some(),
            _ => false,
        }
    }
}

impl Header {
    pub fn reply(self, outcome: Outcome) -> Reply {
        Reply::Keyspace { header: self, outcome }
    }
}

codec! {
    enum KeyspaceWrite {
        0: Create { created_ms },
        1: Compact { to },
        2: Import { source, step },
        3: Transaction { transaction, reply_bytes_max },
        4: Grant { id, ttl_ms },
        5: Revoke { id },
        6: Renew { ids },
        7: RevokeWithin { id, keys },
        8: GrantSession { session, ttl_ms },
        9: CreateYielding { created_ms, keep_ms },
    }
}
codec! {
    enum KeyspaceRead {
        0: Events(read),
        1: Wake(watcher),
        2: StoredEvents(read),
        3: Describe,
        4: Query(query),
        5: Transaction(transaction),
        6: Lease { id, keys_from },
        7: Leases { from },
        8: Session { id },
        9: Sessions { from },
        10: LastRemoval { ranges, until },
    }
}
codec! {
    enum Outcome {
        0: Done,
        1: Unfinished,
        2: Described { first, import },
        3: Found(found),
        4: Branch(branch),
        5: Lease { lease, keys, next },
        6: Leases { leases, next },
        7: Events(events),
        8: Sessions { sessions, next, index },
        9: LastRemoval { version, first },
    }
}
codec! { struct Header { version, term } }
codec! { struct Lease { id, ttl_ms, left_ms } }
