//! Reserves the memory of a large request before it arrives.

use drey_service::budgets::in_transit::{IncomingRequest, Reserved};
use drey_service::{Call, TIMEOUT_DEFAULT_MS};

use super::FREE_BYTES_MAX;
use crate::refusal::Refusal;

/// The memory that is reserved for a request while it arrives.
#[derive(Default)]
pub(crate) struct RequestMemory {
    reserved: Option<(usize, Reserved)>,
    rest: Option<IncomingRequest>,
}

impl RequestMemory {
    /// Reserves memory for a request of this size, if it is large. The client has yet to send `missing` bytes.
    pub(crate) async fn expect(&mut self, call: &Call, bytes: usize, missing: usize) -> Result<(), Refusal> {
        if bytes <= FREE_BYTES_MAX {
            *self = RequestMemory::default();
            return Ok(());
        }
        self.cover(call, bytes).await?;
        self.rest.get_or_insert_with(|| call.client().expect_request(missing));
        Ok(())
    }

    async fn cover(&mut self, call: &Call, bytes: usize) -> Result<(), Refusal> {
        let arrived = self.reserved.as_ref().map_or(0, |(bytes, _)| *bytes);
        if bytes <= arrived {
            return Ok(());
        }
        // Clients that are not authenticated get no shared memory.
        call.authenticate()?;
        // Round up, because more may follow, and buffers grow in the same steps.
        let (client, bytes) = (call.client(), bytes.next_power_of_two());
        let former = self.take();
        let reserved = client.reserve_longer_request(former, (arrived, bytes), TIMEOUT_DEFAULT_MS).await?;
        self.reserved = Some((bytes, reserved));
        Ok(())
    }

    pub(crate) fn receive(&mut self, bytes: usize) {
        if let Some(rest) = &mut self.rest {
            rest.received(bytes);
        }
    }

    /// Returns the reservation of a request that is complete.
    pub(crate) fn take(&mut self) -> Option<Reserved> {
        self.rest = None;
        self.reserved.take().map(|(_, reserved)| reserved)
    }
}
