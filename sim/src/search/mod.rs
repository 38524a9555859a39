//! Work with many seeds: runs them on several threads, adds up their results, and reduces a run
//! that fails.

pub mod digest;
#[cfg(feature = "mutations")]
pub mod mutations;
pub mod outcomes;
pub mod planted_bugs;
pub mod pool;
pub mod selection;
pub mod shrink;
pub mod throughput;
pub mod totals;
