//! The requests that a shard accepts, and its replies. All protocols translate to these types.
//!
//! [`Write`] has the writes, [`ReadOp`] the reads, and [`Reply`] the replies to both. In a bucket with
//! history, "the group's version" means the bucket's own.
//!
//! The bytes and the effect of each write are in `machine::writes`.

pub mod bucket_state;
mod changes;
pub mod cost;
mod entry;
mod history;
pub mod key_uses;
pub mod keyspace;
pub mod needs;
mod owner;
pub mod policy;
mod read;
mod read_keys;
pub mod replay;
pub mod replication;
mod reply;
mod request;
mod transaction;
pub mod ttl_flags;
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

pub use changes::{Change, ChangeKind, Changes, Written};
pub use entry::{Content, Entry};
pub use needs::SpaceNeeded;
pub use read::{AwaitedExpiry, ReadOp};
pub use reply::{Page, Reply};
pub use request::{Operation, Request};
pub use write::{Command, WRITE_NAMES, Write};
