//! Raft, as raft-rs implements it. Only this folder uses raft-rs: its interface has drey's own
//! types.
//!
//! [`RaftNode`] (`node`) drives one member of a group. `ready` hands out the work that Raft wants
//! done, and `followers` is a leader's view of the others. The other files add what raft-rs leaves
//! to its caller, or does not do:
//! - `protobuf` encodes and decodes the messages.
//! - `validation` checks each message from a peer.
//! - `election_timeout` makes the timeouts deterministic.
//! - `terms`, `lost_entries` and `divergence` keep a group safe after a disk was rolled back.
//! - `outdated_candidates` refuses candidates that do not know the current configuration.
//! - `heartbeats` tells a follower that it is behind, and a leader which member should lead.
//! - `fast_paths` saves messages of reads and commits.
//! - `truncated_entries` sends entries that the log no longer has.

mod configuration;
mod configuration_change;
mod convert;
mod divergence;
mod election_timeout;
mod fast_paths;
#[cfg(test)]
mod fixtures;
mod followers;
mod heartbeats;
mod log_in_memory;
mod lost_entries;
pub mod marks;
pub mod message;
mod node;
mod outdated_candidates;
mod protobuf;
mod ready;
mod terms;
mod truncated_entries;
mod validation;

pub(crate) use configuration::changed_votes;
pub use configuration::{Configuration, describe_change};
pub(crate) use divergence::Diverged;
pub use heartbeats::LEADER_PRIORITY_DEFAULT;
pub(crate) use heartbeats::LeaderRank;
pub(crate) use log_in_memory::ENTRY_OVERHEAD_BYTES;
pub use message::{Message, MessageKind};
pub(crate) use node::{ProposeError, RaftConfig, RaftNode};
pub(crate) use ready::Ready;
pub(crate) use terms::highest_term;
pub(crate) use truncated_entries::Position;
pub(crate) use validation::NUMBER_MAX;
pub use validation::Refused;
