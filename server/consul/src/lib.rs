//! Consul's HTTP API for keys, sessions and transactions. It translates each request into calls on a keyspace.
//!
//! - `routes` is the table of calls, and `request` has the parameters that they share;
//! - `kv`, `txn`, `sessions` and `agent` have the calls;
//! - `reads` reads keys with their index, and `blocking` waits until that changes; `session_waits` does both
//!   for sessions;
//! - `verbs` has the writes that `kv` and `txn` share;
//! - `go` parses JSON and durations as Go does, and `session_id` has the ids of sessions;
//! - `response` has the replies and the errors.

mod agent;
mod blocking;
mod escapes;
mod go;
mod kv;
mod reads;
mod request;
mod response;
mod routes;
mod session_id;
mod session_waits;
mod sessions;
mod txn;
mod verbs;

pub use routes::{ConsulApi, call_names};
pub use txn::OPERATIONS_MAX;
