//! Tests mistakes of operators and misuse by strangers against real nodes: unwritable logs, floods
//! of connections, invalid directories, a lost quorum, and unread scans.

mod calls;
mod config;
mod connections;
mod directories;
mod documentation;
mod findings;
mod health;
mod logs;
mod metrics;
mod node;
mod probes;
mod released_surface;
mod scans;
mod settings;
