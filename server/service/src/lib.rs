//! The service layer: the calls of clients, independent of their protocol.
//!
//! A protocol translates a request into core's own types, calls a function of this crate, and
//! translates the reply. This crate imports no protocol, and nothing of the command line.
//!
//! Every function takes a [`Call`]. It knows who makes the call ([`Caller`]), how much time is
//! left, and how much memory the call may use ([`budgets`]). The [`Backend`] gives access to the
//! node. The shards enforce deadlines: each operation gets the remaining time of its call.
//!
//! - [`kv`] reads and writes keys, [`scan`] reads ranges of them in pages, and [`watch`] returns
//!   their changes;
//! - [`buckets`] creates, drops and lists buckets, and [`history`] reads their past. Programs with
//!   an embedded node use the same code;
//! - [`keyspace`] has the calls of etcd's clients, and [`rpc`] brings them from gRPC and REST;
//! - [`collections`] has hashes, lists, sets, sorted sets, streams and bitmaps, and [`element_edit`] changes one
//!   of their elements;
//! - [`tasks`] read, compute and then write, at their bucket's executor;
//! - [`ownership`] keeps the sessions and idempotency keys of identities apart;
//! - `access` authenticates callers, and changes users and roles;
//! - [`time_slice`] and [`large_json`] let long work take turns with other clients;
//! - [`members`], [`backups`] and [`continuous_backup`] are the calls of administrators;
//! - [`status`] returns the state of the node, [`metrics`] its metrics for Prometheus, and [`live`]
//!   its current log lines and calls;
//! - `findings` says what is wrong with the node;
//! - [`logging`] writes the node's log;
//! - [`kubernetes`] makes the objects of Kubernetes readable;
//! - [`json`] and [`text`] have the forms of values that several interfaces share.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
pub mod audit;
mod backend;
pub mod backups;
pub mod budgets;
pub mod call;
pub mod collections;
mod connection;
mod continuous_backup;
pub mod element_edit;
pub mod findings;
pub mod http_api;
pub mod imports;
pub mod json;
pub mod keys;
pub mod keyspace;
pub mod kubernetes;
pub mod large_json;
pub mod live;
pub mod logging;
pub mod members;
pub mod metrics;
mod ownership;
pub mod pattern;
pub mod programs;
pub mod regions;
mod reload;
pub mod rpc;
pub mod status;
mod tasks;
pub mod text;
mod time_slice;

pub use access::caller::{Caller, Permissions};
pub use backend::Backend;
#[cfg(feature = "interceptor")]
pub use backend::Interceptor;
pub use budgets::{Budgets, Client, Outgoing, Settings};
pub use call::{Call, TIMEOUT_DEFAULT_MS, TIMEOUT_MAX_MS};
pub use connection::{BoxedBody, Duplex, Socket};
pub use drey_core::executor::{Overlay, overlay};
use drey_node::calls::wrong_reply;
pub use drey_node::calls::{buckets, history};
pub use drey_node::metrics::Protocol;
pub use reload::{Change, Reload};
pub use time_slice::TimeSlice;
