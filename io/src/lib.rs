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
//!
//! The rest of this crate has the parts of a node, for drey's own server: executors on io_uring or
//! epoll ([`runtime`]), the log on disk, links between members, and stores.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod auth;
mod backup;
#[doc(hidden)]
pub mod calls;
mod config;
mod embedded;
mod error;
mod extension;
mod files;
#[cfg(feature = "join")]
mod membership;
mod memory;
pub mod metrics;
mod net;
mod node;
mod peers;
mod read_pool;
mod repair;
pub mod runtime;
mod settings;
mod shard;
mod status;
pub mod store;
mod threads;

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

/// What only drey's own server needs. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::auth::admission::{unstored_admissions, waives_admissions};
    pub use crate::auth::last_uses::{LastUses, UseTimes};
    pub use crate::auth::process_settings::AuthSettings;
    pub use crate::backup::{LedGroup, RestoreReport, RestoredIdentities, Shipped, WithIdentities};
    pub use crate::extension::extend_with;
    pub use crate::extension::questions::Awaited;
    pub use crate::files::disk_probe::does_disk_hang;
    pub use crate::files::identity::fence::{Fenced, remember_region};
    pub use crate::files::io_errors::{names_full_disk, remedy_in};
    pub use crate::memory::in_use::memory_in_use;
    pub use crate::memory::is_memory_tight;
    pub use crate::memory::{MemoryPlan, spare_memory};
    pub use crate::metrics::log_writes::LogProgress;
    pub use crate::metrics::peer_traffic::PeerTraffic;
    pub use crate::node::key_counts::{KeyCount, recent_count};
    pub use crate::node::known_indexes::{Fingerprint, IndexSaver, IndexUse, KnownIndexes};
    pub use crate::node::program_state::state_of;
    pub use crate::node::promotion::{accept_ballot, begin_forced_promotion, lowest_ballot, promotion_vote};
    pub use crate::node::readiness::Contact;
    #[cfg(feature = "join")]
    pub use crate::node::rehearsal::rehearse_start;
    pub use crate::node::signed_fence::{hear_signed_fence, saved_public_key, signed_fence};
    pub use crate::node::standby::Standby;
    pub use crate::node::start::accept;
    pub use crate::peers::successors::await_first_round;
    pub use crate::read_pool::client_of;
    pub use crate::runtime::stalls::ReadTime;
    pub use crate::threads::SMALL_STACK_BYTES;
    pub use drey_core::replica::readiness::{Obstacle, ReplicaReadiness};

    /// Returns the members, as far as a node knows them.
    pub fn members(node: &crate::NodeHandle) -> std::sync::Arc<drey_core::system::Members> {
        node.shared.roster.members()
    }

    /// Returns the epoch of a node's cluster, which grows with each recovery and each forced promotion.
    pub fn epoch(node: &crate::NodeHandle) -> u64 {
        node.shared.identity.epoch
    }

    /// Returns the rules by which a node admits clients now.
    pub fn access_rules(node: &crate::NodeHandle) -> crate::AccessRules {
        node.shared.access_rules(node.shared.roster.is_current())
    }

    /// Returns the time since a node has started.
    pub fn uptime(node: &crate::NodeHandle) -> std::time::Duration {
        node.shared.started.elapsed()
    }

    /// Returns whether a certificate can authenticate a client of a node.
    pub fn verifies_certificates(node: &crate::NodeHandle) -> bool {
        node.shared.trust.verifies_certificates()
    }

    /// Returns which groups a node can serve now.
    pub fn readiness(node: &crate::NodeHandle) -> crate::Readiness {
        node.shared.readiness.now()
    }

    /// Returns how current a node's replica of a group is. This is cheap.
    pub fn contact(node: &crate::NodeHandle, group: drey_core::GroupId) -> Contact {
        node.shared.readiness.contact(group)
    }

    /// Returns the members that a node reaches only through another one, each with that relay.
    pub fn relayed_members(node: &crate::NodeHandle) -> Vec<(drey_core::NodeId, drey_core::NodeId)> {
        node.shared.routes.relayed().into_iter().collect()
    }

    /// Returns the replicas of a node that fulfill a condition, as of a moment ago. A node that stops has none.
    pub fn replicas(node: &crate::NodeHandle, is_wanted: impl Fn(&ReplicaReadiness) -> bool) -> Vec<ReplicaReadiness> {
        node.shared.readiness.replicas(is_wanted)
    }

    /// Returns whether a replica of a node has stopped advancing while its group may go on.
    pub fn is_stalled(node: &crate::NodeHandle) -> bool {
        !replicas(node, |replica| replica.report.lag == drey_core::replica::lag::Lag::Stalled).is_empty()
    }

    /// Sets the priority of a node as a leader.
    pub fn set_leader_priority(node: &crate::NodeHandle, priority: u8) {
        node.shared.leader_priority.store(priority, std::sync::atomic::Ordering::Relaxed);
    }

    /// Tells a node whether its disk is slow. If that lasts, it transfers its leaderships.
    pub fn set_disk_slow(node: &crate::NodeHandle, is_slow: bool) {
        node.shared.is_disk_slow.store(is_slow, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the writes to the log of each shard of a node.
    pub fn log_progress(node: &crate::NodeHandle) -> Vec<LogProgress> {
        node.shared.metrics.iter().map(|shard| shard.log_writes.progress()).collect()
    }

    /// Returns the memory of a node's indexes when it was last measured, and how much room for data that leaves.
    pub fn indexes(node: &crate::NodeHandle) -> (drey_core::disk_space::IndexMemory, drey_core::DiskSpaceLevel) {
        *node.shared.indexes.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns the traffic between a node and the other members.
    pub fn peer_traffic(node: &crate::NodeHandle) -> PeerTraffic {
        PeerTraffic::of(node.shared.metrics.iter().map(|shard| &shard.peer_traffic))
    }

    /// Returns the data directory of a node, unless it has all data in memory.
    pub fn data_directory(node: &crate::NodeHandle) -> Option<std::path::PathBuf> {
        Some(node.shared.directories.as_ref()?.data.clone())
    }

    /// Returns when a node's certificate expires.
    pub fn certificate_end(node: &crate::NodeHandle) -> Option<std::time::SystemTime> {
        node.shared.trust.certificate_end()
    }

    /// Returns the certificates of a node's CAs, and those of its clients that end soon.
    pub fn other_certificates(node: &crate::NodeHandle) -> [Vec<drey_tls::Holder>; 2] {
        node.shared.trust.other_certificates()
    }

    /// Returns the maximum number of a node's client connections.
    pub fn client_connections_max(node: &crate::NodeHandle) -> usize {
        node.shared.admissions.limit(crate::net::admission::ConnectionClass::Client)
    }

    /// Returns how many of them one identity can have.
    pub fn identity_connections_max(node: &crate::NodeHandle) -> usize {
        crate::net::admission::places_of_identity(client_connections_max(node))
    }

    /// Returns the admission of a connection that takes a client's place only after it has shown an identity.
    pub fn deferred_admission(stream: &crate::Stream) -> Option<crate::Admission> {
        let socket = match stream {
            crate::Stream::Plain(socket) => socket,
            crate::Stream::Tls(stream, _) => stream.get_ref().0,
        };
        socket.attached::<crate::Admission>().filter(|admission| admission.is_unidentified()).cloned()
    }
}

// Only drey's own server needs these modules. Their paths are released, so they stay valid.
#[doc(hidden)]
pub use self::{
    files::{directories, lock, log_files, private_files},
    net::{admission, coalesce, hyper_io, listener, open_files, resolve},
    repair::quorum_loss,
    threads::{cpus, mailbox, notify},
};
