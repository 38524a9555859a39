//! The files of a node, except those of its [store](crate::store): its directories and their lock,
//! its identity, its write-ahead log, and the free space around them.

pub(crate) mod ballast;
pub(crate) mod damaged_store;
pub mod directories;
pub mod disk_probe;
pub(crate) mod disk_space;
mod foreign_data;
pub mod identity;
pub mod io_errors;
pub(crate) mod leftovers;
pub mod lock;
pub mod log_files;
pub(crate) mod log_reader;
pub(crate) mod log_scrub;
pub(crate) mod positions;
pub mod private_files;
