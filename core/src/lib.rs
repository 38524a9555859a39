//! drey's engine: the Raft groups, the replicated state machine, the log's records, and the
//! messages between nodes, without any input or output.
//!
//! This crate has no clock, socket, file, thread or random generator. A [`Shard`] is a state
//! machine: it takes an [`Input`] and the time, and returns [`Output`]s for its caller to perform.
//! `drey-io` performs them on a real machine, `drey-sim` in a simulated one. The same inputs always
//! give the same outputs, byte for byte.
//!
//! # Where to start reading
//!
//! 1. [`operation`] has the requests and replies, [`Input`] and [`Output`] everything else that
//!    goes in and out of a shard. [`turn()`] is the body of a shard's loop.
//! 2. `shard/mod.rs` shows how a shard routes its inputs, and `replica/mod.rs` what a member of a
//!    Raft group does with them. Each has a table of contents. [`raft`] wraps the consensus
//!    algorithm.
//! 3. [`machine`] applies committed commands to the data. [`storage_jobs`] runs it beside the shard, on
//!    any engine that implements [`store::Store`].
//! 4. [`log`] and [`wire`] have the formats of the log and of the messages between nodes.
//!    [`system`] has the cluster's members.
//! 5. [`recovery`] repairs what Raft cannot, and [`archive`] is the format of backups.
//!    `shipping` has continuous backups.
//! 6. [`executor`] runs scripts and other programs that read, compute and write. Only they change a
//!    [`collection`].
//!
//! The public types of operations, inputs and outputs are released, so they cannot grow. The engine works
//! on types of the same names, which the hidden module `internal` lists. `released/` converts them.
//!
//! # What the caller must do
//!
//! - **Start.** Open the store. Read the log's segments in order with [`log::LogScan`]. Sync each
//!   file that gets a seal, write the seal, and sync the file again. Then call [`start_shard`] for
//!   each shard, with a new random seed at each start.
//! - **Order.** Pass inputs on in the order in which things happened, and perform outputs in the
//!   order given. Messages between two shards must arrive in order or not at all
//!   ([`wire::frame::FrameReader`] ensures this).
//! - **Completions.** Complete every `WriteLog`, `PrepareSegment` and `Storage` with exactly one
//!   input. Report a log write as `LogSynced` only when its bytes would survive a power cut. Report
//!   a failed write or sync as `LogFailed`, and never repeat it.
//! - **Storage.** Run the jobs of a shard in order, except for the reads that a
//!   [`storage_jobs::Reader`] answers, and for [`storage_jobs::BackgroundRead`]s. (drey's own nodes
//!   also let the jobs of different groups overtake each other.) A power cut may
//!   erase the last batches of a store, but none that a completed `Persist` covers, and no part of
//!   a batch.
//! - **Time.** Call [`turn()`] for every input, and at least once per tick. `mono_ms` never falls.
//!
//! # What the caller can rely on
//!
//! - Each request gets exactly one answer, at its deadline at the latest, to within a tick.
//! - A write is acknowledged only when a quorum has it on disk.
//! - A linearizable read sees every write that was acknowledged before it.
//! - If the outcome of a write is unknown, its error says so: `no_leader` always means that nothing
//!   was proposed.

#![cfg_attr(
    test,
    allow(deprecated, reason = "the tests use the released operations, which shows that those still work")
)]

pub mod archive;
mod budget;
mod clock_report;
mod codec;
pub mod collection;
pub mod config;
mod copies;
mod disk_space;
pub mod error;
pub mod executor;
mod input;
mod knobs;
mod leader_balance;
pub mod limits;
pub mod log;
pub mod machine;
#[cfg(feature = "model")]
mod model;
pub mod mutation;
pub mod name;
pub mod operation;
mod output;
pub mod placement;
pub mod printable;
pub mod protobuf_fields;
pub mod raft;
mod readiness;
pub mod recovery;
mod released;
mod replica;
mod scheduler;
mod shard;
mod shipping;
mod small_limits;
mod sorted;
pub mod storage_jobs;
pub mod store;
pub mod system;
mod types;
pub mod wire;

pub use clock_report::ClockReport;
pub use config::Config;
pub use disk_space::{DiskSpace, DiskSpaceLevel};
pub use error::Error;
pub use output::{Event, ReadRound};
pub use released::{Effects, Input, Output, turn};
pub use replica::INITIAL_LOG_POSITION;
pub use shard::Shard;
pub use shard::start::{RecoverError, Recovered, start_shard};
pub use shard::turn::Inbox;
pub use types::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, RequestId, ShardId, Term, Tick, Ticket, Version, ViewId,
};

