//! The threads of a node: on which CPUs they run, how they pass messages and wake each other, and
//! what happens if one fails. This folder imports no other.

pub mod cpus;
pub(crate) mod critical;
pub mod mailbox;
pub mod notify;
