//! The replicated state machine: replicas that apply the same entries of the log hold the same
//! state.
//!
//! [`Machine`] has the small part of a group's state in memory: the applied index, the buckets, the
//! sessions, the members. Keys and values are in the store, in the layout that [`keys`] describes.
//! [`Machine::apply`] turns committed entries into replies and one [`drey_types::store::WriteSet`],
//! which changes the data and the applied index together.
//!
//! - `apply` goes through the commands of an entry.
//! - `writes` has the effect of each write.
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
//! - `choices` shows the reference model what drey has decided.
//! - `executor` runs scripts and other programs on a `view` of the state, and `archive` is the format of backups.
//!
//! Invariants:
//! - Nothing here reads a clock or depends on the replica that runs it.
//! - The store and the replies do not depend on how entries are divided into batches.
//! - A committed command that cannot be decoded gets the same error on every replica, and never
//!   causes a panic. An entry of a later format stops the replica, since other replicas may be able
//!   to decode it.

pub mod absent_keys;
mod applier;
pub mod apply;
pub mod archive;
mod audit;
mod blind_writes;
mod buckets;
pub mod choices;
mod collections;
mod digest;
pub mod entry;
mod evaluator;
pub mod executor;
pub mod expiry;
pub mod feed;
mod functions;
pub mod history;
mod imports;
pub mod in_memory;
pub mod keys;
pub mod keyspace;
mod next_expiry;
pub mod outlines;
mod pending;
pub mod pieces;
pub mod protection;
mod purge;
mod quorum_loss;
pub mod quotas;
mod read;
pub mod record;
pub mod rounds;
mod scan;
pub mod sessions;
mod state;
mod store_check;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod view;
mod writes;

pub use digest::Digest;
pub use drey_types::codec::DecodeError;
pub use quotas::eviction;
pub use quotas::eviction::SET_BY_CLIENT;
pub use quotas::settings;
pub use quotas::sizes::{BucketBound, BucketBounds};
pub use record::Bucket;
pub use scan::{Scan, ScanEnd};
pub use state::Machine;

pub use buckets::Aspect;
pub use collections::{ElementScan, StoredPages, check_heap_record, deletions, visit_parts};
pub use feed::{RecentChange, Watch};
pub use history::{Export, Histories, History, PastScan, check_changes_record, check_replaced_record};
pub use keyspace::check_lease_record;
pub use pending::{MemoryBounds, Writable};
pub use read::Catalog;
pub use record::{Meta, ValueRecord};
pub use sessions::ledger::check_ledger_record;
pub use sessions::records::SessionRecord;