/// Items that only drey's own crates need. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::archive::loader::{Load, Loader};
    pub use crate::archive::unfinished_buckets::random_unfinished_names;
    pub use crate::budget::Budget;
    pub use crate::codec::Variants;
    pub use crate::collection::parts::Parts;
    pub use crate::copies::{
        ChunkStart, CopyMessage, CopyProblem, CopyStage, CopyStatus, CopyWarning, RestartReason, SpoolBlock, SpoolDone,
        SpoolJob,
    };
    pub use crate::disk_space::IndexMemory;
    pub use crate::input::Input;
    pub use crate::knobs::Knob;
    pub use crate::machine::eviction::mark_default_ttls;
    pub use crate::machine::keys::{is_history, is_read_before_format, stretch_prefix};
    pub use crate::machine::outlines::header_len;
    pub use crate::machine::settings::{LimitsChange, Policy};
    #[cfg(feature = "mutations")]
    pub use crate::mutation::switch::set_mutation;
    pub use crate::operation::bucket_state::{BucketState, Omission};
    pub use crate::operation::typed::{
        Change, ChangeKind, Changes, Command, Content, Entry, Operation, Page, ReadOp, Reply, Request, Write,
    };
    pub use crate::output::{Effects, Output};
    pub use crate::raft::LEADER_PRIORITY_DEFAULT;
    pub use crate::raft::marks::{mark_heartbeat, take_heartbeat_mark};
    pub use crate::raft::message::forged_message;
    pub use crate::readiness::NodeReadiness;
    pub use crate::released::WRITE_NAMES;
    pub use crate::released::{Reason, names_lost_directory};
    pub use crate::replica::lag::Lag;
    pub use crate::replica::readiness::{Obstacle, ReplicaReadiness};
    pub use crate::replica::report::ReplicaReport;
    pub use crate::scheduler::cost::Cost;
    pub use crate::scheduler::storage::{StorageRequest, StorageSchedule};
    pub use crate::shard::turn::turn;
    pub use crate::storage_jobs::inspection::AtRest;
    pub use crate::storage_jobs::job::{StorageDone, StorageJob, TicketedRead};
    pub use crate::storage_jobs::long_jobs::Pause;
    pub use crate::storage_jobs::read_batches::{ConfirmedView, ReadBatches, ReadPoint, Verdict};
    pub use crate::storage_jobs::reader::Started;
    pub use crate::store::outline::{Detail, Outline, Pinned, StoreMemory, VisitOutline};
    pub use crate::wire::envelope::{Body, Envelope};

    /// Users, roles and grants for keys.
    pub mod access {
        pub use crate::system::access::*;
    }

    /// Regions, promotions and fences.
    pub mod regions {
        pub use crate::system::regions::{ForcedPromotion, RegionChange, Regions, check_region};
        pub use crate::wire::fence::{Fence, FenceVerdict};
    }

    /// What carries a fence to a cluster without a link.
    pub mod fencing {
        pub use crate::system::fencing::{Fencing, FormerMember, Succession};
    }

    /// What a write does with keys.
    pub mod key_uses {
        pub use crate::operation::key_uses::*;
    }

    /// Flags, sessions and locks, as Consul's API has them.
    pub mod locks {
        pub use crate::operation::keyspace::locks::*;
    }

    /// The reference model of the replicated state.
    #[cfg(feature = "model")]
    pub mod model {
        pub use crate::model::{Judge, Tally, all_outcomes};
    }

    /// The fields of protobuf messages.
    pub mod protobuf {
        pub use crate::codec::protobuf::*;
    }

    /// The importing state of buckets.
    pub mod replication {
        pub use crate::operation::replication::*;
    }

    /// Links through a third member.
    pub mod route {
        pub use crate::wire::route::*;
    }

    /// Continuous backups.
    pub mod shipping {
        pub use crate::shipping::*;
    }

    /// The limits before format 17.
    pub mod small_limits {
        pub use crate::small_limits::*;
    }

    /// Ordered collections that compile to little code.
    pub mod sorted {
        pub use crate::sorted::*;
    }
}

// Former paths, which programs may still use.
#[doc(hidden)]
pub use storage_jobs as storage;
