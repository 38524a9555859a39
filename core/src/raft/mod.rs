//! Raft, as raft-rs implements it. Only this folder uses raft-rs: its interface has drey's own
//! types.
//!
//! [`RaftNode`] (`node`) drives one member of a group. `ready` hands out the work that Raft wants
//! done, and `followers` is a leader's view of the others. The other files add what raft-rs leaves
//! to its caller, or does not do:
//! - `guard` checks each message from a peer.
//! - `election_timeout` makes the timeouts deterministic.
//! - `terms`, `lost_entries` and `divergence` keep a group safe after a disk was rolled back.
//! - `outdated` refuses candidates that do not know the current configuration.
//! - `shortcuts` saves messages of reads and commits.

mod configuration;
mod configuration_change;
mod convert;
mod divergence;
mod election_timeout;
#[cfg(test)]
mod fixtures;
mod followers;
mod guard;
mod log_in_memory;
mod lost_entries;
mod message;
mod node;
mod outdated;
mod ready;
mod shortcuts;
mod terms;

pub use configuration::{Configuration, describe_change};
pub(crate) use divergence::Diverged;
pub(crate) use guard::NUMBER_MAX;
pub use guard::Refused;
pub use message::{Message, MessageKind};
pub(crate) use node::{ProposeError, RaftConfig, RaftNode};
pub(crate) use ready::Ready;
pub(crate) use terms::highest_term;
