//! The nodes and clients that several tests share.

pub mod command_line;
pub mod fake;
pub mod frames;
pub mod http;
pub mod instrumented;
#[path = "../../../io/tests/ports.rs"]
pub mod ports;
pub mod processes;
pub mod redis;
pub mod server;
