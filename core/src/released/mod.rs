//! The released types that callers can match exhaustively, and the functions that take or return them.
//!
//! These types cannot grow, so the engine has its own, with the same names. Each function here converts
//! its arguments, calls the engine, and converts the result. No other code packs an operation into a key
//! or a value: a later write travels in a released `Put` with an empty key, a later read in a `GetMany`,
//! and a later reply in an entry with an empty key.
//!
//! A conversion loses only one thing: a released [`Entry`] cannot say that a value which begins like the
//! summary of a collection is none.

#![allow(deprecated, reason = "this module converts the released operations")]

mod convert;
mod entries;
mod errors;
mod machine;
mod reads;
mod replies;
mod shard;
mod storage;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod wire;
mod writes;

pub use entries::{Change, ChangeKind, Changes, Entry, Page};
pub(crate) use errors::LOST_DIRECTORY;
pub use errors::{Reason, names_lost_directory};
pub use machine::Replies;
pub use reads::{ExtendedRead, ReadOp};
pub use replies::{ExtendedReply, Reply};
pub use shard::{Effects, Input, Operation, Output, Request, turn};
pub use storage::{Started, StorageDone, StorageJob, TicketedRead};
pub use wire::{Body, Envelope, encode, encode_envelope};
pub use writes::{Command, ExtendedWrite, WRITE_NAMES, Write};
