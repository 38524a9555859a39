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

pub use holder::Lock;
pub use observer::Observer;
pub use store::{Cause, Entry, Last, Put, Store};
pub use waiter::Request;
