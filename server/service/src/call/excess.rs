//! Counts a reply that has turned out larger than its reservation. A write returns values of any size, and the page
//! of a scan has at least one.

use drey_core::Error;

use crate::budgets::Resource;
use crate::{Backend, Call};

const NO_ROOM: &str = "in this case, the leader has replied, but this node had no memory left for the large reply";

/// Counts the data that a call holds for its reply: as a reply if possible, and otherwise as a buffer. If this fails,
/// the caller must drop the data. It cannot wait, because nothing would limit the data that waits.
pub fn charge_reply<B: Backend>(call: &Call<B>, bytes: usize) -> Result<(), Error> {
    call.excess.take();
    let mut reserved = call.reply.take();
    let covered = call.client.cover_reply(bytes, &mut reserved);
    call.reply.set(reserved);
    let Err(error) = covered else { return Ok(()) };
    let mut buffer = call.client.hold_nothing(Resource::BufferBytes);
    buffer.grow_to(bytes).map_err(|_| match call.has_changed.get() {
        // A client takes a refusal for a write that was not applied.
        true => Error::Explained { error: Box::new(Error::OutcomeUnknown), why: NO_ROOM.to_owned() },
        false => error,
    })?;
    call.excess.set(Some(Box::new(buffer)));
    Ok(())
}
