//! Tests the `drey` command, as people and scripts use it.

mod commands;
mod config_check;
mod contexts;
mod copies;
mod endless_input;
mod files;
mod habits;
mod history;
mod list_then_watch;
mod live_sources;
mod locks;
mod moves;
mod private_files;
mod process_trees;
mod recover;
mod search;
mod shell;
mod start;
mod text_files;
mod transfers;
mod undo;
mod verdicts;
