//! The calls that take or return core's released operations. Each converts them, and makes the call of the
//! same name in [`crate::keys`].

#![allow(deprecated, reason = "these calls take the released operations")]

pub mod kv;
pub mod scan;
pub mod search;
pub mod watch;
