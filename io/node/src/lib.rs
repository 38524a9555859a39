//! The parts of a node: executors on io_uring or epoll ([`runtime`]), the log on disk, links between members, stores,
//! and the calls of an embedded [`Node`]. Programs use `drey-io`, which exports the promised names.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod auth;
pub mod backup;
pub mod calls;
mod config;
mod embedded;
mod error;
pub mod extension;
pub mod files;
#[cfg(feature = "join")]
mod membership;
pub mod memory;
pub mod metrics;
mod net;
pub mod node;
pub mod peers;
pub mod read_pool;
mod repair;
pub mod runtime;
mod settings;
mod shard;
mod status;
pub mod store;
pub mod threads;

pub use auth::access::{AccessRules, AnonymousClients};
pub use backup::{Backup, RestoreOptions, Restored, Snapshot, Upload};
pub use config::{Config, ConnectionHandler};
pub use drey_core::name::KeyRange;
pub use drey_core::operation::{BucketInfo, Change, ChangeKind, Condition, Entry, OpResult, ReadMode as Read};
pub use drey_core::operation::{HistoryInfo, KeyHistory, KeyVersion, Moment};
pub use drey_core::{Error, NodeId, Version};
pub use embedded::{
    Batch, BatchReply, Bucket, BucketOptions, DeleteOptions, DeleteRangeOptions, DeleteRangeReply, DeleteReply,
    Election, Entries, IntoBytes, Leaders, Lock, LockRequest, PutOptions, PutReply, Scan, Txn, TxnReply, Watch,
    WatchStream,
};
pub use error::{EndError, StartError};
pub use extension::{Extension, pool::lower_task_priority};
pub use files::disk_space::{disk_space, has_space_to_start, is_disk_space_low};
pub use files::identity::member_keys::Pins;
pub use files::identity::{
    BeforeJoin, DataDir, FoundingMember, IdentityError, JoinedCluster, Member, StandaloneNode, inspect_data_dir,
};
pub use files::lock::LockError;
pub use futures_lite::future::block_on;
#[cfg(feature = "join")]
pub use membership::{
    forwarding::OtherMember,
    invitee::{AcceptedInvitation, Invitation},
    inviter::InvitedMember,
    join::{JoinAttempt, JoinError},
    liveness_probe::RunningMember,
    rejoin::{Repair, RepairAttempt, RepairError},
};
pub use memory::{MEMORY_BUDGET_MIN, memory_budget, set_memory_budget};
pub use metrics::activity::{ActivityStep, STEP as ACTIVITY_STEP};
pub use metrics::usage::{Process, Usage};
pub use net::admission::{Admission, TooManyConnections};
pub use net::listener::BindError;
pub use net::stream::{Proof, Stream};
pub use node::Node;
pub use node::handle::NodeHandle;
pub use node::program::Program;
pub use node::readiness::Readiness;
pub use read_pool::ClientId;
pub use repair::inspect::{FileCheck, NodeFiles};
pub use repair::salvage::{SalvageReport, SalvagedEntry};
pub use repair::survivor::{SurvivingGroup, Survivor};
pub use settings::LiveSettings;
pub use shard::handle::ShardHandle;
pub use status::{NodeStatus, Role};
pub use store::Engine;

/// The parts of a [`Bucket::transaction`].
pub mod transaction {
    pub use drey_core::name::Key;
    pub use drey_core::operation::{
        BatchOp, Branch, Comparison, KeyValue, Operand, RangeRead, Relation, Transaction, TransactionOp,
        TransactionResult,
    };
}

pub use self::{
    files::{directories, lock, log_files, private_files},
    net::{admission, coalesce, hyper_io, listener, open_files, resolve},
    repair::quorum_loss,
    threads::{cpus, mailbox, notify},
};
