//! The requests that a shard accepts, and its replies. All protocols translate to these types.
//!
//! [`Write`] has the writes, [`ReadOp`] the reads, and [`Reply`] the replies to both. In a bucket with
//! history, "the group's version" means the bucket's own.
//!
//! These types are released, so they cannot grow. drey itself uses those of the same names in
//! `internal`, which this folder defines. The bytes and the effect of each write are in `machine::writes`.

pub(crate) mod bucket_state;
mod changes;
mod entry;
mod history;
pub(crate) mod key_uses;
pub mod keyspace;
pub(crate) mod needs;
mod owner;
mod read;
mod read_keys;
pub(crate) mod replication;
mod reply;
mod request;
mod transaction;
mod write;
mod write_text;

pub use changes::ChangesRead;
pub use history::{HistoryInfo, KeyHistory, KeyValue, KeyVersion, Moment};
pub use owner::Owner;
pub use reply::{BucketInfo, GroupStatus, LimitStatus, OpResult, ScrubStatus, ShardStatus};
pub use request::ReadMode;
pub use transaction::{
    Branch, Comparison, Operand, RangeRead, Relation, Transaction, TransactionOp, TransactionResult,
};
pub use write::{BatchOp, Condition, WriteId};

#[allow(deprecated, reason = "it is released")]
pub use crate::released::{
    Change, ChangeKind, Changes, Command, Entry, ExtendedRead, ExtendedReply, ExtendedWrite, Operation, Page, ReadOp,
    Reply, Request, Write,
};

/// The types that can grow.
pub(crate) mod typed {
    pub use super::changes::{Change, ChangeKind, Changes};
    pub use super::entry::{Content, Entry};
    pub(crate) use super::needs::SpaceNeeded;
    pub use super::read::ReadOp;
    pub use super::reply::{Page, Reply};
    pub use super::request::{Operation, Request};
    pub use super::write::{Command, Write};
}
