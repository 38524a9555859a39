//! etcd's v3 API. It translates each message into a call on a [keyspace](drey_service::keyspace), and
//! the reply into a message. gRPC and REST carry them: see [`drey_service::rpc`].
//!
//! - [`routes`] is the table of calls, and [`errors`] that of errors;
//! - [`context`] is a call with its keyspace, and [`wire`] has the bytes of messages;
//! - [`kv`] serves keys. [`requests`] checks its requests, and [`responses`] builds its responses;
//! - [`watch`] serves the streams of watchers, and [`leases`] leases;
//! - [`queue`] has what [`locks`] and elections share;
//! - [`cluster`] describes the node, [`snapshot`] writes etcd's file, and [`auth`] takes passwords.

mod auth;
mod cluster;
mod context;
mod errors;
mod kv;
mod leases;
mod locks;
mod queue;
mod requests;
mod responses;
mod routes;
mod snapshot;
mod watch;
mod wire;

pub use routes::call_names;
pub use routes::route;
