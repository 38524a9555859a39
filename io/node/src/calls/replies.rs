//! The types of the replies to [requests](super::requests).

use std::sync::Arc;

use bytes::Bytes;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::keyspace::locks::LockSession;
use drey_core::operation::keyspace::{Found, Header, ImportState, Lease, Outcome};
use drey_core::operation::{Branch, BucketInfo, Entry, HistoryInfo, KeyHistory, OpResult, Page, Reply, ShardStatus};
use drey_core::system::Members;
use drey_core::{Error, NodeId, Version};

use super::wrong_reply;

/// One kind of [`Reply`].
pub trait FromReply: Sized {
    /// Fails for a reply of another kind.
    fn from_reply(reply: Reply) -> Result<Self, Error>;
}

macro_rules! from_reply {
    ($($type:ty: $pattern:pat $(if $guard:expr)? => $value:expr;)*) => {$(
        impl FromReply for $type {
            #[inline]
            fn from_reply(reply: Reply) -> Result<Self, Error> {
                match reply {
                    $pattern $(if $guard)? => Ok($value),
                    other => Err(wrong_reply(&other)),
                }
            }
        }
    )*};
}

/// Defines structs with the fields of variants of [`Reply`], or with a header and the fields of variants of
/// [`Outcome`].
macro_rules! replies {
    (@struct $enum:ident::$variant:ident, $name:ident { $($field:ident: $type:ty),* }) => {
        #[doc = concat!("See [`", stringify!($enum), "::", stringify!($variant), "`].")]
        #[derive(Debug)]
        #[allow(missing_docs, reason = "the variant describes the fields")]
        pub struct $name { $(pub $field: $type),* }
    };
    (Reply: $($name:ident = $variant:ident { $($field:ident: $type:ty),* };)*) => {$(
        replies!(@struct Reply::$variant, $name { $($field: $type),* });
        from_reply! { $name: Reply::$variant { $($field),* } => $name { $($field),* }; }
    )*};
    (Outcome: $($name:ident = $variant:ident { $($field:ident: $type:ty),* };)*) => {$(
        replies!(@struct Outcome::$variant, $name { header: Header, $($field: $type),* });
        from_reply! {
            $name: Reply::Keyspace { header, outcome: Outcome::$variant { $($field,)* .. } }
                => $name { header, $($field),* };
        }
    )*};
}

replies! { Reply:
    PutReply = Put { applied: bool, version: Version, previous: Option<Entry> };
    DeleteReply = Delete { applied: bool, existed: bool, version: Version, previous: Option<Entry> };
    ExpireReply = Expire { applied: bool, existed: bool, version: Version };
    DeleteRangeReply = DeleteRange { deleted: Option<u64>, keys: Vec<Bytes>, more: bool, version: Version };
    BatchReply = Batch { version: Version, results: Vec<OpResult> };
    TxnReply = Txn { succeeded: bool, version: Version, results: Vec<OpResult> };
    TransactionReply = Transaction { version: Version, branch: Branch };
    SessionReply = SessionOpened { session: u64 };
    CreatedReply = Created { bucket: BucketInfo, created: bool };
    DroppedReply = Dropped { existed: bool };
    MembersReply = Members { id: NodeId, members: Arc<Members> };
    EntriesAtReply = EntriesAt { version: Version, entries: Vec<Option<Entry>> };
}

replies! { Outcome:
    DescribedReply = Described { first: Version, import: Option<ImportState> };
    LeaseReply = Lease { lease: Lease, keys: Vec<Bytes>, next: Option<Bytes> };
    LeasesReply = Leases { leases: Vec<Lease>, next: Option<u64> };
    SessionsReply = Sessions { sessions: Vec<LockSession>, next: Option<u64>, index: u64 };
    LastRemovalReply = LastRemoval { version: Option<Version>, first: Version };
}

from_reply! {
    Option<Entry>: Reply::Entry(entry) => entry;
    Vec<Option<Entry>>: Reply::Entries(entries) => entries;
    Page: Reply::Page(page) => page;
    KeyHistory: Reply::KeyHistory(history) => history;
    Vec<Option<HistoryInfo>>: Reply::Histories(histories) => histories;
    HistoryInfo: Reply::Histories(mut histories) if matches!(histories[..], [Some(_)])
        => histories.remove(0).unwrap_or_default();
    Vec<BucketState>: Reply::States(states) => states;
    Vec<BucketInfo>: Reply::Buckets(buckets) => buckets;
    BucketInfo: Reply::Buckets(mut buckets) if buckets.len() == 1 => buckets.remove(0);
    ShardStatus: Reply::Status(status) => status;
    (Header, Found): Reply::Keyspace { header, outcome: Outcome::Found(found) } => (header, found);
    (Header, Branch): Reply::Keyspace { header, outcome: Outcome::Branch(branch) } => (header, branch);
}
