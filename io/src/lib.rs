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
//!   has all options of `drey start`.
//! - [`Node`] runs on its own threads. Its calls can be awaited on tokio, smol, glommio or any
//!   other runtime, and with [`block_on`] on a plain thread.
//! - [`Bucket`] has the calls on keys, and [`NodeHandle`] those on buckets and members. They return
//!   the same [`Error`] as drey's protocols.
//! - A node only opens a port with [`Config::listen`]. Members of a cluster need one: see
//!   [`Config::initial_members`].
//!
//! `io/examples` has complete programs: one node that keeps its data, three nodes in one process,
//! and a counter with transactions.
//!
//! The rest of this crate has the parts of a node, for drey's own server: executors on io_uring or
//! epoll ([`runtime`]), the log on disk, links between members, and stores.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod activity;
mod address_updates;
pub mod admission;
mod authentication;
mod backup;
pub mod calls;
mod catch_up;
mod cluster_id;
mod config;
pub mod cpus;
mod critical_thread;
mod damaged_store;
pub mod directories;
mod disk_space;
mod effects;
mod embedded;
mod error;
mod handle;
pub mod hyper_io;
mod identity;
mod incoming;
#[cfg(feature = "join")]
mod initial_members;
mod inspect;
#[cfg(feature = "join")]
mod invitation;
#[cfg(feature = "join")]
mod invite;
#[cfg(feature = "join")]
mod join;
pub mod listener;
pub mod lock;
pub mod log_files;
mod log_scrub;
mod mail;
pub mod mailbox;
mod maintenance;
#[cfg(feature = "join")]
mod member_client;
pub mod metrics;
mod node;
pub mod notify;
pub mod open_files;
#[cfg(feature = "join")]
mod other_members;
mod own_address;
mod peer_addresses;
mod peer_link;
mod positions;
pub mod private_files;
mod program;
mod quorum;
pub mod quorum_loss;
mod readiness;
mod recovery;
#[cfg(feature = "join")]
mod repair;
#[cfg(feature = "join")]
mod replacement;
pub mod resolve;
mod roster;
#[cfg(feature = "join")]
mod running_members;
pub mod runtime;
mod salvage;
mod sessions;
mod settings;
mod shard_handle;
mod shard_loop;
mod shared;
mod status;
mod storage_jobs;
mod storage_thread;
pub mod store;
mod store_renewal;
mod stream;
mod survivor;
mod trust;
mod usage;

pub use access::{AccessRules, AnonymousClients};
pub use activity::{ActivityStep, STEP as ACTIVITY_STEP};
pub use admission::{Admission, TooManyConnections};
pub use backup::{Backup, RestoreOptions, Restored, Snapshot, Upload};
pub use config::{Config, ConnectionHandler};
pub use disk_space::{disk_space, has_space_to_start, is_disk_space_low};
pub use drey_core::name::KeyRange;
pub use drey_core::operation::{BucketInfo, Change, ChangeKind, Condition, Entry, OpResult, ReadMode as Read};
pub use drey_core::{Error, NodeId, Version};
pub use embedded::{
    Batch, BatchReply, Bucket, BucketOptions, DeleteOptions, DeleteRangeOptions, DeleteRangeReply, DeleteReply,
    Entries, IntoBytes, PutOptions, PutReply, Scan, Txn, TxnReply, Watch, WatchStream,
};
pub use error::{EndError, StartError};
pub use futures_lite::future::block_on;
pub use handle::NodeHandle;
pub use identity::{
    BeforeJoin, DataDir, FoundingMember, IdentityError, JoinedCluster, Member, StandaloneNode, inspect_data_dir,
};
pub use inspect::{FileCheck, NodeFiles};
#[cfg(feature = "join")]
pub use invitation::{AcceptedInvitation, Invitation};
#[cfg(feature = "join")]
pub use invite::InvitedMember;
#[cfg(feature = "join")]
pub use join::{JoinAttempt, JoinError};
pub use listener::BindError;
pub use lock::LockError;
pub use node::Node;
#[cfg(feature = "join")]
pub use other_members::OtherMember;
pub use program::Program;
pub use readiness::Readiness;
#[cfg(feature = "join")]
pub use repair::{Repair, RepairAttempt, RepairError};
#[cfg(feature = "join")]
pub use running_members::RunningMember;
pub use salvage::{SalvageReport, SalvagedEntry};
pub use settings::LiveSettings;
pub use shard_handle::ShardHandle;
pub use status::{NodeStatus, Role};
pub use store::Engine;
pub use stream::{Proof, Stream};
pub use survivor::{SurvivingGroup, Survivor};
pub use usage::{Process, Usage};
