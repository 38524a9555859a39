//! The limits before format 17, within which a write fits into one entry, and its reply into one frame.
//!
//! They still decide what an older entry does, and what a cluster with an older member accepts. Most
//! calls stay within them, so they are also what a node prepares for unless it knows better.

/// The largest value or element.
pub const VALUE_BYTES_MAX: usize = 3 << 19;
/// The most comparisons and operations of a batch or a transaction.
pub const BATCH_OPS_MAX: usize = 4096;
/// The maximum size of their keys and values.
pub const BATCH_BYTES_MAX: usize = 2 << 20;
/// The most comparisons and changes of a task that uses collections.
pub const EDITS_MAX: usize = 1 << 16;
/// The maximum size of the entries in a reply. It fits into a gRPC message of the default size.
pub const REPLY_BYTES_MAX: usize = 3 << 20;
/// The largest program of a task.
pub const TASK_BYTES_MAX: usize = 8 << 20;
/// The largest reply to a task.
pub const TASK_REPLY_BYTES_MAX: usize = 15 << 20;
