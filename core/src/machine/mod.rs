//! The replicated state machine: replicas that apply the same entries of the log hold the same
//! state.
//!
//! [`Machine`] has the small part of a group's state in memory: the applied index, the buckets, the
//! sessions, the members. Keys and values are in the store, in the layout that [`keys`] describes.
//! [`Machine::apply`] turns committed entries into replies and one [`crate::store::WriteSet`],
//! which changes the data and the applied index together.
//!
//! - `apply` goes through the commands of an entry.
//! - `writes` has one file for each write: its bytes in the log, its effect, the bytes of its
//!   reply.
//! - `evaluator` compares, and applies a list of operations, for all writes that have several.
//! - `applier` is the state that writes see and change. Every change of a key goes through
//!   `Applier::change`.
//! - `pending` keeps these changes in bounded memory until they are committed.
//! - `sessions` applies a write once, however often it is sent.
//! - `rounds` has what the write of a round needs in addition.
//! - `blind_writes` recognizes entries that need no read of the store.
//! - `expiry` removes the keys whose time to live has ended.
//! - `collections` stores the pages of collections, and removes unused ones.
//! - `pieces` stages the parts of a large command until the last one has come.
//! - `history` keeps and reads the past of buckets.
//! - `imports` makes a bucket the replica of another store.
//! - `protection` refuses to drop or empty a protected bucket.
//! - `buckets` owns all that belongs to a bucket apart from its keys.
//! - `read` and `scan` answer reads. `outlines` reads keys without their values.
//! - `feed` has the changes for watchers.
//! - `audit` finds records that nothing refers to, for the simulator.
//! - `choices` and `inspection` show the reference model what drey has decided, and what it stores.
//!
//! Invariants:
//! - Nothing here reads a clock or depends on the replica that runs it.
//! - The store and the replies do not depend on how entries are divided into batches.
//! - A committed command that cannot be decoded gets the same error on every replica, and never
//!   causes a panic. An entry of a later format stops the replica, since other replicas may be able
//!   to decode it.

pub(crate) mod absent_keys;
mod applier;
mod apply;
mod audit;
mod blind_writes;
mod buckets;
pub(crate) mod choices;
mod collections;
mod digest;
pub mod entry;
mod evaluator;
pub(crate) mod expiry;
mod feed;
mod fields;
mod functions;
mod history;
mod imports;
#[cfg(feature = "model")]
pub(crate) mod inspection;
pub mod keys;
mod keyspace;
mod next_expiry;
pub mod outlines;
mod pending;
pub(crate) mod pieces;
mod protection;
mod purge;
mod quorum_loss;
pub mod quotas;
mod read;
mod record;
pub(crate) mod reply;
pub(crate) mod rounds;
mod scan;
mod sessions;
mod state;
mod store_check;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod writes;

pub use crate::codec::DecodeError;
pub use digest::Digest;
pub use quotas::eviction;
pub(crate) use quotas::eviction::{CARRIED_TTL, SET_BY_CLIENT};
pub use quotas::settings;
pub use quotas::sizes::{BucketBound, BucketBounds};
pub use record::Bucket;
pub use scan::{Scan, ScanEnd};
pub use state::Machine;

pub use applier::Failure;
pub(crate) use apply::Replies as TypedReplies;
pub(crate) use buckets::Aspect;
pub(crate) use collections::{
    ElementScan, LoggedReplies, LoggedRound, StoredPages, check_heap_record, deletions, visit_parts,
};
pub(crate) use feed::{RecentChange, Watch};
pub(crate) use fields::{put_key, take_bucket, take_key};
pub(crate) use history::{
    Export, Histories, History, PastScan, check_changes_record, check_replaced_record, steps_with_walls_ahead,
};
pub(crate) use keyspace::check_lease_record;
pub(crate) use pending::{MemoryBounds, Writable};
pub(crate) use read::Catalog;
pub(crate) use record::{Meta, ValueRecord};
pub(crate) use sessions::ledger::check_ledger_record;
pub(crate) use sessions::records::SessionRecord;
pub(crate) use writes::Extent;
pub(crate) use writes::Portions;
pub(crate) use writes::op_bytes;
