//! Requests that name the type of their reply. Nothing here is promised to other programs.
//!
//! A shard takes any operation, and returns any [`Reply`]. Each struct here has the fields of the operation with the
//! same name, and [`Request::send`] returns the one kind of reply that this operation gets.

use bytes::Bytes;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::keyspace::{Found, Header, KeyspaceRead, Query};
use drey_core::operation::{
    self, BatchOp, Branch, BucketInfo, Command, Condition, Entry, HistoryInfo, Moment, Operation, Page, ReadMode,
    ReadOp, Reply, Write, WriteId,
};
use drey_core::placement::{SYSTEM_GROUP, group_of};
use drey_core::system::SystemWrite;
use drey_core::{Error, Version};

use super::Ask;
pub use super::replies::*;

/// An operation whose reply has a known type.
pub trait Request: Sized {
    /// The enum that has this operation among its variants.
    type Operation;
    /// The reply.
    type Reply: FromReply;

    /// Returns the variant.
    fn into_operation(self) -> Self::Operation;

    /// Sends the operation with a function, and returns its reply.
    fn send<F: Future<Output = Result<Reply, Error>>>(
        self,
        send: impl FnOnce(Self::Operation) -> F,
    ) -> impl Future<Output = Result<Self::Reply, Error>> {
        async { Self::Reply::from_reply(send(self.into_operation()).await?) }
    }
}

/// Sends a write to the group of its bucket.
pub async fn write<A: Ask, W: Request<Operation = Write>>(
    node: &A,
    bucket: BucketName,
    id: Option<WriteId>,
    write: W,
) -> Result<W::Reply, Error> {
    write.send(|write| node.request(Operation::Write(Command { bucket, id, write }))).await
}

/// Returns the operation that sends a read to the group of its bucket, or else to the system group.
pub fn routed(groups: u32, mode: ReadMode, read: ReadOp) -> Operation {
    Operation::Read(read.bucket().map_or(SYSTEM_GROUP, |bucket| group_of(bucket, groups)), mode, read)
}

/// Sends a read as [`routed`] does.
pub async fn read<A: Ask, R: Request<Operation = ReadOp>>(
    node: &A,
    mode: ReadMode,
    read: R,
) -> Result<R::Reply, Error> {
    read.send(|read| node.request(routed(node.groups(), mode, read))).await
}

/// Defines a struct for each of these variants of an enum. A field after `;` is a limit that the request leaves open.
macro_rules! requests {
    ($enum:ident: $($name:ident { $($field:ident: $type:ty),* $(; $limit:ident)? } -> $reply:ty;)*) => {$(
        #[doc = concat!("See [`", stringify!($enum), "::", stringify!($name), "`].")]
        #[derive(Clone, Debug)]
        #[allow(missing_docs, reason = "the variant describes the fields")]
        pub struct $name { $(pub $field: $type),* }

        impl Request for $name {
            type Operation = $enum;
            type Reply = $reply;

            fn into_operation(self) -> $enum {
                $enum::$name { $($field: self.$field,)* $($limit: usize::MAX)? }
            }
        }
    )*};
}

/// Makes requests of types that are the only field of a variant.
macro_rules! wrapped_requests {
    ($($type:ty: $enum:ident::$variant:ident -> $reply:ty;)*) => {$(
        impl Request for $type {
            type Operation = $enum;
            type Reply = $reply;

            fn into_operation(self) -> $enum {
                $enum::$variant(self)
            }
        }
    )*};
}

requests! { Write:
    Put { key: Key, value: Bytes, ttl_ms: Option<u64>, condition: Option<Condition>, return_previous: bool }
        -> PutReply;
    Delete { key: Key, condition: Option<Condition>, return_previous: bool } -> DeleteReply;
    Expire { key: Key, ttl_ms: Option<u64>, condition: Option<Condition> } -> ExpireReply;
    DeleteRange { range: KeyRange, return_keys: bool, in_steps: bool } -> DeleteRangeReply;
    Batch { ops: Vec<BatchOp> } -> BatchReply;
    Txn { compare: Vec<(Key, Condition)>, success: Vec<BatchOp>, failure: Vec<BatchOp> } -> TxnReply;
    OpenSession {} -> SessionReply;
    DropBucket { created_version: Option<Version> } -> DroppedReply;
    RenameBucket { to: BucketName, created_version: Version, replace: bool } -> CreatedReply;
    Compact { to: Moment } -> HistoryInfo;
    SetFunctions { former: Version, functions: Bytes } -> PutReply;
    Protect { is_protected: bool } -> PutReply;
}

requests! { ReadOp:
    Get { bucket: BucketName, key: Key; bytes_max } -> Option<Entry>;
    GetMany { bucket: BucketName, keys: Vec<Key>; bytes_max } -> Vec<Option<Entry>>;
    Outlines { bucket: BucketName, keys: Vec<Key>; bytes_max } -> Vec<Option<Entry>>;
    GetAt { bucket: BucketName, keys: Vec<Key>, at: Moment; bytes_max } -> EntriesAtReply;
    Scan { bucket: BucketName, range: KeyRange, limit: u64, reverse: bool, keys_only: bool } -> Page;
    KeyHistory { bucket: BucketName, key: Key, before: Option<Version>, limit: u64; bytes_max }
        -> operation::KeyHistory;
    Histories { bucket: BucketName, buckets: Vec<BucketName>; bytes_max } -> Vec<Option<HistoryInfo>>;
    Functions { bucket: BucketName } -> Option<Entry>;
    States { bucket: BucketName, is_of_group: bool } -> Vec<BucketState>;
    DescribeBucket { bucket: BucketName } -> BucketInfo;
    ListBuckets { prefix: String } -> Vec<BucketInfo>;
    Members {} -> MembersReply;
}

requests! { KeyspaceRead:
    Describe {} -> DescribedReply;
    Lease { id: u64, keys_from: Option<Bytes> } -> LeaseReply;
    Leases { from: u64 } -> LeasesReply;
    Session { id: u64 } -> SessionsReply;
    Sessions { from: u64 } -> SessionsReply;
    LastRemoval { ranges: Vec<KeyRange>, until: Version } -> LastRemovalReply;
}

wrapped_requests! {
    SystemWrite: Write::System -> MembersReply;
    Query: KeyspaceRead::Query -> (Header, Found);
    operation::Transaction: KeyspaceRead::Transaction -> (Header, Branch);
}
