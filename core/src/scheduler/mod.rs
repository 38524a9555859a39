//! Decides when writes run, so that a cheap one never waits for many expensive ones. It has no thread and no clock,
//! so real and simulated nodes use the same code. `docs/design/write-path.md` has a picture.
//!
//! - [`cost`] prices a command, and has all thresholds;
//! - [`queue`] has the expensive writes that a leader has not accepted yet, and [`window`] those in flight;
//! - [`storage`] orders the jobs of a shard's store.

pub(crate) mod pace;
pub(crate) mod queue;
pub mod storage;
pub(crate) mod window;
