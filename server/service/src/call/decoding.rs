//! Reserves the memory of a request before it is decoded. An operation can have a few bytes on the wire, and
//! hundreds in memory.

use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::cost::Cost;

use crate::Call;
use crate::budgets::{Held, Resource};

/// Each call has the memory for so many operations, because the number of calls is limited.
const FREE_ITEMS_MAX: usize = 512;

/// The bytes of a request that may be decoded. The decoders of all protocols take nothing else, so that a new
/// call cannot forget its reservation.
#[derive(Debug)]
pub struct Decodable(Bytes);

impl Decodable {
    /// Waits until a call has the memory for a request with so many operations.
    pub async fn reserve(call: &Call, bytes: Bytes, items: usize) -> Result<Decodable, Error> {
        if items > FREE_ITEMS_MAX || bytes.len() > Cost::USUAL_BYTES_MAX {
            Box::pin(reserve(call, Cost { bytes: bytes.len(), items, ..Cost::default() })).await?;
        }
        Ok(Decodable(bytes))
    }

    /// Takes bytes that need no further memory: a plain value, a message without a list of operations, or one that is
    /// limited to a small size.
    pub fn without_items(bytes: Bytes) -> Decodable {
        Decodable(bytes)
    }

    /// Returns whether it has nothing but white space.
    pub fn is_blank(&self) -> bool {
        self.0.trim_ascii().is_empty()
    }

    /// Returns the bytes.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

/// Waits for the turn of a request that a call is about to build, if that is oversized.
pub async fn reserve_oversized(call: &Call, cost: Cost) -> Result<(), Error> {
    if cost.memory_bytes() > Cost::USUAL_BYTES_MAX { reserve(call, cost).await } else { Ok(()) }
}

/// Returns the memory of a request to its pool, and counts `bytes` as `held_bytes` instead. A call does this when it
/// begins to wait for other clients. It must keep no more of its request than that.
pub fn hold_instead_of_request(call: &Call, bytes: usize) -> Result<Held, Error> {
    let mut held = call.client.hold_nothing(Resource::HeldBytes);
    held.grow_to(bytes)?;
    call.request.take();
    call.release_items();
    Ok(held)
}

async fn reserve(call: &Call, cost: Cost) -> Result<(), Error> {
    // Otherwise, a client that reads no replies would hold the memory while its call waits for that.
    call.catch_up().await?;
    let mut left_ms = call.left_ms() + call.extra_ms(true);
    match call.oversized_place(cost.memory_bytes(), &mut left_ms).await? {
        None => call.decoded.set(Some(call.client.reserve_items(cost.items, &mut left_ms).await?.into())),
        place => call.oversized.set(place),
    }
    if call.deadline_in_ms.get().is_some() {
        call.left_ms.set(left_ms);
    }
    call.has_request.set(true);
    Ok(())
}
