//! The calls on keys, which work alike for all protocols.

pub mod counts;
pub mod described;
pub mod facts;
pub mod kv;
pub mod largest;
pub mod scan;
pub mod search;
pub(crate) mod shared_waits;
pub mod watch;
