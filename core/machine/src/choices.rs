//! The decisions that drey is free to make, such as how much one step sweeps.
//!
//! The state machine notes each such decision. The model checks that it is allowed, and follows it.
//! Without the feature `model`, nothing is noted.

use bytes::Bytes;
use drey_types::name::BucketName;

/// One free decision of the state machine.
#[derive(Clone, Debug)]
pub enum Choice {
    /// A sweep has removed this expired key.
    Expired(BucketName, Bytes),
    /// A sweep has begun to end this lease.
    LeaseDue(BucketName, u64),
    /// A lease has too many keys for one version, and keeps those from this one on.
    LeaseKeeps(Bytes),
    /// A lease has ended with all its keys.
    LeaseEnded,
    /// A new lease gets this id.
    LeaseId(u64),
    /// An eviction has removed this key.
    Evicted(Bytes),
    /// A sweep has removed expired fields of a hash, and has left this number of fields.
    FieldsExpired(BucketName, Bytes, u64),
    /// A sweep has forgotten this number of the oldest changes of a history.
    ChangesForgotten(BucketName, usize),
    /// A session was removed to make room.
    SessionEvicted(u64),
    /// The reply to an idempotency key was removed.
    KeyForgotten(u64),
}

#[cfg(feature = "inspection")]
thread_local! {
    static NOTED: std::cell::RefCell<Option<Vec<Choice>>> = const { std::cell::RefCell::new(None) };
}

/// Notes a decision, if [`record`] is running.
#[cfg_attr(not(feature = "inspection"), expect(unused_variables, reason = "only the model reads them"))]
#[inline]
pub fn note(choice: impl FnOnce() -> Choice) {
    #[cfg(feature = "inspection")]
    NOTED.with_borrow_mut(|noted| noted.iter_mut().zip([choice]).for_each(|(noted, choice)| noted.push(choice())));
}

/// Runs the state machine, and returns its decisions in their order.
#[cfg(feature = "inspection")]
pub fn record<T>(run: impl FnOnce() -> T) -> (T, Vec<Choice>) {
    NOTED.set(Some(Vec::new()));
    let result = run();
    (result, NOTED.take().unwrap_or_default())
}
