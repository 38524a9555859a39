//! The Redis interface. It translates each command into calls of [`drey_service`], and their
//! replies into those of Redis.
//!
//! A module imports only modules that follow it in this list:
//!
//! - [`connection`] serves a client, on the node that the client has reached;
//! - [`extension`] is what a node calls for tasks, and for the questions of other members;
//! - [`interpreter`] runs commands and scripts on the leader of their bucket;
//! - [`failover`] names the node that clients should use, and [`questions`] has the messages between nodes;
//! - [`notices`] reaches the connections of this process from other threads;
//! - [`hub`] has the subscribers of this process, [`waiters`] its blocked clients, and [`lookups`] its
//!   counts of hits and misses;
//! - [`access`] checks a command against the rights of a restricted user;
//! - [`commands`] is the table of commands, with the meaning of each;
//! - [`databases`] maps the numbers of databases to buckets;
//! - [`value`] encodes replies, [`refusal`] is the table of errors, and [`doubles`] formats numbers;
//! - [`shared_cache`] keeps scripts and cursors for their owners.

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts use some functions"))]

mod access;
mod commands;
mod connection;
mod databases;
mod doubles;
mod extension;
mod failover;
mod feed;
mod hub;
mod interpreter;
mod lookups;
mod node_state;
mod notices;
mod questions;
mod refusal;
mod shared_cache;
mod value;
mod waiters;

pub use access::allows_writes;
pub use connection::serve;
pub use connection::{Transport, serve_transport};
pub use extension::extend;
pub use failover::{ExtraPort, FailoverSettings, attend, hand_over};
pub use refusal::code_of;
