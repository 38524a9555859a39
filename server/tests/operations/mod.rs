//! Tests mistakes of operators and misuse by strangers against real nodes: unwritable logs, floods
//! of connections, invalid directories, a lost quorum, and unread scans.

mod config;
mod connections;
mod directories;
mod documentation;
mod health;
mod logs;
mod metrics;
mod node;
mod released_surface;
mod scans;
mod settings;
