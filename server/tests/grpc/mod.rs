//! Tests the gRPC interface of a real node on a real socket, with real clients.

mod calls;
mod cancelled;
mod pipeline;
mod reflection;
mod refused;
mod scans;
mod unread_replies;
mod wire;
