//! The types that all parts of drey share, with their limits and their bytes. This crate imports no other one of drey.
//!
//! - [`operation`] has the requests and their replies, and [`encoding`] their bytes, which [`codec`] reads and writes.
//! - [`collection`] has hashes, lists, sets, streams and bitmaps.
//! - [`system`] has the members of a cluster, and the identities of its clients.
//! - [`store`] has the trait that every storage engine implements.
//! - [`mod@format`] says what each data format has introduced.

pub mod budget;
pub mod codec;
pub mod collection;
pub mod disk_space;
pub mod encoding;
pub mod error;
pub mod format;
pub mod knobs;
pub mod limits;
pub mod mutation;
pub mod name;
pub mod operation;
pub mod placement;
pub mod printable;
pub mod small_limits;
pub mod store;
pub mod system;
mod types;
pub mod unfinished_buckets;

pub use disk_space::{DiskSpace, DiskSpaceLevel};
pub use error::Error;
pub use types::*;
