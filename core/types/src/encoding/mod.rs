//! The bytes of commands and replies, in the log, in sessions and between nodes.

pub mod entries;
pub mod fields;
pub mod reply;
pub mod writes;
