//! The blocked clients of this process. Their connections register them, and executors wake them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_node::mailbox::ReplySender;

/// The blocking commands of this process, by [`Waiter::number`](drey_core::executor::Waiter::number).
pub(crate) fn registered() -> MutexGuard<'static, BTreeMap<u64, Option<ReplySender<()>>>> {
    static ALL: Mutex<BTreeMap<u64, Option<ReplySender<()>>>> = Mutex::new(BTreeMap::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn count() -> usize {
    registered().len()
}

/// Wakes clients. Returns those of other processes.
pub(crate) fn wake(numbers: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut registered = registered();
    numbers
        .filter(|number| registered.get_mut(number).map(|sender| sender.take().map(|sender| sender.send(()))).is_none())
        .collect()
}
