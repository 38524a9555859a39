//! The memory of lists that a node builds by itself, such as those of users and roles.

use drey_core::Error;

use crate::{Call, TimeSlice};

/// Collects a list once there is memory for it. A list can be much larger than what it is made from, so `items` runs
/// twice: the first time, each item is only measured.
pub async fn reserved_list<T, I: Iterator<Item = T>>(
    call: &Call,
    items: impl Fn() -> I,
    bytes_of: impl Fn(&T) -> usize,
) -> Result<Vec<T>, Error> {
    checked_list(call, items, bytes_of, |_| Ok(())).await
}

/// Like [`reserved_list`], for a list whose size has no bound of its own. Fails as soon as `check` refuses its size.
pub async fn checked_list<T, I: Iterator<Item = T>>(
    call: &Call,
    items: impl Fn() -> I,
    bytes_of: impl Fn(&T) -> usize,
    check: impl Fn(usize) -> Result<(), Error>,
) -> Result<Vec<T>, Error> {
    let mut slice = TimeSlice::begin();
    let mut count = 0;
    let mut bytes = 0;
    for item_bytes in items().map(|item| bytes_of(&item)) {
        count += 1;
        bytes += item_bytes;
        check(bytes)?;
        slice.yield_if_used().await;
    }
    call.reserve_part(bytes + count * size_of::<T>()).await?;
    let mut list = Vec::with_capacity(count);
    for item in items() {
        list.push(item);
        slice.yield_if_used().await;
    }
    Ok(list)
}
