//! What the write of a [round](crate::executor) has in addition to its command: the [`receipts`] of its
//! tasks, and its [`links`] to a round that it overlaps.

pub mod links;
pub mod receipts;
