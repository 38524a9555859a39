//! The tests of drey-io's interface. They are one program, so that those which wait overlap.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod backup;
mod child_process;
mod descriptors;
mod embedded;
mod examples;
mod executors;
mod http;
mod locks;
mod log_files;
mod mailboxes;
mod node;
mod ports;
mod refusals;
mod sockets;
mod stores;
mod tasks;
