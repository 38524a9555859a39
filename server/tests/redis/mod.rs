//! Tests the Redis interface of a real node on a real socket, byte by byte.

mod cluster;
mod collections;
mod commands;
mod failover;
mod field_expiry;
mod functions;
mod hostile;
mod limits;
mod lookalikes;
mod notifications;
mod operations;
mod others;
mod results;
mod scripts;
pub(crate) mod server;
mod sessions;
mod stalls;
mod tools;
mod tracking;
