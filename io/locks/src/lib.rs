//! The locks and elections of `drey-client` and `drey-io`. Programs use them through those crates.
//!
//! A lock is a key with a time to live. The client that creates the key holds the lock (`holder`).
//! Clients that wait for it line up in a queue of further keys (`queue`, `waiter`). The queue only
//! decides who tries next. Mutual exclusion rests on the lock's key alone, so it also holds against
//! clients that do not know the queue. `observer` follows the holders without taking part.

mod clock;
mod holder;
mod observer;
mod queue;
mod store;
mod waiter;

/// For drey's own crates. It can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::holder::Lock;
    pub use crate::observer::Observer;
    pub use crate::store::{Cause, Entry, Last, Put, Store};
    pub use crate::waiter::Request;
}
