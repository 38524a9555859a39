//! The nodes and clients that several tests share.

pub(crate) mod archives;
pub(crate) mod command_line;
pub(crate) mod fake;
pub(crate) mod frames;
pub(crate) mod http;
pub(crate) mod instrumented;
#[path = "../../../io/node/tests/ports.rs"]
pub(crate) mod ports;
pub(crate) mod processes;
pub(crate) mod provider;
pub(crate) mod redis;
pub(crate) mod server;
pub(crate) mod site;
