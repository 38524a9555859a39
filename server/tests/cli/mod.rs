//! Tests the `drey` command, as people and scripts use it.

mod commands;
mod endless_input;
mod files;
mod locks;
mod private_files;
mod process_trees;
mod recover;
mod shell;
mod start;
mod transfers;
