//! drey's consensus: the Raft groups, the log's records, and the messages between nodes, without any input or
//! output. It also exports the modules of the two crates below it, `drey-types` and `drey-machine`.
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

mod clock_report;
pub mod config;
pub mod copies;
mod input;
mod leader_balance;
pub mod log;
mod membership;
mod output;
pub mod raft;
pub mod readiness;
pub mod recovery;
pub mod replica;
pub mod scheduler;
mod shard;
pub mod shipping;
pub mod storage_jobs;
pub mod wire;

pub use clock_report::ClockReport;
pub use config::Config;
pub use drey_machine::{self as machine, archive, executor};
pub use drey_types::disk_space::{DiskSpace, DiskSpaceLevel};
pub use drey_types::error::Error;
pub use drey_types::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, RequestId, ShardId, Term, Tick, Ticket, Version, ViewId,
};
pub use drey_types::{
    budget, codec, collection, disk_space, encoding, error, format, knobs, limits, mutation, name, operation,
    placement, printable, small_limits, store, system, unfinished_buckets,
};
pub use input::Input;
pub use output::{Effects, Output};
pub use output::{Event, ReadRound};
pub use replica::INITIAL_LOG_POSITION;
pub use shard::Shard;
pub use shard::start::{RecoverError, Recovered, start_shard};
pub use shard::turn::Inbox;
pub use shard::turn::turn;
