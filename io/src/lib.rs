//! drey inside your program: a replicated, ordered key-value store, without a separate server.
//!
//! ```
//! use drey_io::{Config, Node, Read};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! drey_io::block_on(async {
//!     let db = Node::start(Config::in_memory()).await?;
//!     let users = db.bucket("default");
//!     users.put("alice", "blue").await?;
//!     let alice = users.get("alice", Read::Linearizable).await?;
//!     assert_eq!(alice.map(|entry| entry.value), Some("blue".into()));
//!     Ok(db.close().await?)
//! })
//! # }
//! ```
//!
//! - [`Config::new`] keeps the data in a directory, and [`Config::in_memory`] in memory. [`Config`]
//!   has the options of `drey start`, and [`set_memory_budget`] is its `--memory`.
//! - [`Node`] runs on its own threads. Its calls can be awaited on tokio, smol, glommio or any
//!   other runtime, and with [`block_on`] on a plain thread.
//! - [`Bucket`] has the calls on keys, locks and elections, and [`NodeHandle`] those on buckets and members. They return
//!   the same [`Error`] as drey's protocols.
//! - A node only opens a port with [`Config::listen`]. Members of a cluster need one: see
//!   [`Config::initial_members`].
//!
//! `io/examples` has complete programs: one node that keeps its data, three nodes in one process,
//! a counter with transactions, and three processes that elect one worker.

#![warn(missing_docs)]

pub use drey_node::{
    AnonymousClients, Backup, Batch, BatchReply, Bucket, BucketInfo, BucketOptions, Change, ChangeKind, Condition,
    Config, DeleteOptions, DeleteRangeOptions, DeleteRangeReply, DeleteReply, Election, EndError, Engine, Entries,
    Entry, Error, FoundingMember, HistoryInfo, IntoBytes, KeyHistory, KeyRange, KeyVersion, Leaders, Lock, LockRequest,
    MEMORY_BUDGET_MIN, Member, Moment, Node, NodeHandle, NodeId, NodeStatus, OpResult, PutOptions, PutReply, Read,
    Readiness, RestoreOptions, Restored, Role, Scan, Snapshot, StartError, Txn, TxnReply, Upload, Version, Watch,
    WatchStream, block_on, memory_budget, set_memory_budget, transaction,
};

/// The choice between io_uring and epoll.
pub mod runtime {
    pub use drey_node::runtime::{RuntimeChoice, RuntimeKind};
}
