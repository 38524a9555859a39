//! The settings of a node: the sources of their values, and everything that is generated from their
//! table.
//!
//! The options of `drey start` ([`StartArgs`](crate::StartArgs)) are the only table of
//! settings. For each setting, clap uses the command line, the environment variable or the default,
//! in this order. A configuration file comes between the variables and the defaults: its values
//! replace the defaults before clap parses the command line. So a new option is automatically a
//! setting in the file, in `drey config` and in the documentation.
//!
//! - [`table`] has the properties of each setting, as clap knows them;
//! - [`mod@file`] reads a configuration file, whose [`syntax`] is TOML or YAML, and finds its errors;
//! - [`variables`] prepares the environment variables, and finds an invalid one;
//! - [`origins`] knows the source of each value, and compares two configurations;
//! - [`startup`] turns the settings into those of a node, and [`rehearsal`] tries that with a file;
//! - [`example`] generates example files and the reference;
//! - [`command`] is `drey config`.

pub(crate) mod command;
pub mod example;
pub mod file;
pub mod origins;
mod rehearsal;
pub(crate) mod startup;
pub(crate) mod stray_variables;
mod syntax;
pub mod table;
pub mod variables;

pub use file::ConfigFile;
pub use origins::{Change, Origin, Origins};
pub use table::Table;
