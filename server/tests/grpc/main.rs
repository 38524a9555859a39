//! Tests the gRPC interface of a real node on a real socket, with real clients.

#![allow(clippy::unwrap_used)]

mod calls;
mod cancelled;
#[path = "../frames/mod.rs"]
mod frames;
mod instrumented;
mod pipeline;
mod reflection;
mod refused;
mod scans;
mod server;
mod unread_replies;
mod wire;
