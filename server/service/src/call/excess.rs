//! The memory of replies that are larger than usual. A write returns values of any size, and the page
//! of a scan has at least one.

use drey_core::operation::{Operation, ReadMode, ReadOp, Reply};
use drey_core::{Error, limits, small_limits};

use crate::Call;
use crate::budgets::Resource;

const NO_ROOM: &str = "in this case, the leader has replied, but this node had no memory left for the large reply";

/// A replica that takes longer does not hold up the write.
const MEASURE_WITHIN_MS: u64 = 1_000;

/// Returns how much to reserve for a reply that has at most `usual_bytes` with values of a usual size. A write cannot
/// be repeated with a larger reservation, so this looks at the values that it will return, in the local replica.
pub(super) async fn expected_bytes(call: &Call, operation: &Operation, usual_bytes: usize) -> usize {
    let Operation::Write(command) = operation else { return usual_bytes };
    let keys = command.write.returned_keys();
    let count = keys.len();
    if count == 0 {
        return usual_bytes;
    }
    let read = ReadOp::GetMany { bucket: command.bucket.clone(), keys, bytes_max: 0 };
    let read = Operation::Read(command.group(call.groups()), ReadMode::Local, read);
    match call.backend.request(call.client.id(), read, MEASURE_WITHIN_MS).await {
        // The read ends at the first large value, and the others may be as large.
        Ok(Reply::TooLarge { bytes, .. }) if bytes > small_limits::VALUE_BYTES_MAX => {
            (bytes * count).min(limits::REPLY_BYTES_MAX).max(usual_bytes)
        }
        _ => usual_bytes,
    }
}

/// Counts the data that a call holds for its reply: as a reply if possible, and otherwise as a buffer. If this fails,
/// the caller must drop the data. It cannot wait, because nothing would limit the data that waits.
pub fn charge_reply(call: &Call, bytes: usize) -> Result<(), Error> {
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
